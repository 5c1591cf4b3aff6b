//! Checks that the records stored by earlier releases keep their meaning.
//!
//! `records/` has one file of test cases for each `.proto` file of `mezzo.storage.v1`. A case has
//! three lines: the message's name, the message in protobuf text format, and its encoding in hex.
//! Never change or remove a case, because existing disks contain such bytes.
//!
//! The test fails if no case covers a new message, field, command or enum value. `MEZZO_RECORD=1`
//! adds the missing cases and leaves existing cases unchanged.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write as _;
use std::path::PathBuf;

use mezzo_proto::storage::v1::*;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor,
    ReflectMessage, Value,
};

use super::vectors::{to_hex, unhex};

const PACKAGE: &str = "mezzo.storage.v1";

macro_rules! records {
    ($($name:ident)*) => {
        /// Decodes and re-encodes a record as the daemons do. Returns `None` if the message is not
        /// listed here.
        fn rewrite(name: &str, bytes: &[u8]) -> Option<Vec<u8>> {
            match name {
                $(stringify!($name) => {
                    Some($name::decode(bytes).expect("the record should decode").encode_to_vec())
                })*
                _ => None,
            }
        }
    };
}

records! {
    AgentIdentity LastLaunch TaskRecord UpdateRecord ContainerRecord ResourcesRecord OperationRecord
    ExecutorRecord DrainRecord CommandBatch Command PutAgent RemoveAgent PutFramework
    RemoveFramework PlaceTasks ForgetTasks PutCounters AgentRecord FrameworkRecord TaskKey Placement
    Counters PutOperations ForgetOperations OperationPlacement PutWeights PutQuotas PutMaintenance
    PutMasters RemoveMaster MasterRecord PutFormat DescriptionRecord LimitationRecord
    CompletedTaskRecord PutState StateRecord EntryRecord LeaseRecord ZoneRecord NameRecord EndResize
    PropertyNames LogStreamRecord SecretRecord DataKeyRecord SecretVersionRecord VersionFloorRecord
    SubnetRecord StableAddressRecord TaskAddressRecord
}

struct Case {
    message: MessageDescriptor,
    text: String,
    bytes: Vec<u8>,
}

/// Returns the case file of a message, such as `records/registry.txt` for `registry.proto`.
fn file_of(message: &MessageDescriptor) -> PathBuf {
    let file = message.parent_file().name().to_owned();
    let name = PathBuf::from(file).with_extension("txt");
    let name = name.file_name().expect("the path should have a file name");
    [env!("CARGO_MANIFEST_DIR").as_ref(), "../conformance/records".as_ref(), name].iter().collect()
}

fn cases(pool: &DescriptorPool) -> Vec<Case> {
    let files: BTreeSet<PathBuf> = messages(pool).iter().map(file_of).collect();
    let mut cases = Vec::new();
    for text in files.iter().filter_map(|file| std::fs::read_to_string(file).ok()) {
        for block in text.split("\n\n").map(str::trim).filter(|block| !block.is_empty()) {
            let [name, text, hex] = block.lines().collect::<Vec<_>>()[..] else {
                panic!("a test case must have three lines: {block}")
            };
            let message = pool.get_message_by_name(&format!("{PACKAGE}.{name}"));
            let message = message.unwrap_or_else(|| {
                panic!(
                    "the message {name} was stored \
             by an earlier release, but is no longer in the schema"
                )
            });
            cases.push(Case { message, text: text.to_owned(), bytes: unhex(hex) });
        }
    }
    cases
}

fn messages(pool: &DescriptorPool) -> Vec<MessageDescriptor> {
    pool.all_messages().filter(|message| message.package_name() == PACKAGE).collect()
}

/// Returns the fields and enum values of a message that the test cases must cover, as pairs of
/// field name and enum number. A field whose enum is from the storage package has one pair per
/// non-zero value. Any other field has one pair with the number 0.
fn required_coverage(message: &MessageDescriptor) -> BTreeSet<(String, i32)> {
    let parts_of = |field: FieldDescriptor| match field.kind() {
        Kind::Enum(values) if values.package_name() == PACKAGE => {
            let numbers = values.values().map(|value| value.number()).filter(|number| *number != 0);
            numbers.map(|number| (field.name().to_owned(), number)).collect()
        }
        _ => vec![(field.name().to_owned(), 0)],
    };
    message.fields().flat_map(parts_of).collect()
}

fn coverage_of(message: &DynamicMessage) -> BTreeSet<(String, i32)> {
    let required = required_coverage(&message.descriptor());
    let covered = message.fields().map(|(field, value)| {
        let number = value.as_enum_number().unwrap_or_default();
        (field.name().to_owned(), number)
    });
    let covered = covered.map(|(name, number)| {
        if required.contains(&(name.clone(), number)) { (name, number) } else { (name, 0) }
    });
    covered.collect()
}

/// Builds a message for a new test case. It sets only fields and enum values from `missing`, which
/// lists those that no case covers yet.
fn sample(message: &MessageDescriptor, missing: &BTreeSet<(String, i32)>) -> DynamicMessage {
    let mut sample = DynamicMessage::new(message.clone());
    for field in message.fields() {
        let Some((_, number)) = missing.iter().find(|(name, _)| name == field.name()) else {
            continue;
        };
        match number {
            0 => set_unless_oneof_taken(&mut sample, &field, sample_value(&field)),
            number => set_unless_oneof_taken(&mut sample, &field, Value::EnumNumber(*number)),
        }
    }
    sample
}

