//! Renames messages, enums and their members that prost would give the same Rust name, such as
//! `HTTPHeader` and `HttpHeader`. The later one gets a number, because prost drops a trailing `_`.
//! None of these names is on the wire.

use std::collections::{BTreeMap, BTreeSet};

use heck::ToSnakeCase;
use prost_build::Module;
use protox::prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use protox::prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};

use crate::names::type_name;

/// Renames what collides, and updates the references to it.
pub(crate) fn make_distinct(files: &mut [FileDescriptorProto]) {
    let before = paths(files);
    let mut modules: BTreeMap<Module, Vec<Item<'_>>> = BTreeMap::new();
    for file in files.iter_mut() {
        let module = modules.entry(Module::from_protobuf_package_name(file.package())).or_default();
        let is_proto2 = file.syntax() != "proto3";
        file.message_type.iter_mut().for_each(|message| rename_members(message, is_proto2));
        module.extend(types(&mut file.message_type, &mut file.enum_type));
    }
    modules.into_values().for_each(number);
    for file in files.iter_mut() {
        file.enum_type.iter_mut().for_each(rename_values);
    }
    let renamed: Renamed = before.into_iter().zip(paths(files)).collect();
    for file in files {
        file.message_type.iter_mut().for_each(|message| update_fields(message, &renamed));
        for method in file.service.iter_mut().flat_map(|service| &mut service.method) {
            method.input_type = renamed.get(method.input_type()).cloned();
            method.output_type = renamed.get(method.output_type()).cloned();
        }
    }
}

/// The new path of each type and enum value, by its path in the schema.
type Renamed = BTreeMap<String, String>;

/// A name of the schema, and what it names.
type Item<'a> = (&'a mut String, Kind);

enum Kind {
    Type,
    /// A field of a struct, with the prefixes of the accessors that prost derives for it.
    Field(&'static [&'static str]),
    Oneof,
    /// A field in the oneof of this index.
    Variant(i32),
    /// A value of the enum of this Rust name.
    Value(String),
}

impl Kind {
    fn of_field(field: &FieldDescriptorProto, is_proto2: bool) -> Kind {
        if let Some(oneof) = oneof_of(field) {
            return Kind::Variant(oneof);
        }
        Kind::Field(match (field.r#type(), field.label()) {
            (Type::Enum, Label::Repeated) => &["", "push_"],
            (Type::Enum, _) => &["", "set_"],
            (Type::Message | Type::Group, _) => &[],
            (_, Label::Optional) if is_proto2 || field.proto3_optional() => &[""],
            _ => &[],
        })
    }

    /// Returns the Rust names that an item called `name` takes.
    fn rust_names(&self, name: &str) -> Vec<String> {
        let camel = type_name(name);
        let snake = name.to_snake_case();
        match self {
            Kind::Type => vec![camel],
            Kind::Field(accessors) => {
                accessors.iter().map(|prefix| format!("{prefix}{snake}()")).chain([snake.clone()]).collect()
            }
            Kind::Oneof => vec![snake, camel],
            Kind::Variant(oneof) => vec![format!("{oneof}::{camel}")],
            Kind::Value(enumeration) => {
                let short =
                    camel.strip_prefix(enumeration).filter(|rest| rest.starts_with(char::is_uppercase));
                vec![short.unwrap_or(&camel).trim_end_matches('_').to_owned()]
            }
        }
    }
}

/// Appends `_2`, `_3` and so on to the items of one scope that collide with an earlier one.
fn number(mut items: Vec<Item<'_>>) {
    let mut taken = BTreeSet::new();
    let mut take = |name: &str, kind: &Kind| {
        let names = kind.rust_names(name);
        let is_free = !type_name(name).is_empty() && names.iter().all(|name| !taken.contains(name));
        if is_free {
            taken.extend(names);
        }
        is_free
    };
    items.retain(|(name, kind)| !take(name, kind));
    for (name, kind) in items {
        let mut numbered = (2..=u32::MAX).map(|number| format!("{name}_{number}"));
        *name = numbered.find(|name| take(name, &kind)).expect("a scope has fewer names");
    }
}

