//! The text of a client, a server trait and its adapter, for one service.

use std::collections::BTreeMap;
use std::fmt::Write;

use prost_build::{Comments, Method, Service, ServiceGenerator};

use crate::names::{self, Added, Types};
use crate::schema;

/// prost-build calls it once per service.
pub(crate) struct Generator {
    /// The types of each service, by its full name.
    pub(crate) types: BTreeMap<String, Types>,
}

impl ServiceGenerator for Generator {
    fn generate(&mut self, mut service: Service, buf: &mut String) {
        let full_name = schema::full_name(&service.package, &service.proto_name);
        let types = &self.types[&full_name];
        service.name.clone_from(&types.server_trait);
        let added = names::methods(&mut service.methods);
        client(&service, &full_name, types, &added, buf);
        server_trait(&service, &full_name, types, &added, buf);
        adapter(&service, &full_name, types, &added, buf);
    }
}

/// Writes to a string, which cannot fail.
macro_rules! emit {
    ($out:expr, $($arg:tt)*) => {
        writeln!($out, $($arg)*).expect("writing to a String succeeds")
    };
}

/// Writes the comments of the .proto file, or `otherwise` if there are none.
fn docs(comments: &Comments, indent: u8, otherwise: &str, out: &mut String) {
    let before = out.len();
    comments.append_with_indent(indent, out);
    if !out[before..].contains("///") {
        emit!(out, "{:width$}/// {otherwise}", "", width = usize::from(indent) * 4);
    }
}

fn client(service: &Service, full_name: &str, types: &Types, added: &Added, out: &mut String) {
    let Types { client, caller_type, .. } = types;
    let Added { new, caller, channel, .. } = added;
    emit!(
        out,
        "/// Client of the service `{full_name}`, over a channel or any other [`Caller`](::fiber_rpc::Caller)."
    );
    emit!(out, "#[derive(Clone, Debug)]");
    emit!(out, "#[allow(unreachable_pub)]");
    emit!(out, "pub struct {client}<{caller_type} = ::fiber_rpc::Channel> {{");
    emit!(out, "    caller: {caller_type},");
    emit!(out, "}}");
    emit!(out, "#[allow(unreachable_pub, dead_code, clippy::result_large_err)]");
    emit!(out, "impl {client} {{");
    emit!(out, "    /// The channel that calls go over.");
    emit!(out, "    pub fn {channel}(&self) -> &::fiber_rpc::Channel {{");
    emit!(out, "        &self.caller");
    emit!(out, "    }}");
    emit!(out, "}}");
    emit!(out, "#[allow(unreachable_pub, dead_code, clippy::result_large_err)]");
    emit!(out, "impl<{caller_type}: ::fiber_rpc::Caller> {client}<{caller_type}> {{");
    emit!(out, "    /// Calls go through this caller.");
    emit!(out, "    pub fn {new}(caller: {caller_type}) -> Self {{");
    emit!(out, "        Self {{ caller }}");
    emit!(out, "    }}");
    emit!(out, "    /// What calls go through.");
    emit!(out, "    pub fn {caller}(&self) -> &{caller_type} {{");
    emit!(out, "        &self.caller");
    emit!(out, "    }}");
    for (method, variant) in service.methods.iter().zip(&added.asynchronous) {
        match (method.client_streaming, method.server_streaming) {
            (false, false) => {
                client_unary(method, full_name, out);
                client_async(method, full_name, variant, caller_type, out);
            }
            (false, true) => client_server_streaming(method, full_name, out),
            (true, server_streaming) => client_streaming(method, full_name, server_streaming, out),
        }
    }
    emit!(out, "}}");
}

fn client_unary(method: &Method, full_name: &str, out: &mut String) {
    let (proto, input, output) = (&method.proto_name, &method.input_type, &method.output_type);
    docs(&method.comments, 1, &format!("Calls `{full_name}.{proto}` and waits for the reply."), out);
    emit!(out, "    pub fn {}(", method.name);
    emit!(out, "        &self,");
    emit!(out, "        request: &{input},");
    emit!(out, "        options: impl ::core::convert::Into<::fiber_rpc::CallOptions>,");
    emit!(out, "    ) -> ::core::result::Result<{output}, ::fiber_rpc::CallError> {{");
    emit!(out, "        let options = {};", options(method));
    emit!(
        out,
        "        ::fiber_rpc::typed::call(&self.caller, \"{full_name}\", \"{proto}\", request, options)"
    );
    emit!(out, "    }}");
}

