//! Generates the JSON mapping of every message of the v1 API.

use std::fmt::Write;

use crate::schema::{Cardinality, Field, Kind, Message, Schema};

/// Highest field number of Mesos' own fields. Fields with higher numbers are Mezzo extensions. They
/// are written in protobuf, where Mesos clients skip them, but not in JSON, where strict clients
/// reject unknown fields.
const MESOS_FIELDS_MAX: i32 = 10_000;

/// Messages whose extensions are written to JSON too. These are the payloads of Mezzo's own calls
/// and events, which Mesos clients never receive.
const WITH_EXTENSIONS: [&str; 2] = ["mezzo.v1.scheduler.Call", "mezzo.v1.scheduler.Event"];

/// Messages whose `type` is omitted from JSON if its value is an extension. Mesos clients receive
/// these messages from the operator API, and strict clients reject unknown names.
const WITH_HIDDEN_TYPES: [&str; 3] =
    ["mezzo.v1.FrameworkInfo.Capability", "mezzo.v1.Offer.Operation", "mezzo.v1.Volume.Source"];

/// Messages whose lists are written to JSON even if they are empty. This matches the Mesos agent,
/// which has handwritten JSON code for these three messages, and omits empty lists in all other
/// messages.
const WITH_EMPTY_LISTS: [&str; 3] = [
    "mezzo.v1.agent.Response.GetTasks",
    "mezzo.v1.agent.Response.GetExecutors",
    "mezzo.v1.agent.Response.GetFrameworks",
];

pub fn generate(schema: &Schema) -> String {
    let mut out = String::new();
    let is_v1 = |name: &str| name.starts_with("mezzo.v1.");
    for value in schema.enums.values().filter(|e| is_v1(&e.name)) {
        let rust_path = &value.rust_path;
        let _ = write!(
            out,
            "impl JsonEnum for {rust_path} {{
                const NAMES: &'static [&'static str] = &{:?};
                fn number(name: &str) -> Option<i32> {{ Self::from_str_name(name).map(|v| v as i32) }}
                fn name(number: i32) -> Option<&'static str> {{ Self::try_from(number).ok().map(|v| v.as_str_name()) }}
            }}\n",
            value.values
        );
    }

    for message in schema.messages.values().filter(|m| is_v1(&m.name)) {
        implement(&mut out, schema, message);
    }
    out
}

