//! Checks that the schema has all of Mesos' fields unchanged, and that additions cannot collide
//! with them.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};

const FIELDS: &str = include_str!("../../conformance/schema/fields.tsv");
const VALUES: &str = include_str!("../../conformance/schema/values.tsv");
const ADDITIONS: &str = include_str!("../../conformance/schema/additions.tsv");

/// The first number for Mezzo's additions. Mesos' numbers are lower.
const FIRST_EXTENSION_NUMBER: i32 = 10_001;

/// The schema as two tables, of fields and of enum values, each in declaration order.
#[derive(Default)]
struct Tables {
    fields: Vec<String>,
    values: Vec<String>,
}

impl Tables {
    fn of_mezzo() -> Self {
        let set = FileDescriptorSet::decode(mezzo_proto::FILE_DESCRIPTOR_SET)
            .expect("the descriptors should decode");

        let mut tables = Self::default();
        for file in set.file.iter().filter(|file| file.package().starts_with("mezzo.v1")) {
            let scope = mesos_name(file.package());
            for message in &file.message_type {
                tables.add_message(message, &scope);
            }
            for value in &file.enum_type {
                tables.add_enum(value, &scope);
            }
        }
        tables
    }

    fn of_mesos() -> Self {
        let lines = |table: &str| table.lines().skip(1).map(str::to_owned).collect();
        Self { fields: lines(FIELDS), values: lines(VALUES) }
    }

    fn add_message(&mut self, message: &DescriptorProto, scope: &str) {
        let name = format!("{scope}.{}", message.name());
        if message.field.is_empty() {
            self.fields.push(format!("{name}\t\t\t\t\t\t\t"));
        }
        self.fields.extend(message.field.iter().map(|field| field_row(field, message, &name)));

        for value in &message.enum_type {
            self.add_enum(value, &name);
        }
        for nested in &message.nested_type {
            self.add_message(nested, &name);
        }
    }

    fn add_enum(&mut self, descriptor: &EnumDescriptorProto, scope: &str) {
        for value in &descriptor.value {
            self.values.push(format!(
                "{scope}.{}\t{}\t{}",
                descriptor.name(),
                value.number(),
                value.name()
            ));
        }
    }
}

/// Converts a Mezzo type or package name to its Mesos name.
fn mesos_name(name: &str) -> String {
    let name = name.trim_start_matches('.');
    name.strip_prefix("mezzo.v1").map_or(name.to_owned(), |rest| format!("mesos.v1{rest}"))
}

fn field_row(field: &FieldDescriptorProto, message: &DescriptorProto, name: &str) -> String {
    let label = match field.label() {
        Label::Optional => "optional",
        Label::Required => "required",
        Label::Repeated => "repeated",
    };
    let kind = match field.r#type() {
        Type::Message => format!("message {}", mesos_name(field.type_name())),
        Type::Enum => format!("enum {}", mesos_name(field.type_name())),
        other => other.as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    };

    let oneof = field.oneof_index.and_then(|index| message.oneof_decl.get(index as usize));
    let options = field.options.as_ref();
    let options: Vec<&str> = [
        options.is_some_and(|o| o.deprecated()).then_some("deprecated"),
        options.is_some_and(|o| o.packed()).then_some("packed"),
    ]
    .into_iter()
    .flatten()
    .collect();

    [
        name,
        &field.number().to_string(),
        field.name(),
        label,
        &kind,
        field.default_value(),
        oneof.map_or("", |oneof| oneof.name()),
        &options.join(","),
    ]
    .join("\t")
}

/// Returns the `lines` that are not in `excluded`.
fn without<'a>(lines: &'a [String], excluded: &[String]) -> Vec<&'a str> {
    let excluded: BTreeSet<&String> = excluded.iter().collect();
    lines.iter().filter(|line| !excluded.contains(line)).map(String::as_str).collect()
}

#[test]
fn has_all_mesos_fields_and_enum_values() {
    let mesos = Tables::of_mesos();
    let mezzo = Tables::of_mezzo();
    assert!(
        mesos.fields.len() > 1200 && mesos.values.len() > 400,
        "the tables of Mesos' fields and enum values are incomplete"
    );

    let missing: Vec<&str> = without(&mesos.fields, &mezzo.fields)
        .into_iter()
        .chain(without(&mesos.values, &mezzo.values))
        .collect();
    assert!(
        missing.is_empty(),
        "these entries of Mesos' schema are missing or different in Mezzo:\n{}",
        missing.join("\n")
    );
}

#[test]
fn additions_are_listed_and_use_reserved_numbers() {
    let mesos = Tables::of_mesos();
    let mezzo = Tables::of_mezzo();
    let mut added = without(&mezzo.fields, &mesos.fields);
    added.extend(without(&mezzo.values, &mesos.values));

    let names = |lines: &[String]| -> BTreeSet<String> {
        lines.iter().filter_map(|line| line.split('\t').next()).map(str::to_owned).collect()
    };
    let mesos_types = &names(&mesos.fields) | &names(&mesos.values);
    // Messages that exist only in Mezzo cannot collide with Mesos' numbers.
    added.retain(|line| line.split('\t').next().is_some_and(|owner| mesos_types.contains(owner)));

    for line in &added {
        let number = line.split('\t').nth(1).and_then(|number| number.parse::<i32>().ok());
        assert!(
            number.is_some_and(|n| n >= FIRST_EXTENSION_NUMBER),
            "an addition uses a number in Mesos' range: {line}"
        );
    }

    let listed: BTreeSet<&str> = ADDITIONS.lines().skip(1).collect();
    let found: BTreeSet<&str> = added.into_iter().collect();
    let unlisted: Vec<&&str> = found.difference(&listed).collect();
    let stale: Vec<&&str> = listed.difference(&found).collect();
    assert!(
        unlisted.is_empty() && stale.is_empty(),
        "missing from additions.tsv: {unlisted:#?}; listed there but not in the schema: {stale:#?}"
    );
}

/// JSON fields are written in declaration order, so that order must match Mesos.
#[test]
fn fields_are_declared_in_the_order_of_mesos() {
    let by_message = |lines: &[String]| {
        let mut orders: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for line in lines {
            let mut columns = line.split('\t');
            let message = columns.next().unwrap_or("");
            let number = columns.next().unwrap_or("");
            if number.parse::<i32>().is_ok_and(|number| number < FIRST_EXTENSION_NUMBER) {
                orders.entry(message.to_owned()).or_default().push(number.to_owned());
            }
        }
        orders
    };

    let mesos = Tables::of_mesos();
    let mezzo = Tables::of_mezzo();
    let mezzo_orders = by_message(&mezzo.fields);
    let different: Vec<_> = by_message(&mesos.fields)
        .into_iter()
        .filter(|(message, order)| mezzo_orders.get(message) != Some(order))
        .map(|(message, order)| {
            format!("{message}: {order:?}, ours: {:?}", mezzo_orders.get(&message))
        })
        .collect();
    assert!(different.is_empty(), "{}", different.join("\n"));
}
