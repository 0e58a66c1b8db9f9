//! Command lines as users of `redis-server` and of other tools type them.

use std::ffi::OsString;
use std::path::Path;

use clap::Command;
use clap::error::ErrorKind;
use kv_config::{is_key, redis};

/// Returns the words of a command line as `program` parses them. A subcommand moves before the
/// flags that precede it, and a file in its place becomes the conf file.
pub(super) fn arranged(program: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    let mut index = 1;
    while let Some(flag) =
        words.get(index).and_then(|word| word.to_str()).filter(|word| word.starts_with('-'))
    {
        match find(program, flag) {
            Some(argument) if argument.is_require_equals_set() => index += 1,
            Some(argument) if argument.get_action().takes_values() => index += 2,
            None if flag.starts_with("--") && !flag.contains('=') => return words,
            _ => index += 1,
        }
    }
    match words.get(index) {
        Some(word) if program.find_subcommand(word).is_some() => words[1..=index].rotate_right(1),
        Some(word) if Path::new(word).is_file() => words.insert(index, "--file".into()),
        _ => {}
    }
    words
}

/// Replaces the error for an unknown flag, if flags are settings of Redis or keys of the conf file.
pub(super) fn explained(program: &Command, words: &[OsString], error: clap::Error) -> clap::Error {
    // clap would quote the next word, which may be a password.
    let lacks_value = |pair: &[OsString]| pair[0] == "--set" && !pair[1].to_string_lossy().contains('=');
    if error.use_stderr() && words.windows(2).any(lacks_value) {
        return clap::Error::raw(ErrorKind::InvalidValue, "--set takes KEY=VALUE, as one word");
    }
    let flags = words.iter().filter_map(|word| word.to_str()?.split('=').next());
    let unknown =
        flags.filter(|flag| find(program, flag).is_none()).filter_map(|flag| flag.strip_prefix("--"));
    let (keys, others): (Vec<&str>, Vec<&str>) = unknown.partition(|name| is_key(name));
    let key_line = |key: &&str| format!("\n  {key}: Use `{}=VALUE`.", key.replace('-', "_"));
    let lines = redis::advice_lines(&others) + &keys.iter().map(key_line).collect::<String>();
    if error.kind() != ErrorKind::UnknownArgument || lines.is_empty() {
        return error;
    }
    let message = format!(
        "these are not flags of kvserver. A setting is given as --set KEY=VALUE, or in a configuration file:{lines}"
    );
    clap::Error::raw(ErrorKind::UnknownArgument, message)
}

/// Finds a flag such as `-f` or `--file` in `program` or one of its subcommands.
fn find<'a>(program: &'a Command, flag: &str) -> Option<&'a clap::Arg> {
    let mut arguments =
        [program].into_iter().chain(program.get_subcommands()).flat_map(Command::get_arguments);
    arguments.find(|argument| {
        argument.get_long().is_some_and(|long| flag == format!("--{long}"))
            || argument.get_short().is_some_and(|short| flag == format!("-{short}"))
    })
}