/// Writes a method with one request and many replies.
fn client_server_streaming(method: &Method, full_name: &str, out: &mut String) {
    let (proto, input, output) = (&method.proto_name, &method.input_type, &method.output_type);
    docs(&method.comments, 1, &format!("Calls `{full_name}.{proto}`; the replies come one by one."), out);
    emit!(out, "    pub fn {}(", method.name);
    emit!(out, "        &self,");
    emit!(out, "        request: &{input},");
    emit!(out, "        options: impl ::core::convert::Into<::fiber_rpc::CallOptions>,");
    emit!(
        out,
        "    ) -> ::core::result::Result<::fiber_rpc::typed::TypedReceiver<{output}>, ::fiber_rpc::CallError> {{"
    );
    emit!(out, "        let options = {};", options(method));
    emit!(
        out,
        "        ::fiber_rpc::typed::server_streaming(&self.caller, \"{full_name}\", \"{proto}\", request, options)"
    );
    emit!(out, "    }}");
}

/// Writes a method with many requests, and one reply or many.
fn client_streaming(method: &Method, full_name: &str, server_streaming: bool, out: &mut String) {
    let (proto, input, output) = (&method.proto_name, &method.input_type, &method.output_type);
    docs(&method.comments, 1, &format!("Opens a call of `{full_name}.{proto}`, to send messages in."), out);
    let (function, result) = if server_streaming {
        let halves = format!(
            "(::fiber_rpc::typed::TypedSender<{input}>, ::fiber_rpc::typed::TypedReceiver<{output}>)"
        );
        ("bidirectional", halves)
    } else {
        ("client_streaming", format!("::fiber_rpc::typed::TypedUpload<{input}, {output}>"))
    };
    // clippy considers a pair of types complex; here it is the clearest form.
    emit!(out, "    #[allow(clippy::type_complexity)]");
    emit!(out, "    pub fn {}(", method.name);
    emit!(out, "        &self,");
    emit!(out, "        options: impl ::core::convert::Into<::fiber_rpc::CallOptions>,");
    emit!(out, "    ) -> ::core::result::Result<{result}, ::fiber_rpc::CallError> {{");
    emit!(out, "        let options = {};", options(method));
    emit!(out, "        ::fiber_rpc::typed::{function}(&self.caller, \"{full_name}\", \"{proto}\", options)");
    emit!(out, "    }}");
}

/// Writes the variant that does not wait.
fn client_async(method: &Method, full_name: &str, variant: &str, caller_type: &str, out: &mut String) {
    let (name, proto) = (&method.name, &method.proto_name);
    emit!(
        out,
        "    /// As [`{name}`](Self::{name}), without waiting: the reply is waited for on what it returns."
    );
    emit!(out, "    pub fn {variant}(");
    emit!(out, "        &self,");
    emit!(out, "        request: &{},", method.input_type);
    emit!(out, "        options: impl ::core::convert::Into<::fiber_rpc::CallOptions>,");
    emit!(out, "    ) -> ::fiber_rpc::client::PendingMessage<{}>", method.output_type);
    emit!(out, "    where");
    emit!(out, "        {caller_type}: ::core::clone::Clone,");
    emit!(out, "    {{");
    emit!(out, "        let options = {};", options(method));
    emit!(
        out,
        "        ::fiber_rpc::typed::call_async(&self.caller, \"{full_name}\", \"{proto}\", request, options)"
    );
    emit!(out, "    }}");
}

/// Returns the options of a call: a method that is idempotent in its .proto file is so for every
/// caller.
fn options(method: &Method) -> &'static str {
    if is_idempotent(method) {
        "::core::convert::Into::<::fiber_rpc::CallOptions>::into(options).idempotent(true)"
    } else {
        "::core::convert::Into::<::fiber_rpc::CallOptions>::into(options)"
    }
}

