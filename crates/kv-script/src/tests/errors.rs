//! What a script gets when it catches an error.

use super::*;

#[test]
fn pcall_returns_the_text_of_an_error() {
    for (call, text) in [
        ("cjson.decode, 'x'", "Expected value but found invalid token at character 1"),
        (
            "function() cjson.decode('x') end",
            "user_script:1: Expected value but found invalid token at character 1",
        ),
        ("redis.call", "ERR Please specify at least one argument for this redis lib call"),
        ("redis.sha1hex", "ERR wrong number of arguments"),
        ("error, 'plain'", "plain"),
        ("error, {err = 'in a table'}", "in a table"),
        (
            "function() ('x'):rep() end",
            "user_script:1: bad argument #2 to 'rep' (number expected, got no value)",
        ),
        ("function() table.insert({}, 1, 2, 3) end", "user_script:1: wrong number of arguments to 'insert'"),
    ] {
        assert_eq!(
            eval(&format!("return {{pcall({call})}}")),
            Reply::Array(vec![Reply::Null, Reply::text(text)])
        );
    }
}

#[test]
fn pcall_returns_other_errors_as_they_are() {
    let script = "for _, value in ipairs({{}, {err = true}, 5, true, pcall, cjson.null}) do
        local done, caught = pcall(error, value, 0)
        assert(not done and rawequal(caught, value), tostring(value))
    end
    return select('#', pcall(error))";
    assert_eq!(eval(script), Reply::Integer(2));
}

#[test]
fn a_handler_and_a_resume_get_the_error_of_a_command_as_a_table() {
    for caught in [
        "xpcall(redis.call, function(caught) return caught end)",
        "xpcall(redis.sha1hex, function(caught) return caught end)",
        "coroutine.resume(coroutine.create(function() redis.call() end))",
    ] {
        assert_eq!(
            eval(&format!("local _, caught = {caught} return caught.err:sub(1, 3)")),
            Reply::text("ERR")
        );
    }
}
