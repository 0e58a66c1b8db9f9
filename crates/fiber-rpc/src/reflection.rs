//! Descriptions of services: their methods and the schemas of the messages.
//!
//! Generated services carry a [`Descriptor`]; services written by hand may have one. With
//! [`ServerBuilder::reflection`](crate::ServerBuilder::reflection) a server publishes them as the
//! service `moon.rpc.Reflection` ([`ReflectionClient`](crate::builtin::ReflectionClient)). A
//! program that was built without the .proto files, such as `rpcctl`, can then call its methods.

/// The schema of a service, as fiber-rpc-build puts it into generated code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descriptor {
    /// A serialized `google.protobuf.FileDescriptorSet`: the file that defines the service and all
    /// its imports.
    pub file_descriptor_set: &'static [u8],
    /// The methods, in the order of the file.
    pub methods: &'static [MethodDescriptor],
}

impl Descriptor {
    /// The method of this name in the .proto file.
    pub fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        self.methods.iter().find(|method| method.name == name)
    }
}

/// One method of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MethodDescriptor {
    /// The method's name in the .proto file.
    pub name: &'static str,
    /// How many messages are sent in each direction.
    pub kind: MethodKind,
    /// Executing a call twice has the same effect as executing it once. Set by `option
    /// idempotency_level` of the method.
    pub idempotent: bool,
}

/// How many messages a method receives and returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum MethodKind {
    /// One message each way.
    #[default]
    Unary,
    /// One message, and a stream of results.
    ServerStreaming,
    /// A stream of arguments, and one result.
    ClientStreaming,
    /// A stream each way; the two are independent.
    Bidirectional,
}

impl MethodKind {
    /// Returns the kind of a method from the directions that are streams.
    pub const fn new(client_streams: bool, server_streams: bool) -> MethodKind {
        match (client_streams, server_streams) {
            (false, false) => MethodKind::Unary,
            (false, true) => MethodKind::ServerStreaming,
            (true, false) => MethodKind::ClientStreaming,
            (true, true) => MethodKind::Bidirectional,
        }
    }

    /// Whether the caller may send any number of messages.
    pub const fn client_streams(self) -> bool {
        matches!(self, MethodKind::ClientStreaming | MethodKind::Bidirectional)
    }

    /// Whether the server may send any number of messages.
    pub const fn server_streams(self) -> bool {
        matches!(self, MethodKind::ServerStreaming | MethodKind::Bidirectional)
    }
}
