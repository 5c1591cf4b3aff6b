//! Generates plausible messages from the protobuf descriptors and a dictionary of known ids and
//! values.
//!
//! New calls in the `.proto` files are covered automatically. Calls and operations have a `type`
//! field and one data field per type. The generator usually sets the data field that matches the
//! type, such as `accept` for `ACCEPT`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};

/// The fuzzer's input, read as one decision per byte. After the end, every decision is 0.
pub(super) struct Tape<'a>(&'a [u8]);

impl<'a> Tape<'a> {
    pub(super) fn new(data: &'a [u8]) -> Self {
        Self(data)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    /// Returns a number in `0..end`, or 0 if `end` is 0.
    pub(super) fn below(&mut self, end: usize) -> usize {
        usize::from(self.byte()) % end.max(1)
    }

    /// Returns true with a probability of `threshold` / 256. Always returns false once the fuzzer's
    /// input is used up.
    fn chance(&mut self, threshold: u16) -> bool {
        let byte = u16::from(self.byte());
        byte != 0 && byte <= threshold
    }

    fn number(&mut self) -> u64 {
        let bytes = self.below(9);
        let mut number = 0;
        for _ in 0..bytes {
            number = number << 8 | u64::from(self.byte());
        }
        number
    }
}

/// A dictionary of known values, which the generator prefers to random values.
#[derive(Default)]
pub(super) struct Dictionary {
    /// Known values for message-typed fields, protobuf-encoded, by the full name of the message
    /// type.
    pub(super) messages: BTreeMap<&'static str, Vec<Vec<u8>>>,
    /// String and bytes values, by field name.
    pub(super) texts: BTreeMap<&'static str, Vec<Vec<u8>>>,
}

/// Limit on the nesting of generated messages. From this depth on, optional fields of a message
/// type are left unset.
const DEPTH_MAX: usize = 7;
/// Probability, out of 256, of using a known value if the dictionary has any.
const KNOWN_VALUE_PROBABILITY: u16 = 224;

struct Descriptors {
    messages: BTreeMap<String, DescriptorProto>,
    enums: BTreeMap<String, EnumDescriptorProto>,
}

static DESCRIPTORS: LazyLock<Descriptors> = LazyLock::new(|| {
    let set = FileDescriptorSet::decode(mezzo_proto::FILE_DESCRIPTOR_SET);
    let mut descriptors = Descriptors { messages: BTreeMap::new(), enums: BTreeMap::new() };
    for file in set.expect("the descriptors should decode").file {
        let scope = format!(".{}", file.package());
        for message in &file.message_type {
            descriptors.add(message, &scope);
        }
        for value in file.enum_type {
            descriptors.enums.insert(format!("{scope}.{}", value.name()), value);
        }
    }
    descriptors
});

impl Descriptors {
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
}

/// Generates an encoded message of the type `name`, such as `.mezzo.v1.scheduler.Call`.
pub(super) fn message(name: &str, dictionary: &Dictionary, tape: &mut Tape<'_>) -> Vec<u8> {
    let optional_probability = [0, 24, 128][tape.below(3)];
    let mut out = Vec::new();
    Generator { dictionary, optional_probability }.message(name, 0, tape, &mut out);
    out
}

struct Generator<'a> {
    dictionary: &'a Dictionary,
    /// Probability, out of 256, that an optional field is set.
    optional_probability: u16,
}