/// Whether the method is marked `idempotency_level = NO_SIDE_EFFECTS` (1) or `IDEMPOTENT` (2).
fn is_idempotent(method: &Method) -> bool {
    matches!(method.options.idempotency_level, Some(1 | 2))
}

fn server_trait(service: &Service, full_name: &str, types: &Types, added: &Added, out: &mut String) {
    docs(
        &service.comments,
        0,
        &format!("The service `{full_name}`, to be served by [`{}`].", types.adapter),
        out,
    );
    emit!(out, "#[allow(unreachable_pub)]");
    emit!(out, "pub trait {}: ::core::marker::Send + ::core::marker::Sync + 'static {{", service.name);
    for method in &service.methods {
        let (proto, input, output) = (&method.proto_name, &method.input_type, &method.output_type);
        docs(&method.comments, 1, &format!("Serves `{full_name}.{proto}`."), out);
        emit!(out, "    fn {}(", method.name);
        emit!(out, "        &self,");
        emit!(out, "        cx: &::fiber_rpc::CallContext,");
        if method.client_streaming {
            emit!(out, "        requests: ::fiber_rpc::typed::TypedIncoming<{input}>,");
        } else {
            emit!(out, "        request: {input},");
        }
        let result = if method.server_streaming {
            emit!(out, "        replies: ::fiber_rpc::typed::TypedOutgoing<{output}>,");
            "()"
        } else {
            output
        };
        emit!(out, "    ) -> ::core::result::Result<{result}, ::fiber_rpc::Status>;");
    }
    emit!(
        out,
        "    /// Where a method runs; a fiber of its own unless overridden. `method` is its name in the .proto file."
    );
    emit!(out, "    fn {}(&self, method: &str) -> ::fiber_rpc::Dispatch {{", added.dispatch);
    emit!(out, "        let _ = method;");
    emit!(out, "        ::fiber_rpc::Dispatch::Fiber");
    emit!(out, "    }}");
    emit!(out, "    /// Whether a method is interrupted when its caller has gone; it runs to its end unless");
    emit!(
        out,
        "    /// overridden. See [`Service::is_interruptible`](::fiber_rpc::Service::is_interruptible)."
    );
    emit!(out, "    fn {}(&self, method: &str) -> bool {{", added.is_interruptible);
    emit!(out, "        let _ = method;");
    emit!(out, "        false");
    emit!(out, "    }}");
    emit!(out, "}}");
}

fn adapter(service: &Service, full_name: &str, types: &Types, added: &Added, out: &mut String) {
    let Types { server_trait: name, adapter, implementation_type: inner, .. } = types;
    emit!(out, "/// Makes a [`{name}`] a [`Service`](::fiber_rpc::Service) that a server can take.");
    emit!(out, "#[derive(Clone, Debug)]");
    emit!(out, "#[allow(unreachable_pub)]");
    emit!(out, "pub struct {adapter}<{inner}>({inner});");
    emit!(out, "#[allow(unreachable_pub, dead_code)]");
    emit!(out, "impl<{inner}: {name}> {adapter}<{inner}> {{");
    emit!(out, "    /// Serves with this implementation.");
    emit!(out, "    pub fn new(implementation: {inner}) -> Self {{");
    emit!(out, "        Self(implementation)");
    emit!(out, "    }}");
    emit!(out, "}}");
    // If all methods stream, or none does, one of the two matches has only its last arm.
    emit!(out, "#[allow(clippy::match_single_binding)]");
    emit!(out, "impl<{inner}: {name}> ::fiber_rpc::Service for {adapter}<{inner}> {{");
    emit!(out, "    fn name(&self) -> &str {{");
    emit!(out, "        \"{full_name}\"");
    emit!(out, "    }}");
    emit!(out, "    fn dispatch(&self, method: &str) -> ::fiber_rpc::Dispatch {{");
    emit!(out, "        {name}::{}(&self.0, method)", added.dispatch);
    emit!(out, "    }}");
    emit!(out, "    fn is_interruptible(&self, method: &str) -> bool {{");
    emit!(out, "        {name}::{}(&self.0, method)", added.is_interruptible);
    emit!(out, "    }}");
    descriptor(service, full_name, out);
    emit!(out, "    fn call(");
    emit!(out, "        &self,");
    emit!(out, "        cx: &::fiber_rpc::CallContext,");
    emit!(out, "        method: &str,");
    emit!(out, "        payload: ::fiber_rpc::Bytes,");
    emit!(out, "    ) -> ::core::result::Result<::fiber_rpc::Bytes, ::fiber_rpc::Status> {{");
    emit!(out, "        match method {{");
    for method in service.methods.iter().filter(|method| !is_streaming(method)) {
        emit!(
            out,
            "            \"{}\" => ::fiber_rpc::typed::serve(payload, |request| {{",
            method.proto_name
        );
        emit!(out, "                {name}::{}(&self.0, cx, request)", method.name);
        emit!(out, "            }}),");
    }
    unknown_method("(cx, payload)", full_name, out);
    if service.methods.iter().any(is_streaming) {
        streams(service, full_name, out);
    }
    emit!(out, "}}");
}

