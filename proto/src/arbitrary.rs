//! Generates valid encodings of arbitrary messages from the descriptors, for tests.

use std::collections::BTreeMap;

use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};

pub struct Descriptors {
    messages: BTreeMap<String, DescriptorProto>,
    enums: BTreeMap<String, EnumDescriptorProto>,
}

/// Highest field number of Mesos' own fields. Fields with higher numbers are Mezzo extensions.
const MESOS_FIELDS_MAX: i32 = 10_000;

/// Options for generating a message.
#[derive(Clone, Copy)]
pub struct Options {
    /// Sets every field that has an explicit default. JSON writes such defaults for unset fields,
    /// so only a message with all of them set survives a JSON round trip unchanged.
    pub set_defaulted: bool,
    /// If true, the generator also sets the fields that Mezzo added to Mesos' messages. JSON output
    /// omits those fields.
    pub extension_fields: bool,
    /// If `Some(n)`, the generator omits the nth required field that it reaches (counted from 0),
    /// which makes the message invalid.
    pub drop_required: Option<usize>,
}

/// A sequence of bytes from which the generator takes its random choices, one byte each. After the
/// last byte, every choice is 0, the smallest. proptest can therefore shrink a message by
/// shortening the sequence.
pub struct Tape<'a>(&'a [u8]);

impl<'a> Tape<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    fn next(&mut self) -> u8 {
        match self.0.split_first() {
            Some((first, rest)) => {
                self.0 = rest;
                *first
            }
            None => 0,
        }
    }

    fn next_u64(&mut self) -> u64 {
        // Choose the number of bytes first, so that small numbers are as likely as huge numbers.
        let bytes = usize::from(self.next() % 9);
        let mut number = 0_u64;
        for _ in 0..bytes {
            number = number << 8 | u64::from(self.next());
        }
        number
    }
}

impl Descriptors {
    pub fn new() -> Self {
        let set = FileDescriptorSet::decode(crate::FILE_DESCRIPTOR_SET)
            .expect("the generated descriptors should decode");
        let mut descriptors = Self { messages: BTreeMap::new(), enums: BTreeMap::new() };
        for file in set.file {
            let scope = format!(".{}", file.package());
            for message in &file.message_type {
                descriptors.add(message, &scope);
            }
            for value in file.enum_type {
                descriptors.enums.insert(format!("{scope}.{}", value.name()), value);
            }
        }
        descriptors
    }

    fn add(&mut self, message: &DescriptorProto, scope: &str) {
        let name = format!("{scope}.{}", message.name());
        for nested in &message.nested_type {
            self.add(nested, &name);
        }
        for value in &message.enum_type {
            self.enums.insert(format!("{name}.{}", value.name()), value.clone());
        }
        self.messages.insert(name, message.clone());
    }

    /// Searches `json`, a message of type `name`, at all depths for a field that Mezzo added to
    /// Mesos' messages. Returns the first such field.
    pub fn extension_field_in(&self, name: &str, json: &serde_json::Value) -> Option<String> {
        if let Some(items) = json.as_array() {
            return items.iter().find_map(|item| self.extension_field_in(name, item));
        }

        self.messages.get(name)?.field.iter().find_map(|field| {
            let value = json.get(field.name())?;
            // Mesos clients never receive the payloads of Mezzo's own calls and events.
            let is_payload =
                matches!(name.strip_prefix(".mezzo.v1.scheduler."), Some("Call" | "Event"));
            if field.number() > MESOS_FIELDS_MAX && !is_payload {
                return Some(format!("{name}.{}", field.name()));
            }
            self.extension_field_in(field.type_name(), value)
        })
    }

    /// Generates an encoded message of type `name`, such as `.mezzo.v1.TaskInfo`. If
    /// `options.drop_required` caused a required field to be omitted, also returns the path of that
    /// field.
    pub fn generate(&self, name: &str, options: Options, tape: &[u8]) -> (Vec<u8>, Option<String>) {
        let mut generator =
            Generator { descriptors: self, options, tape: Tape::new(tape), dropped: None };
        let mut out = Vec::new();
        generator.message(name, "", 0, &mut out);
        (out, generator.dropped)
    }
}

struct Generator<'a> {
    descriptors: &'a Descriptors,
    options: Options,
    tape: Tape<'a>,
    dropped: Option<String>,
}

