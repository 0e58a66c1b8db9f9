//! gRPC's reflection service, with which `grpcurl` and similar tools learn the schemas.
//!
//! Its versions `v1` and `v1alpha` have the same messages, and clients still ask for either.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto};

use crate::grpc::status;
use crate::reflection::MethodKind;
use crate::service::{CallContext, Dispatch, Incoming, Outgoing, Service};
use crate::status::{Code, Status};
use crate::typed::serve_bidirectional;

const NAMES: [&str; 2] = ["grpc.reflection.v1.ServerReflection", "grpc.reflection.v1alpha.ServerReflection"];
const METHOD: &str = "ServerReflectionInfo";

/// The longest question. It has one name.
const MAX_QUESTION: usize = 4 << 10;

/// Makes both versions of the service. They list those of `services` that have a schema.
pub(crate) fn describe(services: &[Arc<dyn Service>]) -> [Arc<dyn Service>; 2] {
    let mut index = Index::default();
    for service in services {
        let Some(descriptor) = service.descriptor() else { continue };
        let Ok(set) = FileSet::decode(Bytes::from_static(descriptor.file_descriptor_set)) else { continue };
        set.files.into_iter().for_each(|file| index.add_file(file));
        if index.symbols.contains_key(service.name()) {
            index.services.insert(service.name().to_owned());
        }
    }
    let index = Arc::new(index);
    NAMES.map(|name| Arc::new(Reflection { name, index: Arc::clone(&index) }) as _)
}

struct Reflection {
    name: &'static str,
    index: Arc<Index>,
}

impl Service for Reflection {
    fn name(&self) -> &str {
        self.name
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Local
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        if method == METHOD { MethodKind::Bidirectional } else { MethodKind::Unary }
    }

    fn max_message(&self, _: &str) -> Option<usize> {
        Some(MAX_QUESTION)
    }

    fn call(&self, _: &CallContext, method: &str, _: Bytes) -> Result<Bytes, Status> {
        Err(Status::unknown_method(self.name, method))
    }

    fn stream(&self, _: &CallContext, _: &str, incoming: Incoming, outgoing: Outgoing) -> Result<(), Status> {
        serve_bidirectional::<Request, Response>(incoming, outgoing, |mut requests, responses| {
            while let Some(request) = requests.recv()? {
                let found = request.question.as_ref().and_then(|question| self.index.answer(question));
                let code = status::number(Code::NotFound) as i32;
                let answer =
                    found.unwrap_or_else(|| Answer::Error(Error { code, message: "not found".into() }));
                responses.send(&Response { request: Some(request), answer: Some(answer) })?;
            }
            Ok(())
        })
    }
}

/// The files of all schemas, and the name of the file that defines each symbol and extension.
#[derive(Default)]
struct Index {
    services: BTreeSet<String>,
    /// A file stays encoded, because decoding would lose its custom options.
    files: BTreeMap<String, (Bytes, Vec<String>)>,
    symbols: BTreeMap<String, String>,
    /// By the extended message, and by number.
    extensions: BTreeMap<String, BTreeMap<i32, String>>,
}

impl Index {
    fn add_file(&mut self, encoded: Bytes) {
        let Ok(file) = FileDescriptorProto::decode(encoded.clone()) else { return };
        let (name, package) = (file.name(), file.package());
        for service in &file.service {
            let scope = self.add_symbol(name, package, service.name());
            service.method.iter().for_each(|method| _ = self.add_symbol(name, &scope, method.name()));
        }
        file.enum_type.iter().for_each(|it| self.add_enum(name, package, it));
        file.message_type.iter().for_each(|message| self.add_message(name, package, message));
        file.extension.iter().for_each(|field| self.add_field(name, package, field));
        self.files.insert(name.to_owned(), (encoded, file.dependency));
    }

    fn add_message(&mut self, file: &str, scope: &str, message: &DescriptorProto) {
        let scope = self.add_symbol(file, scope, message.name());
        message.enum_type.iter().for_each(|it| self.add_enum(file, &scope, it));
        message.nested_type.iter().for_each(|nested| self.add_message(file, &scope, nested));
        message.field.iter().chain(&message.extension).for_each(|field| self.add_field(file, &scope, field));
    }