impl Generator<'_> {
    fn message(&self, name: &str, depth: usize, tape: &mut Tape<'_>, out: &mut Vec<u8>) {
        let message = &DESCRIPTORS.messages[name];
        let kind = self.pick_type(message, tape);
        let mut oneofs = Vec::new();
        for field in &message.field {
            if let Some(index) = field.oneof_index {
                // Set at most one field of each oneof.
                if oneofs.contains(&index) || !tape.chance(64) {
                    continue;
                }
                oneofs.push(index);
            }

            let is_data_field = kind.as_ref().map(|(_, name)| name == field.name());
            match (&kind, field.name()) {
                (Some((number, _)), "type") => {
                    encode_key(field.number() as u32, WireType::Varint, out);
                    encode_varint(*number as u64, out);
                    continue;
                }
                _ if self.is_omitted(name, field, depth, is_data_field, tape) => continue,
                _ => {}
            }

            let count = match field.label() {
                Label::Repeated => 1 + tape.below(2),
                _ => 1,
            };
            for _ in 0..count {
                self.field(field, depth, tape, out);
            }
        }
    }

    /// Picks a value for the message's `type` field, if it has that field. Returns the enum number
    /// and the name of the field that holds the data for this type, such as `accept` for `ACCEPT`.
    fn pick_type(&self, message: &DescriptorProto, tape: &mut Tape<'_>) -> Option<(i32, String)> {
        let field = message.field.iter().find(|field| field.name() == "type")?;
        let values = &DESCRIPTORS.enums.get(field.type_name())?.value;
        let value = &values[tape.below(values.len())];
        Some((value.number(), value.name().to_lowercase()))
    }

    fn is_omitted(
        &self,
        message_name: &str,
        field: &FieldDescriptorProto,
        depth: usize,
        is_data_field: Option<bool>,
        tape: &mut Tape<'_>,
    ) -> bool {
        if field.label() == Label::Required {
            return false;
        }

        let probability = match (message_name, field.name(), is_data_field) {
            (_, _, Some(true)) => Some(KNOWN_VALUE_PROBABILITY),
            (
                _,
                "framework_id" | "agent_id" | "offer_ids" | "operations" | "task_infos" | "uuid",
                _,
            ) => Some(KNOWN_VALUE_PROBABILITY),
            (".mezzo.v1.TaskInfo", "command", _) => Some(192),
            (".mezzo.v1.TaskInfo", "executor", _) => Some(64),
            (_, "resources" | "value" | "tasks", _) => Some(192),
            // This field belongs to another `type` than the chosen one, such as `kill` in an ACCEPT
            // call. Set it only rarely.
            (_, _, Some(false)) if field.r#type() == Type::Message && depth == 0 => Some(4),
            _ => None,
        };

        let too_deep = depth >= DEPTH_MAX && field.r#type() == Type::Message;
        too_deep
            || field.oneof_index.is_none()
                && !tape.chance(probability.unwrap_or(self.optional_probability))
    }

    fn field(
        &self,
        field: &FieldDescriptorProto,
        depth: usize,
        tape: &mut Tape<'_>,
        out: &mut Vec<u8>,
    ) {
        let number = field.number();
        let mut varint = |value: u64| {
            encode_key(number as u32, WireType::Varint, out);
            encode_varint(value, out);
        };

        match field.r#type() {
            Type::Message => {
                let inner = match self.dictionary.messages.get(field.type_name()) {
                    Some(values) if !values.is_empty() && tape.chance(KNOWN_VALUE_PROBABILITY) => {
                        values[tape.below(values.len())].clone()
                    }
                    _ => {
                        let mut inner = Vec::new();
                        self.message(field.type_name(), depth + 1, tape, &mut inner);
                        inner
                    }
                };
                length_delimited(number, &inner, out);
            }
            Type::Enum => {
                let values = &DESCRIPTORS.enums[field.type_name()].value;
                varint(values[tape.below(values.len())].number() as u64);
            }
            Type::Bool => varint(u64::from(tape.byte() % 2)),
            Type::Int32 => varint(tape.number() as i32 as u64),
            Type::Uint32 => varint(u64::from(tape.number() as u32)),
            Type::Int64 | Type::Uint64 => varint(tape.number()),
            Type::Double => {
                let value = match tape.byte() {
                    0..=200 => f64::from(tape.byte()) / 8.0,
                    201..=210 => f64::INFINITY,
                    211..=220 => -1.0,
                    _ => f64::from_bits(tape.number()),
                };
                encode_key(number as u32, WireType::SixtyFourBit, out);
                out.extend_from_slice(&value.to_le_bytes());
            }
            _ => length_delimited(number, &self.text(field, tape), out),
        }
    }

    fn text(&self, field: &FieldDescriptorProto, tape: &mut Tape<'_>) -> Vec<u8> {
        if let Some(values) = self.dictionary.texts.get(field.name())
            && !values.is_empty()
            && tape.chance(KNOWN_VALUE_PROBABILITY)
        {
            return values[tape.below(values.len())].clone();
        }
        const TEXTS: [&str; 16] = [
            "", "a", "web", "web/x", "*", "..", ".", "/", "a b", "\n", "\0", "ß", "😀", "root",
            "nobody", "0",
        ];
        TEXTS[tape.below(TEXTS.len())].as_bytes().to_vec()
    }
}

fn length_delimited(number: i32, payload: &[u8], out: &mut Vec<u8>) {
    encode_key(number as u32, WireType::LengthDelimited, out);
    encode_varint(payload.len() as u64, out);
    out.extend_from_slice(payload);
}
