//! Generates the tables of required and repeated fields that `decode_checked` walks.

use std::fmt::Write;

use crate::schema::{Cardinality, Field, Kind, Message, Schema};

pub fn generate(schema: &Schema) -> String {
    let mut out = String::new();
    for message in schema.messages.values() {
        let _ = writeln!(
            out,
            "impl Required for {} {{ const SHAPE: &'static Shape = &{}; }}",
            message.rust_path,
            shape_name(message)
        );
        let _ = writeln!(out, "static {}: Shape = Shape {{ fields: &[", shape_name(message));

        let mut fields: Vec<&Field> = message.fields.iter().collect();
        // The decoder finds fields by binary search.
        fields.sort_by_key(|field| field.number);
        let singular: Vec<_> = fields
            .iter()
            .filter(|field| !matches!(field.label, Cardinality::Repeated | Cardinality::Map))
            .map(|field| field.number)
            .collect();

        for field in fields {
            let required = field.label == Cardinality::Required;
            let inner = match &field.kind {
                Kind::Message(name) if schema.messages.contains_key(name) => {
                    let inner = shape_name(&schema.messages[name]);
                    match field.label {
                        Cardinality::Map => format!("Inner::MapOf(&{inner})"),
                        Cardinality::Repeated => format!("Inner::Each(&{inner})"),
                        _ => format!("Inner::One(&{inner})"),
                    }
                }
                Kind::Scalar | Kind::Enum(_) if field.label == Cardinality::Repeated => {
                    "Inner::Numbers".to_owned()
                }
                // Check the value of a required enum field: as in Mesos, an unknown value counts as
                // a missing field.
                Kind::Enum(name) if required => {
                    format!("Inner::Enum({}::is_valid)", schema.enums[name].rust_path)
                }
                Kind::String if field.label == Cardinality::Map => "Inner::MapOfStrings".to_owned(),
                Kind::String => "Inner::String".to_owned(),
                _ => "Inner::Opaque".to_owned(),
            };

            let element_bytes = element_bytes_expr(schema, message, field);
            // List only the fields that a scan must look at: fields that are required, use heap
            // memory, or have content to validate or measure.
            if required || element_bytes != "0" || inner != "Inner::Opaque" {
                let _ = writeln!(
                    out,
                    "FieldShape {{ number: {}, name: {:?}, required: {required}, inner: {inner}, element: {element_bytes} }},",
                    field.number, field.name
                );
            }
        }
        let _ = writeln!(out, "], singular: &{singular:?} }};");
    }
    out
}

/// Returns a Rust expression for the heap bytes that one decoded value of the field needs in
/// addition to its encoded bytes.
fn element_bytes_expr(schema: &Schema, message: &Message, field: &Field) -> String {
    let size = |name: &String| match schema.messages.get(name) {
        Some(message) => format!("std::mem::size_of::<{}>()", message.rust_path),
        // A type that is not in the schema is one of Google's well-known types, such as `Duration`.
        // Those hold only a few numbers, so 64 bytes are enough.
        None => "64".to_owned(),
    };

    match (field.label, &field.kind) {
        (Cardinality::Repeated, Kind::Message(name)) => size(name),
        // A map is a `BTreeMap`, whose nodes may be half empty, so count twice the size of each
        // value.
        (Cardinality::Map, Kind::Message(name)) => format!("2 * {} + 64", size(name)),
        (Cardinality::Map, _) => "128".to_owned(),
        (Cardinality::Repeated, Kind::String | Kind::Bytes) => {
            "std::mem::size_of::<bytes::Bytes>()".to_owned()
        }
        (Cardinality::Repeated, Kind::Scalar | Kind::Enum(_)) => "8".to_owned(),
        // A boxed field is on the heap. prost also boxes a field whose type is the enclosing
        // message itself.
        (_, Kind::Message(name)) if field.boxed || *name == message.name => size(name),
        _ => "0".to_owned(),
    }
}

fn shape_name(message: &Message) -> String {
    message.name.replace('.', "_").to_uppercase()
}