    /// The values of an enum are in the scope of the enum, not inside it.
    fn add_enum(&mut self, file: &str, scope: &str, it: &EnumDescriptorProto) {
        self.add_symbol(file, scope, it.name());
        it.value.iter().for_each(|value| _ = self.add_symbol(file, scope, value.name()));
    }

    fn add_field(&mut self, file: &str, scope: &str, field: &FieldDescriptorProto) {
        self.add_symbol(file, scope, field.name());
        if let Some(extended) = field.extendee().strip_prefix('.') {
            self.extensions.entry(extended.to_owned()).or_default().insert(field.number(), file.to_owned());
        }
    }

    /// Returns the full name of the symbol.
    fn add_symbol(&mut self, file: &str, scope: &str, name: &str) -> String {
        let symbol = if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") };
        self.symbols.insert(symbol.clone(), file.to_owned());
        symbol
    }

    fn answer(&self, question: &Question) -> Option<Answer> {
        match question {
            Question::File(name) => self.with_imports(name),
            Question::Symbol(symbol) => self.with_imports(self.symbols.get(symbol)?),
            Question::Extension(it) => self.with_imports(self.extensions.get(&it.message)?.get(&it.number)?),
            Question::Extensions(message) => self.symbols.contains_key(message).then(|| {
                let numbers =
                    self.extensions.get(message).into_iter().flat_map(BTreeMap::keys).copied().collect();
                Answer::Extensions(Extensions { message: message.clone(), numbers })
            }),
            Question::Services(_) => {
                let services = self.services.iter().map(|name| Name { name: name.clone() }).collect();
                Some(Answer::Services(Services { services }))
            }
        }
    }

    /// Returns a file, and after it all that it imports.
    fn with_imports(&self, name: &str) -> Option<Answer> {
        let (mut files, mut seen, mut open) = (Vec::new(), BTreeSet::new(), vec![name]);
        while let Some(name) = open.pop() {
            if seen.insert(name) {
                let (encoded, imports) = self.files.get(name)?;
                files.push(encoded.clone());
                open.extend(imports.iter().map(String::as_str));
            }
        }
        Some(Answer::Files(FileSet { files }))
    }
}

#[derive(Message)]
struct Request {
    #[prost(string, tag = "1")]
    host: String,
    #[prost(oneof = "Question", tags = "3, 4, 5, 6, 7")]
    question: Option<Question>,
}

#[derive(prost::Oneof)]
enum Question {
    #[prost(string, tag = "3")]
    File(String),
    #[prost(string, tag = "4")]
    Symbol(String),
    #[prost(message, tag = "5")]
    Extension(Extension),
    #[prost(string, tag = "6")]
    Extensions(String),
    #[prost(string, tag = "7")]
    Services(String),
}

#[derive(Message)]
struct Extension {
    #[prost(string, tag = "1")]
    message: String,
    #[prost(int32, tag = "2")]
    number: i32,
}

#[derive(Message)]
struct Response {
    #[prost(message, optional, tag = "2")]
    request: Option<Request>,
    #[prost(oneof = "Answer", tags = "4, 5, 6, 7")]
    answer: Option<Answer>,
}

#[derive(prost::Oneof)]
enum Answer {
    #[prost(message, tag = "4")]
    Files(FileSet),
    #[prost(message, tag = "5")]
    Extensions(Extensions),
    #[prost(message, tag = "6")]
    Services(Services),
    #[prost(message, tag = "7")]
    Error(Error),
}

/// Encoded files. A `google.protobuf.FileDescriptorSet` has the same form.
#[derive(Message)]
struct FileSet {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    files: Vec<Bytes>,
}

#[derive(Message)]
struct Extensions {
    #[prost(string, tag = "1")]
    message: String,
    #[prost(int32, repeated, tag = "2")]
    numbers: Vec<i32>,
}

#[derive(Message)]
struct Services {
    #[prost(message, repeated, tag = "1")]
    services: Vec<Name>,
}

#[derive(Message)]
struct Name {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Message)]
struct Error {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
}