fn implement(out: &mut String, schema: &Schema, message: &Message) {
    let required: Vec<&str> = message
        .fields
        .iter()
        .filter(|f| f.label == Cardinality::Required)
        .map(|f| f.name.as_str())
        .collect();
    let _ = write!(
        out,
        "#[allow(deprecated, unused_variables, clippy::collapsible_if)]
        impl JsonMessage for {} {{
            const REQUIRED: &'static [&'static str] = &{required:?};
            fn write_fields(&self, out: &mut Fields<'_>) {{\n",
        message.rust_path
    );

    let has_empty_lists = WITH_EMPTY_LISTS.contains(&message.name.as_str());
    let has_extensions = WITH_EXTENSIONS.contains(&message.name.as_str());
    let is_written = |field: &&Field| has_extensions || field.number <= MESOS_FIELDS_MAX;
    for field in message.fields.iter().filter(is_written) {
        if has_empty_lists && field.label == Cardinality::Repeated {
            let _ = writeln!(out, "out.list({:?}, &self.{});", field.name, field.ident);
        } else if WITH_HIDDEN_TYPES.contains(&message.name.as_str()) && field.name == "type" {
            let _ = writeln!(out, "if self.r#type <= Some({MESOS_FIELDS_MAX}) {{");
            write_field(out, schema, field);
            out.push_str("}\n");
        } else {
            write_field(out, schema, field);
        }
    }

    out.push_str(
        "}
        fn read_field(&mut self, name: &str, value: &Json<'_>, at: &mut Context) -> Result<(), JsonError> {
            match name {\n",
    );
    for field in &message.fields {
        read_field(out, schema, field);
    }
    out.push_str("_ => Ok(()),\n}\n}\n}\n");
}

fn enum_type(schema: &Schema, kind: &Kind) -> Option<String> {
    match kind {
        Kind::Enum(name) => Some(schema.enums[name].rust_path.clone()),
        _ => None,
    }
}

fn write_field(out: &mut String, schema: &Schema, field: &Field) {
    let Field { name, ident, .. } = field;
    let enum_path = enum_type(schema, &field.kind);
    if let Some(oneof) = &field.oneof {
        let call = match &enum_path {
            Some(enum_path) => format!("out.number_of::<{enum_path}>({name:?}, *value)"),
            None => format!("out.value({name:?}, value)"),
        };
        let _ = writeln!(
            out,
            "if let Some({}::{ident}(value)) = &self.{} {{ {call}; }}",
            oneof.rust_path, oneof.ident
        );
        return;
    }

    // A field with an explicit default in the `.proto` file is written even when unset, as Mesos
    // does.
    let is_always_written =
        field.has_default && !field.deprecated && field.label == Cardinality::Optional;
    let _ = match (field.label, &enum_path) {
        (Cardinality::Required | Cardinality::Implicit, Some(enum_path)) => {
            writeln!(out, "out.number_of::<{enum_path}>({name:?}, self.{ident});")
        }
        (Cardinality::Required, None) => writeln!(out, "out.value({name:?}, &self.{ident});"),
        (Cardinality::Implicit, None) => writeln!(out, "out.implicit({name:?}, &self.{ident});"),
        (Cardinality::Optional, Some(enum_path)) if is_always_written => {
            writeln!(out, "out.number_of::<{enum_path}>({name:?}, self.{ident}() as i32);")
        }
        (Cardinality::Optional, None) if is_always_written => {
            writeln!(out, "out.text_or_number({name:?}, self.{ident}());")
        }
        (Cardinality::Optional, Some(enum_path)) => writeln!(
            out,
            "if let Some(number) = self.{ident} {{ out.number_of::<{enum_path}>({name:?}, number); }}"
        ),
        (Cardinality::Optional, None) => writeln!(out, "out.optional({name:?}, &self.{ident});"),
        (Cardinality::Repeated, Some(enum_path)) => {
            writeln!(out, "out.numbers_of::<{enum_path}>({name:?}, &self.{ident});")
        }
        (Cardinality::Repeated, None) => writeln!(out, "out.repeated({name:?}, &self.{ident});"),
        (Cardinality::Map, Some(_)) => panic!("map of enums: {name}"),
        (Cardinality::Map, None) => writeln!(out, "out.map({name:?}, &self.{ident});"),
    };
}

fn read_field(out: &mut String, schema: &Schema, field: &Field) {
    let Field { name, ident, .. } = field;
    let enum_path = enum_type(schema, &field.kind);
    if let Some(oneof) = &field.oneof {
        let variant = format!("{}::{ident}", oneof.rust_path);
        let _ = match &enum_path {
            Some(enum_path) => writeln!(
                out,
                "{name:?} => read::oneof_enum::<_, {enum_path}>(&mut self.{}, {variant}, value),",
                oneof.ident
            ),
            None => writeln!(
                out,
                "{name:?} => read::oneof(&mut self.{}, {variant}, value, at),",
                oneof.ident
            ),
        };
        return;
    }

    let _ = match (field.label, &enum_path) {
        (Cardinality::Required | Cardinality::Implicit, Some(enum_path)) => {
            writeln!(
                out,
                "{name:?} => read::required_enum::<{enum_path}>(&mut self.{ident}, value),"
            )
        }
        (Cardinality::Optional, Some(enum_path)) => {
            writeln!(
                out,
                "{name:?} => read::optional_enum::<{enum_path}>(&mut self.{ident}, value),"
            )
        }
        (Cardinality::Repeated, Some(enum_path)) => {
            writeln!(
                out,
                "{name:?} => read::repeated_enum::<{enum_path}>(&mut self.{ident}, value),"
            )
        }
        (Cardinality::Required | Cardinality::Implicit, None) => {
            writeln!(out, "{name:?} => read::required(&mut self.{ident}, value, at),")
        }
        (Cardinality::Optional, None) => {
            writeln!(out, "{name:?} => read::optional(&mut self.{ident}, value, at),")
        }
        (Cardinality::Repeated, None) => {
            writeln!(out, "{name:?} => read::repeated(&mut self.{ident}, value, at),")
        }
        (Cardinality::Map, _) => {
            writeln!(out, "{name:?} => read::map(&mut self.{ident}, value, at),")
        }
    };
}
