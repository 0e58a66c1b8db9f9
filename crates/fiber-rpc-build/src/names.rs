//! The Rust names of services and their methods. A name that is taken gets `_` appended.
//!
//! Names are given out in this order: messages and enums, services and their methods, and what the
//! generator adds.

use std::collections::{BTreeMap, BTreeSet};

use heck::ToUpperCamelCase;
use prost_build::{Method, Module};
use protox::prost_reflect::prost_types::FileDescriptorProto;

use crate::schema;

/// The types of a service.
pub(crate) struct Types {
    pub(crate) server_trait: String,
    pub(crate) client: String,
    pub(crate) adapter: String,
    /// The type parameters of the client and of the adapter. They must not hide a message or trait.
    pub(crate) caller_type: String,
    pub(crate) implementation_type: String,
}

/// Returns the types of all services, by the full name of the service.
pub(crate) fn types(files: &[FileDescriptorProto]) -> BTreeMap<String, Types> {
    let mut modules: BTreeMap<Module, (Scope, Vec<_>)> = BTreeMap::new();
    for file in files {
        let (scope, services) =
            modules.entry(Module::from_protobuf_package_name(file.package())).or_default();
        scope.0.extend(file.message_type.iter().map(|message| type_name(message.name())));
        scope.0.extend(file.enum_type.iter().map(|enumeration| type_name(enumeration.name())));
        for service in &file.service {
            services.push((schema::full_name(file.package(), service.name()), type_name(service.name())));
        }
    }
    let mut all = BTreeMap::new();
    for (mut scope, services) in modules.into_values() {
        let traits = scope.take_all(services.iter().map(|(_, name)| name));
        for ((full_name, name), server_trait) in services.into_iter().zip(traits) {
            let types = Types {
                server_trait,
                client: scope.take(&format!("{name}Client")),
                adapter: scope.take(&format!("{name}Server")),
                caller_type: scope.first_free("C"),
                implementation_type: scope.first_free("T"),
            };
            all.insert(full_name, types);
        }
    }
    all
}

/// The methods that the generator adds to those of a service.
pub(crate) struct Added {
    pub(crate) new: String,
    pub(crate) caller: String,
    pub(crate) channel: String,
    pub(crate) dispatch: String,
    pub(crate) is_interruptible: String,
    /// For each method the variant that does not wait. Only unary methods use it.
    pub(crate) asynchronous: Vec<String>,
}

/// Makes the names of `methods` distinct, and names the added methods.
pub(crate) fn methods(methods: &mut [Method]) -> Added {
    let mut scope = Scope::default();
    let distinct = scope.take_all(methods.iter().map(|method| &method.name));
    let asynchronous = methods.iter().map(|method| scope.take(&format!("{}_async", method.name))).collect();
    for (method, name) in methods.iter_mut().zip(distinct) {
        method.name = name;
    }
    Added {
        new: scope.take("new"),
        caller: scope.take("caller"),
        channel: scope.take("channel"),
        dispatch: scope.take("dispatch"),
        is_interruptible: scope.take("is_interruptible"),
        asynchronous,
    }
}

/// Returns the name that prost gives a type or a variant.
pub(crate) fn type_name(name: &str) -> String {
    match name.to_upper_camel_case() {
        name if name == "Self" => "Self_".to_owned(),
        name if name.starts_with(char::is_numeric) => format!("_{name}"),
        name => name,
    }
}

/// The names that are taken in one namespace of Rust, without `r#`.
#[derive(Default)]
struct Scope(BTreeSet<String>);

impl Scope {
    fn is_free(&self, name: &str) -> bool {
        !matches!(name, "" | "_") && !self.0.contains(name.trim_start_matches("r#"))
    }

    fn first_free(&self, wanted: &str) -> String {
        let mut name = wanted.to_owned();
        while !self.is_free(&name) {
            name.push('_');
        }
        name
    }

    fn take(&mut self, wanted: &str) -> String {
        let name = self.first_free(wanted);
        self.0.insert(name.trim_start_matches("r#").to_owned());
        name
    }

    /// Takes names of the schema. A substitute never displaces a later one of them: prost appends
    /// `_` only to keywords, and once.
    fn take_all<'a>(&mut self, wanted: impl Iterator<Item = &'a String>) -> Vec<String> {
        wanted.map(|name| self.take(name)).collect()
    }
}
