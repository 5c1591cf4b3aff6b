//! A flattened view of the descriptors for the generators, with the Rust names that prost chooses.

use std::collections::BTreeMap;

use heck::{ToSnakeCase, ToUpperCamelCase};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};

pub struct Schema {
    pub messages: BTreeMap<String, Message>,
    pub enums: BTreeMap<String, Enum>,
}

pub struct Message {
    /// Full name, e.g. `mezzo.v1.Offer.Operation`.
    pub name: String,
    /// Path of the Rust type, e.g. `crate::v1::offer::Operation`.
    pub rust_path: String,
    pub fields: Vec<Field>,
}

pub struct Enum {
    pub name: String,
    pub rust_path: String,
    pub values: Vec<String>,
}

pub struct Field {
    pub name: String,
    /// Name of the Rust field, or of the variant for a oneof.
    pub ident: String,
    pub number: i32,
    pub kind: Kind,
    pub label: Cardinality,
    pub has_default: bool,
    pub deprecated: bool,
    pub oneof: Option<Oneof>,
    /// True if the Rust field is a `Box`.
    pub boxed: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Kind {
    /// A number or a bool.
    Scalar,
    String,
    Bytes,
    /// Full name of the enum.
    Enum(String),
    /// Full name of the message.
    Message(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cardinality {
    Required,
    Optional,
    /// A proto3 field without `optional`: unset is the same as the default value.
    Implicit,
    Repeated,
    /// A map. The field's `kind` is the kind of the map's values.
    Map,
}

pub struct Oneof {
    pub ident: String,
    /// Path of the Rust enum.
    pub rust_path: String,
}

impl Schema {
    /// Builds the schema. `boxed` lists the paths of boxed fields.
    pub fn new(set: &FileDescriptorSet, boxed: &[&str]) -> Self {
        let mut schema = Self { messages: BTreeMap::new(), enums: BTreeMap::new() };
        for file in set.file.iter().filter(|f| f.package().starts_with("mezzo.")) {
            let module = format!("crate::{}", file.package()["mezzo.".len()..].replace('.', "::"));
            let proto3 = file.syntax() == "proto3";
            for message in &file.message_type {
                schema.add_message(message, file.package(), &module, proto3);
            }
            for value in &file.enum_type {
                schema.add_enum(value, file.package(), &module);
            }
        }

        for path in boxed {
            schema.put_in_box(path);
        }
        schema
    }

    /// Marks the field at `path` as boxed. The path is `Message.field` or `Message.oneof.field`.
    fn put_in_box(&mut self, path: &str) {
        let (scope, name) = path.rsplit_once('.').unwrap_or_default();
        let message = if self.messages.contains_key(scope) {
            scope
        } else {
            scope.rsplit_once('.').unwrap_or_default().0
        };
        let fields = self.messages.get_mut(message).map(|message| &mut message.fields);
        let field = fields.and_then(|fields| fields.iter_mut().find(|field| field.name == name));
        field.unwrap_or_else(|| panic!("BOXED lists an unknown field: {path}")).boxed = true;
    }

    fn add_message(&mut self, proto: &DescriptorProto, scope: &str, module: &str, proto3: bool) {
        let name = format!("{scope}.{}", proto.name());
        let nested_module = format!("{module}::{}", snake(proto.name()));
        for value in &proto.enum_type {
            self.add_enum(value, &name, &nested_module);
        }

        // Protobuf describes a map as a repeated nested message, whose second field is the value.
        let mut map_values = BTreeMap::new();
        for nested in &proto.nested_type {
            if nested.options.as_ref().is_some_and(|o| o.map_entry()) {
                map_values.insert(format!("{name}.{}", nested.name()), kind(&nested.field[1]));
            } else {
                self.add_message(nested, &name, &nested_module, proto3);
            }
        }

        let fields = proto.field.iter().map(|field| {
            let oneof = match field.oneof_index {
                // A proto3 `optional` field has a synthetic oneof, which gets no Rust enum.
                Some(index) if !field.proto3_optional() => {
                    let oneof = proto.oneof_decl[index as usize].name();
                    Some(Oneof {
                        ident: snake(oneof),
                        rust_path: format!("{nested_module}::{}", camel(oneof)),
                    })
                }
                _ => None,
            };

            let mut kind = kind(field);
            let mut label = match field.label() {
                Label::Required => Cardinality::Required,
                Label::Repeated => Cardinality::Repeated,
                Label::Optional
                    if proto3 && !field.proto3_optional() && field.r#type() != Type::Message =>
                {
                    Cardinality::Implicit
                }
                Label::Optional => Cardinality::Optional,
            };
            if let Kind::Message(entry) = &kind
                && let Some(value) = map_values.get(entry)
            {
                kind = value.clone();
                label = Cardinality::Map;
            }

            Field {
                name: field.name().to_owned(),
                ident: if oneof.is_some() { camel(field.name()) } else { snake(field.name()) },
                number: field.number(),
                kind,
                label,
                has_default: field.default_value.is_some(),
                deprecated: field.options.as_ref().is_some_and(|o| o.deprecated()),
                oneof,
                boxed: false,
            }
        });
        let fields = fields.collect();

        let rust_path = format!("{module}::{}", camel(proto.name()));
        self.messages.insert(name.clone(), Message { name, rust_path, fields });
    }

    fn add_enum(&mut self, proto: &EnumDescriptorProto, scope: &str, module: &str) {
        let name = format!("{scope}.{}", proto.name());
        let rust_path = format!("{module}::{}", camel(proto.name()));
        let values = proto.value.iter().map(|v| v.name().to_owned()).collect();
        self.enums.insert(name.clone(), Enum { name, rust_path, values });
    }
}

fn kind(field: &FieldDescriptorProto) -> Kind {
    let name = || field.type_name().trim_start_matches('.').to_owned();
    match field.r#type() {
        Type::Message => Kind::Message(name()),
        Type::Enum => Kind::Enum(name()),
        Type::String => Kind::String,
        Type::Bytes => Kind::Bytes,
        Type::Group => panic!("groups are not supported: {}", field.name()),
        _ => Kind::Scalar,
    }
}

/// Converts a name to snake case like prost. Rust keywords become raw identifiers.
fn snake(name: &str) -> String {
    const KEYWORDS: &[&str] = &[
        "abstract", "as", "async", "await", "become", "box", "break", "const", "continue", "do",
        "dyn", "else", "enum", "false", "final", "fn", "for", "if", "impl", "in", "let", "loop",
        "macro", "match", "mod", "move", "mut", "override", "priv", "pub", "ref", "return",
        "static", "struct", "trait", "true", "type", "typeof", "union", "unsafe", "use", "virtual",
        "where", "while", "yield",
    ];
    let ident = name.to_snake_case();
    if KEYWORDS.contains(&ident.as_str()) { format!("r#{ident}") } else { ident }
}

fn camel(name: &str) -> String {
    name.to_upper_camel_case()
}