/// Sets a field, unless another field of the same `oneof` is already set.
fn set_unless_oneof_taken(message: &mut DynamicMessage, field: &FieldDescriptor, value: Value) {
    let is_oneof_taken = field.containing_oneof().is_some_and(|oneof| {
        oneof.fields().any(|other| other != *field && message.has_field(&other))
    });
    if !is_oneof_taken {
        message.set_field(field, value);
    }
}

/// Returns a recognisable value: the field's name for strings, and the field's number for numbers.
fn sample_value(field: &FieldDescriptor) -> Value {
    let number = field.number();
    if field.is_map()
        && let Kind::Message(entry) = field.kind()
    {
        let value = sample_value(&entry.map_entry_value_field());
        return Value::Map(HashMap::from([(MapKey::String("key".to_owned()), value)]));
    }

    let value = match field.kind() {
        Kind::Message(message) => Value::Message(filled_message(&message)),
        Kind::Enum(values) => {
            Value::EnumNumber(values.values().last().map_or(0, |value| value.number()))
        }
        Kind::String => Value::String(field.name().to_owned()),
        Kind::Bytes => Value::Bytes(field.name().to_owned().into()),
        Kind::Bool => Value::Bool(true),
        Kind::Double => Value::F64(f64::from(number) + 0.5),
        Kind::Float => Value::F32(number as f32 + 0.5),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(number as i32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(i64::from(number)),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(number),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(u64::from(number)),
    };
    if field.is_list() { Value::List(vec![value]) } else { value }
}

/// Builds a message filled with sample values. For a message of Mezzo's storage package, sets all
/// fields. For a message of Mesos' API, skips each optional field whose own type contains further
/// messages; the module `vectors` already tests those messages.
fn filled_message(message: &MessageDescriptor) -> DynamicMessage {
    let mut filled = DynamicMessage::new(message.clone());
    for field in message.fields() {
        let is_flat = match field.kind() {
            Kind::Message(inner) => inner.fields().all(|field| field.kind().as_message().is_none()),
            _ => true,
        };
        if is_flat || field.is_required() || message.package_name() == PACKAGE {
            set_unless_oneof_taken(&mut filled, &field, sample_value(&field));
        }
    }
    filled
}

#[test]
fn stored_records_keep_meaning_and_encoding() {
    let pool = DescriptorPool::decode(mezzo_proto::FILE_DESCRIPTOR_SET)
        .expect("the descriptors should decode");
    let mut covered: BTreeMap<String, BTreeSet<(String, i32)>> = BTreeMap::new();
    for Case { message, text, bytes } in cases(&pool) {
        let name = message.name();
        let expected = DynamicMessage::parse_text_format(message.clone(), &text);
        let expected = expected.unwrap_or_else(|error| panic!("{name}: {error}: {text}"));
        let found = DynamicMessage::decode(message.clone(), bytes.as_slice())
            .expect("the record should decode");
        assert_eq!(found, expected, "the stored bytes of {name} now decode to a different message");

        let reencoded = rewrite(name, &bytes);
        let reencoded = reencoded.unwrap_or_else(|| panic!("add {name} to the list of records"));
        assert_eq!(to_hex(&reencoded), to_hex(&bytes), "{name} is now encoded differently: {text}");
        covered.entry(name.to_owned()).or_default().extend(coverage_of(&expected));
    }

    // Generate samples for the parts of the schema that no stored record covers.
    let mut missing = Vec::new();
    for message in messages(&pool) {
        let covered = covered.remove(message.name()).unwrap_or_default();
        let mut uncovered: BTreeSet<_> =
            required_coverage(&message).difference(&covered).cloned().collect();
        while !uncovered.is_empty() {
            let sample = sample(&message, &uncovered);
            let newly_covered = coverage_of(&sample);
            assert!(
                !uncovered.is_disjoint(&newly_covered),
                "{}: cannot generate a test case that covers {uncovered:?}",
                message.name()
            );
            uncovered.retain(|part| !newly_covered.contains(part));
            missing.push(sample);
        }
    }

    if std::env::var_os("MEZZO_RECORD").is_some() {
        for sample in &missing {
            append_case(sample);
        }
        return;
    }

    let missing: Vec<String> =
        missing.iter().map(|m| format!("{} {{ {m} }}", m.descriptor().name())).collect();
    assert!(
        missing.is_empty(),
        "the stored records lack test cases; add these with `MEZZO_RECORD=1 cargo xtask test \
         conformance::records`:\n{}",
        missing.join("\n")
    );
}

fn append_case(sample: &DynamicMessage) {
    let message = sample.descriptor();
    let file = file_of(&message);
    let mut text = std::fs::read_to_string(&file).unwrap_or_default();
    if !text.is_empty() {
        text.push('\n');
    }
    let bytes = to_hex(&sample.encode_to_vec());
    writeln!(text, "{}\n{}\n{bytes}", message.name(), sample.to_text_format())
        .expect("writing to a string should succeed");
    std::fs::write(&file, text).expect("the write should succeed");
}