fn types<'a>(messages: &'a mut [DescriptorProto], enums: &'a mut [EnumDescriptorProto]) -> Vec<Item<'a>> {
    // The entry of a map has no Rust type.
    let structs = messages.iter_mut().filter(|it| !it.options.as_ref().is_some_and(|it| it.map_entry()));
    let names = structs.map(|it| &mut it.name).chain(enums.iter_mut().map(|it| &mut it.name));
    names.flatten().map(|name| (name, Kind::Type)).collect()
}

/// The oneof that stands for `optional` in proto3 does not count: it has no Rust type.
fn oneof_of(field: &FieldDescriptorProto) -> Option<i32> {
    field.oneof_index.filter(|_| !field.proto3_optional())
}

fn rename_members(message: &mut DescriptorProto, is_proto2: bool) {
    number(types(&mut message.nested_type, &mut message.enum_type));
    message.nested_type.iter_mut().for_each(|nested| rename_members(nested, is_proto2));
    message.enum_type.iter_mut().for_each(rename_values);

    let oneofs: BTreeSet<i32> = message.field.iter().filter_map(oneof_of).collect();
    let mut members = Vec::new();
    for field in &mut message.field {
        let kind = Kind::of_field(field, is_proto2);
        members.push((field.name.get_or_insert_default(), kind));
    }
    for (_, oneof) in (0..).zip(&mut message.oneof_decl).filter(|(index, _)| oneofs.contains(index)) {
        members.push((oneof.name.get_or_insert_default(), Kind::Oneof));
    }
    number(members);
}

/// An alias has no variant. It gets the name of the value that it stands for, because a field may
/// have the alias as its default.
fn rename_values(enumeration: &mut EnumDescriptorProto) {
    let prefix = type_name(enumeration.name());
    let mut numbers = BTreeSet::new();
    let variants = enumeration.value.iter_mut().filter(|value| numbers.insert(value.number));
    number(variants.map(|value| (value.name.get_or_insert_default(), Kind::Value(prefix.clone()))).collect());
    let mut names = BTreeMap::new();
    for value in &mut enumeration.value {
        value.name = names.entry(value.number).or_insert(value.name.take()).clone();
    }
}

/// Returns the paths of all types and enum values, such as `.package.Message.Enum.VALUE`, in the
/// order of the files.
fn paths(files: &[FileDescriptorProto]) -> Vec<String> {
    fn visit(
        scope: &str,
        messages: &[DescriptorProto],
        enums: &[EnumDescriptorProto],
        found: &mut Vec<String>,
    ) {
        for message in messages {
            let path = format!("{scope}.{}", message.name());
            visit(&path, &message.nested_type, &message.enum_type, found);
            found.push(path);
        }
        for enumeration in enums {
            let path = format!("{scope}.{}", enumeration.name());
            found.extend(enumeration.value.iter().map(|value| format!("{path}.{}", value.name())));
            found.push(path);
        }
    }
    let mut found = Vec::new();
    for file in files {
        let package = format!(".{}", file.package());
        visit(package.trim_end_matches('.'), &file.message_type, &file.enum_type, &mut found);
    }
    found
}

fn update_fields(message: &mut DescriptorProto, renamed: &Renamed) {
    message.nested_type.iter_mut().for_each(|nested| update_fields(nested, renamed));
    for field in message.field.iter_mut().filter(|field| field.type_name.is_some()) {
        if let Some(value) = renamed.get(&format!("{}.{}", field.type_name(), field.default_value())) {
            field.default_value = value.rsplit('.').next().map(str::to_owned);
        }
        field.type_name = renamed.get(field.type_name()).cloned();
    }
}