impl Generator<'_> {
    fn message(&mut self, name: &str, path: &str, depth: usize, out: &mut Vec<u8>) {
        let descriptors = self.descriptors;
        let message = &descriptors.messages[name];
        let mut oneofs_set = Vec::new();
        let extension_fields = self.options.extension_fields;
        let is_included = |number| extension_fields || number <= MESOS_FIELDS_MAX;

        for field in message.field.iter().filter(|field| is_included(field.number())) {
            let path = match path {
                "" => field.name().to_owned(),
                _ => format!("{path}.{}", field.name()),
            };
            if let Some(index) = field.oneof_index {
                if oneofs_set.contains(&index) || self.tape.next().is_multiple_of(2) {
                    continue;
                }
                oneofs_set.push(index);
                self.value(field, &path, depth, out);
                continue;
            }

            match field.label() {
                Label::Required => {
                    match &mut self.options.drop_required {
                        Some(0) => {
                            self.options.drop_required = None;
                            self.dropped = Some(path);
                            continue;
                        }
                        Some(count) => *count -= 1,
                        None => {}
                    }
                    self.value(field, &path, depth, out);
                }
                Label::Optional => {
                    let is_forced = self.options.set_defaulted && field.default_value.is_some();
                    if is_forced || (self.may_set(field, depth) && self.tape.next() % 4 == 1) {
                        self.value(field, &path, depth, out);
                    }
                }
                Label::Repeated => {
                    if !self.may_set(field, depth) || self.tape.next() % 4 != 1 {
                        continue;
                    }
                    let count = usize::from(self.tape.next() % 3);
                    let is_map =
                        descriptors.messages.get(field.type_name()).is_some_and(is_map_entry);
                    for i in 0..count {
                        if is_map {
                            self.entry(field, &path, i, depth, out);
                        } else {
                            self.value(field, &format!("{path}[{i}]"), depth, out);
                        }
                    }
                }
            }
        }
    }

    /// Returns whether the generator may set this optional field. Fields of a message type are left
    /// unset from nesting depth 8 on, so that recursive messages stay finite.
    fn may_set(&self, field: &FieldDescriptorProto, depth: usize) -> bool {
        depth < 8 || field.r#type() != Type::Message
    }

    fn entry(
        &mut self,
        field: &FieldDescriptorProto,
        path: &str,
        index: usize,
        depth: usize,
        out: &mut Vec<u8>,
    ) {
        let key = format!("{}{index}", self.text());
        let value = &self.descriptors.messages[field.type_name()].field[1];
        let mut entry = Vec::new();
        prost::encoding::string::encode(1, &key, &mut entry);
        self.value(value, &format!("{path}[{key:?}]"), depth, &mut entry);
        length_delimited(field.number(), &entry, out);
    }

    fn value(&mut self, field: &FieldDescriptorProto, path: &str, depth: usize, out: &mut Vec<u8>) {
        let number = field.number();
        let mut varint = |value: u64| {
            encode_key(number as u32, WireType::Varint, out);
            encode_varint(value, out);
        };

        match field.r#type() {
            Type::Message => {
                let mut inner = Vec::new();
                self.message(field.type_name(), path, depth + 1, &mut inner);
                length_delimited(number, &inner, out);
            }
            Type::Enum => {
                let values = &self.descriptors.enums[field.type_name()].value;
                let value = values[usize::from(self.tape.next()) % values.len()].number();
                let is_included = self.options.extension_fields || value <= MESOS_FIELDS_MAX;
                varint(if is_included { value } else { values[0].number() } as u64);
            }
            Type::Bool => varint(u64::from(self.tape.next() % 2)),
            Type::Int32 => varint(self.tape.next_u64() as i32 as u64),
            Type::Uint32 => varint(u64::from(self.tape.next_u64() as u32)),
            Type::Int64 | Type::Uint64 => varint(self.tape.next_u64()),
            Type::Double => {
                let value = match self.tape.next() {
                    0..=99 => self.tape.next_u64() as f64 / 1000.0,
                    100..=109 => f64::INFINITY,
                    110..=119 => f64::NEG_INFINITY,
                    _ => match f64::from_bits(self.tape.next_u64()) {
                        value if value.is_nan() => -0.0,
                        value => value,
                    },
                };
                encode_key(number as u32, WireType::SixtyFourBit, out);
                out.extend_from_slice(&value.to_le_bytes());
            }
            Type::String => {
                let text = self.text();
                length_delimited(number, text.as_bytes(), out);
            }
            Type::Bytes => {
                let length = usize::from(self.tape.next() % 20);
                let bytes: Vec<u8> = (0..length).map(|_| self.tape.next()).collect();
                length_delimited(number, &bytes, out);
            }
            other => panic!("no field of the API has the type {other:?}"),
        }
    }

    fn text(&mut self) -> String {
        const CHARS: [char; 16] = [
            'a', 'B', '0', '.', '-', '/', '"', '\\', '\n', '\r', '\t', '\0', 'ß', '語', '\u{2028}',
            '😀',
        ];
        let length = usize::from(self.tape.next() % 6);
        (0..length).map(|_| CHARS[usize::from(self.tape.next()) % CHARS.len()]).collect()
    }
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|options| options.map_entry())
}

fn length_delimited(number: i32, payload: &[u8], out: &mut Vec<u8>) {
    encode_key(number as u32, WireType::LengthDelimited, out);
    encode_varint(payload.len() as u64, out);
    out.extend_from_slice(payload);
}