/// The streaming methods of the adapter.
fn streams(service: &Service, full_name: &str, out: &mut String) {
    let name = &service.name;
    emit!(out, "    fn stream(");
    emit!(out, "        &self,");
    emit!(out, "        cx: &::fiber_rpc::CallContext,");
    emit!(out, "        method: &str,");
    emit!(out, "        incoming: ::fiber_rpc::stream::Incoming,");
    emit!(out, "        outgoing: ::fiber_rpc::stream::Outgoing,");
    emit!(out, "    ) -> ::core::result::Result<(), ::fiber_rpc::Status> {{");
    emit!(out, "        match method {{");
    for method in service.methods.iter().filter(|method| is_streaming(method)) {
        let (function, arguments) = match (method.client_streaming, method.server_streaming) {
            (true, true) => ("serve_bidirectional", "requests, replies"),
            (true, false) => ("serve_client_streaming", "requests"),
            (false, _) => ("serve_server_streaming", "request, replies"),
        };
        emit!(
            out,
            "            \"{}\" => ::fiber_rpc::typed::{function}(incoming, outgoing, |{arguments}| {{",
            method.proto_name
        );
        emit!(out, "                {name}::{}(&self.0, cx, {arguments})", method.name);
        emit!(out, "            }}),");
    }
    unknown_method("(cx, incoming, outgoing)", full_name, out);
}

/// The last arm of a match over methods, and the end of the function around it.
fn unknown_method(unused: &str, full_name: &str, out: &mut String) {
    emit!(out, "            _ => {{");
    emit!(out, "                let _ = {unused};");
    emit!(
        out,
        "                ::core::result::Result::Err(::fiber_rpc::Status::unknown_method(\"{full_name}\", method))"
    );
    emit!(out, "            }}");
    emit!(out, "        }}");
    emit!(out, "    }}");
}

fn is_streaming(method: &Method) -> bool {
    method.client_streaming || method.server_streaming
}

/// Writes the descriptor of the service: its schema, and its methods in the order of the file.
fn descriptor(service: &Service, full_name: &str, out: &mut String) {
    let schema = schema::file_name(full_name);
    emit!(
        out,
        "    fn descriptor(&self) -> ::core::option::Option<&'static ::fiber_rpc::reflection::Descriptor> {{"
    );
    emit!(
        out,
        "        static DESCRIPTOR: ::fiber_rpc::reflection::Descriptor = ::fiber_rpc::reflection::Descriptor {{"
    );
    // The path is relative to the generated file.
    emit!(out, "            file_descriptor_set: ::core::include_bytes!(\"{schema}\"),");
    emit!(out, "            methods: &[");
    for method in &service.methods {
        emit!(out, "                ::fiber_rpc::reflection::MethodDescriptor {{");
        emit!(out, "                    name: \"{}\",", method.proto_name);
        emit!(
            out,
            "                    kind: ::fiber_rpc::MethodKind::new({}, {}),",
            method.client_streaming,
            method.server_streaming
        );
        emit!(out, "                    idempotent: {},", is_idempotent(method));
        emit!(out, "                }},");
    }
    emit!(out, "            ],");
    emit!(out, "        }};");
    emit!(out, "        ::core::option::Option::Some(&DESCRIPTOR)");
    emit!(out, "    }}");
}
