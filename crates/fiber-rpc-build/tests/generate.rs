//! The output and the errors of the generator, from `.proto` text to Rust text.
// The helper unwraps as tests do.
#![allow(clippy::unwrap_used)]

use std::fs;

use fiber_rpc_build::{Builder, Error, compile_to};
use protox::prost_reflect::prost::Message;
use protox::prost_reflect::prost_types::FileDescriptorSet;

fn generate(proto: &str) -> Result<String, Error> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.proto"), proto).unwrap();
    compile_to(dir.path(), &[dir.path().join("a.proto")], &[dir.path()])?;
    Ok(fs::read_to_string(dir.path().join("p.rs")).unwrap())
}

fn with_service(body: &str) -> String {
    format!("syntax = \"proto3\"; package p; message M {{ bytes data = 1; }} service S {{ {body} }}")
}

#[test]
fn service_becomes_client_trait_and_adapter_under_its_full_name() {
    let code = generate(&with_service("rpc GetIt(M) returns (M);")).unwrap();
    for expected in [
        "pub struct SClient<C = ::fiber_rpc::Channel>",
        "impl<C: ::fiber_rpc::Caller> SClient<C>",
        "pub trait S:",
        "pub struct SServer<T>",
        "\"p.S\"",
        "fn get_it(",
        "fn get_it_async(",
        "\"GetIt\" =>",
        "::prost::bytes::Bytes",
    ] {
        assert!(code.contains(expected), "no {expected} in:\n{code}");
    }
}

#[test]
fn comments_of_the_proto_file_become_documentation() {
    let code = generate(&with_service("\n// Fetches it.\nrpc GetIt(M) returns (M);")).unwrap();
    assert_eq!(code.matches("/// Fetches it.").count(), 2, "client and trait:\n{code}");
}

#[test]
fn method_is_called_as_idempotent_if_its_proto_file_says_so() {
    for (level, idempotent) in
        [("IDEMPOTENCY_UNKNOWN", false), ("NO_SIDE_EFFECTS", true), ("IDEMPOTENT", true)]
    {
        let body = format!("rpc Get(M) returns (M) {{ option idempotency_level = {level}; }}");
        let code = generate(&with_service(&body)).unwrap();
        assert_eq!(code.contains(".idempotent(true)"), idempotent, "{level}:\n{code}");
    }
}

#[test]
fn streams_of_each_direction_have_their_types_on_both_sides() {
    let rpcs = "rpc Watch(M) returns (stream M); rpc Put(stream M) returns (M); \
        rpc Chat(stream M) returns (stream M); rpc Get(M) returns (M);";
    let code = generate(&with_service(rpcs)).unwrap();
    for expected in [
        "Result<::fiber_rpc::typed::TypedReceiver<M>, ::fiber_rpc::CallError>",
        "Result<::fiber_rpc::typed::TypedUpload<M, M>, ::fiber_rpc::CallError>",
        "\"Watch\" => ::fiber_rpc::typed::serve_server_streaming(",
        "\"Put\" => ::fiber_rpc::typed::serve_client_streaming(",
        "\"Chat\" => ::fiber_rpc::typed::serve_bidirectional(",
        "\"Get\" => ::fiber_rpc::typed::serve(",
        "kind: ::fiber_rpc::MethodKind::new(false, true)",
        "kind: ::fiber_rpc::MethodKind::new(true, false)",
        "kind: ::fiber_rpc::MethodKind::new(true, true)",
    ] {
        assert!(code.contains(expected), "no {expected} in:\n{code}");
    }
    assert!(!code.contains("fn watch_async"), "a stream has no variant that does not wait:\n{code}");
}

#[test]
fn options_of_prost_add_to_the_defaults_or_replace_them() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.proto"), with_service("")).unwrap();
    Builder::new()
        .out_dir(dir.path())
        .prost(|config| config.type_attribute(".p.M", "#[derive(Mine)]").bytes([".other"]))
        .compile(&[dir.path().join("a.proto")], &[dir.path()])
        .unwrap();
    let code = fs::read_to_string(dir.path().join("p.rs")).unwrap();
    for expected in ["#[derive(Mine)]", "allow(missing_docs", "Vec<u8>", "pub trait S:"] {
        assert!(code.contains(expected), "no {expected} in:\n{code}");
    }
}

#[test]
fn schema_of_a_service_holds_its_file_and_what_that_imports() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    write("base.proto", "syntax = \"proto3\"; package b; message Base { bytes data = 1; }");
    write("other.proto", "syntax = \"proto3\"; package o; message Other {}");
    let service = "import \"base.proto\"; service S { rpc Get(b.Base) returns (b.Base); } service T {}";
    write("a.proto", &format!("syntax = \"proto3\"; package p; // A comment.\n{service}"));
    compile_to(dir.path(), &[dir.path().join("a.proto"), dir.path().join("other.proto")], &[dir.path()])
        .unwrap();
    for service in ["p.S", "p.T"] {
        let bytes = fs::read(dir.path().join(format!("{service}.descriptors"))).unwrap();
        let set = FileDescriptorSet::decode(&bytes[..]).unwrap();
        let names: Vec<_> = set.file.iter().map(|file| file.name()).collect();
        assert_eq!(names, ["base.proto", "a.proto"], "imports first, and nothing else");
        assert!(set.file.iter().all(|file| file.source_code_info.is_none()));
    }
    let code = fs::read_to_string(dir.path().join("p.rs")).unwrap();
    assert!(code.contains("include_bytes!(\"p.S.descriptors\")"), "{code}");
}

#[test]
fn names_that_are_distinct_in_rust_get_no_number() {
    let code = generate(
        "syntax = 'proto3'; package p; enum E { option allow_alias = true; A = 0; a = 0; }
        message M {
            optional E kind = 1; bool set_kind = 3;
            message Choice {} oneof choice { bool url = 5; }
            map<string, M> ab = 6; message ABEntry {}
        }",
    );
    let code = code.unwrap().replace("32", "");
    assert!(!code.contains('2'), "{code}");
}

#[test]
fn broken_proto_file_is_an_error_with_its_name() {
    let error = generate("syntax = \"proto3\"; package p; message {").unwrap_err();
    assert!(matches!(error, Error::Proto(_)));
    assert!(error.to_string().contains("compiling .proto files failed"), "{error}");
}

#[test]
fn rpc_may_have_the_name_of_the_choice_of_interruption() {
    let code = generate(&with_service("rpc IsInterruptible(M) returns (M);")).unwrap();
    assert!(code.contains("S::is_interruptible_(&self.0, method)"), "{code}");
}
