use bytes::Bytes;
use prost::Message;

use super::{DecodeError, decode_checked};
use crate::v1::scheduler::{Call, Event};
use crate::v1::{ContainerId, TaskInfo, TaskState, TaskStatus, scheduler};

#[track_caller]
fn assert_missing<T: super::Required>(bytes: &[u8], fields: &[&str]) {
    let expected =
        DecodeError::Missing { fields: fields.iter().map(|f| (*f).to_owned()).collect() };
    assert_eq!(decode_checked::<T>(bytes).err(), Some(expected));
}

fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text
        .bytes()
        .filter(|b| !b.is_ascii_whitespace())
        .map(|b| (b as char).to_digit(16).expect("a hex digit") as u8)
        .collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

fn field(number: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(number, &payload.to_vec(), &mut out);
    out
}

/// Tests with messages that Google's protobuf library encoded from Mesos' own `.proto` files.
mod vectors {
    use super::*;

    #[test]
    fn subscribe() {
        // type = 1; subscribe { framework_info { user, name } }
        let bytes = unhex("1001 1a08 0a06 0a0175 12016e");
        let call: Call = decode_checked(&bytes).unwrap();
        assert_eq!(call.r#type(), scheduler::call::Type::Subscribe);
        let info = &call.subscribe.as_ref().unwrap().framework_info;
        assert_eq!((info.user.as_str(), info.name.as_str()), ("u", "n"));
        assert_eq!(info.role(), "*");
        assert_eq!(call.encode_to_vec(), bytes);
    }

    #[test]
    fn accept() {
        let bytes = unhex(
            "0a03 0a0146 1003 2256
               0a04 0a024f31
               1243 0801
                 123f 0a3d
                   0a0174 1204 0a025431 1a03 0a0141
                   2213 0a0463707573 1000 1a09 09000000000000e03f
                   3a06 1a0474727565
                   7a10 0a036d656d 1209 090000000000005040
               1a09 09000000000000f03f",
        );

        let call: Call = decode_checked(&bytes).unwrap();
        let accept = call.accept.as_ref().unwrap();
        assert_eq!(accept.offer_ids[0].value, "O1");
        assert_eq!(accept.filters.as_ref().unwrap().refuse_seconds, Some(1.0));
        let task = &accept.operations[0].launch.as_ref().unwrap().task_infos[0];
        assert_eq!(task.task_id.value, "T1");
        assert_eq!(task.resources[0].scalar.as_ref().unwrap().value, 0.5);
        assert_eq!(task.command.as_ref().unwrap().value(), "true");
        assert_eq!(task.limits["mem"].value, 64.0);
        assert_eq!(call.encode_to_vec(), bytes);
    }

    #[test]
    fn update() {
        let bytes = unhex(
            "0804 2a31 0a2f
               0a04 0a025431 1003 22016d 2a03 0a0141 31000000000000f83f 4802 5008
               5a10 000102030405060708090a0b0c0d0eff",
        );
        let event: Event = decode_checked(&bytes).unwrap();
        let status = &event.update.as_ref().unwrap().status;
        assert_eq!(status.state(), TaskState::TaskFailed);
        assert_eq!(status.uuid().len(), 16);
        assert_eq!(status.timestamp(), 1.5);
        assert_eq!(event.encode_to_vec(), bytes);
    }

    #[test]
    fn offers() {
        let bytes = unhex(
            "0802 1a36 0a34
               0a04 0a024f31 1203 0a0146 1a03 0a0141 220168
               2a1a 0a05706f727473 1001 220a 0a08 0898f201 1080fa01 5a03 0a0172
               5203 0a0172",
        );

        let event: Event = decode_checked(&bytes).unwrap();
        let offer = &event.offers.as_ref().unwrap().offers[0];
        let range = &offer.resources[0].ranges.as_ref().unwrap().range[0];
        assert_eq!((range.begin, range.end), (31000, 32000));
        assert_eq!(offer.allocation_info.as_ref().unwrap().role(), "r");
        assert_eq!(event.encode_to_vec(), bytes);
    }
}

#[test]
fn empty_message_lacks_all_required_fields() {
    assert_missing::<TaskStatus>(b"", &["task_id", "state"]);
    assert_missing::<TaskInfo>(b"", &["name", "task_id", "agent_id"]);
    assert!(decode_checked::<Call>(b"").is_ok());
}

#[test]
fn a_required_enum_without_a_known_name_is_missing() {
    // task_id { value: "t" }, state = 99
    assert_missing::<TaskStatus>(&unhex("0a03 0a0174 1063"), &["state"]);
    // state = 99, then state = 1
    assert!(decode_checked::<TaskStatus>(&unhex("0a03 0a0174 1063 1001")).is_ok());
}

#[test]
fn paths_include_indexes_and_map_keys() {
    // accept { offer_ids {} offer_ids { value } offer_ids {} }
    assert_missing::<Call>(
        &unhex("2209 0a00 0a03 0a0161 0a00"),
        &["accept.offer_ids[0].value", "accept.offer_ids[2].value"],
    );
    // name, task_id, agent_id, limits { key: "mem", value {} }
    assert_missing::<TaskInfo>(
        &unhex("0a0174 1203 0a0174 1a03 0a0161 7a07 0a036d656d 1200"),
        &["limits[\"mem\"].value"],
    );
}

#[test]
fn an_entry_of_a_map_may_leave_out_a_default_value() {
    let mut task = TaskInfo::default();
    task.limits.insert("mem".to_owned(), crate::v1::value::Scalar { value: 0.0 });
    assert_eq!(decode_checked::<TaskInfo>(&task.encode_to_vec()), Ok(task));
}

#[test]
fn merges_split_message_before_checking() {
    // The field `kill` occurs twice: first empty, then with `task_id { value: "t" }`. Protobuf
    // merges both occurrences, so the required `task_id` is present.
    assert!(decode_checked::<Call>(&unhex("3200 3205 0a03 0a0174")).is_ok());
    assert_missing::<Call>(&unhex("3200 3200"), &["kill.task_id"]);
}

#[test]
fn nesting_is_bounded() {
    let nested = |levels: usize| {
        let mut id = ContainerId { value: "c".to_owned(), parent: None };
        for _ in 1..levels {
            id = ContainerId { value: "c".to_owned(), parent: Some(Box::new(id)) };
        }
        id
    };

    let deepest = nested(crate::MAX_DEPTH).encode_to_vec();
    assert!(decode_checked::<ContainerId>(&deepest).is_ok());

    let deeper = nested(crate::MAX_DEPTH + 1).encode_to_vec();
    let limit = crate::MAX_DEPTH;
    assert_eq!(decode_checked::<ContainerId>(&deeper), Err(DecodeError::TooDeep { limit }));
    let much_deeper = nested(2000).encode_to_vec();
    assert_eq!(decode_checked::<ContainerId>(&much_deeper), Err(DecodeError::TooDeep { limit }));
}

#[test]
fn last_value_of_required_enum_wins() {
    // Two encodings of a `Resource` named "p": `known` has type SCALAR, and `unknown` has the
    // undefined type 99.
    let known = "0a0170 1000";
    let unknown = "0a0170 1063";
    assert!(decode_checked::<crate::v1::Resource>(&unhex(&format!("{unknown} {known}"))).is_ok());
    assert_missing::<crate::v1::Resource>(&unhex(&format!("{known} {unknown}")), &["type"]);
}

#[test]
fn rejects_message_above_memory_limit() {
    // An empty operation is only two bytes on the wire, but takes a whole struct in memory.
    let operation_bytes = size_of::<crate::v1::offer::Operation>();
    let call = |operations: usize| {
        let mut call = vec![0x22];
        prost::encoding::encode_varint(2 * operations as u64, &mut call);
        call.extend(std::iter::repeat_n([0x12, 0], operations).flatten());
        call
    };

    let bytes = call(1000);
    let size = super::decoded_size::<Call>(&bytes).unwrap();
    assert_eq!(size, size_of::<Call>() + bytes.len() + 1000 * operation_bytes);
    assert_eq!(decode_checked::<Call>(&bytes).unwrap().accept.unwrap().operations.len(), 1000);

    let limit = super::MAX_DECODED_BYTES;
    let bomb = call(limit / operation_bytes);
    assert_eq!(decode_checked::<Call>(&bomb), Err(DecodeError::TooLarge { limit }));
}

#[test]
fn the_list_of_missing_fields_is_bounded() {
    // A thousand empty offer ids.
    let mut accept = Vec::new();
    for _ in 0..1000 {
        accept.extend_from_slice(&[0x0a, 0]);
    }
    let mut call = unhex("22d00f");
    call.extend_from_slice(&accept);

    let Err(DecodeError::Missing { fields }) = decode_checked::<Call>(&call) else {
        panic!("accepted");
    };
    assert_eq!(fields.len(), super::MAX_MISSING);
}

#[test]
fn truncated_bytes_are_malformed() {
    let error = decode_checked::<Call>(&unhex("1001 1a08 0a")).unwrap_err();
    assert!(error.to_string().starts_with("invalid protobuf: "), "{error}");
    let bytes: Bytes = unhex("2205 0a").into();
    assert!(crate::raw::task_infos(&bytes).is_err());
}

#[test]
fn truncates_map_keys_in_paths() {
    let key = "k".repeat(100_000);
    // role_constraints { key, value { groups { attribute_constraints {} } } }
    let entry = [field(1, key.as_bytes()), field(2, &field(1, &field(1, b"")))].concat();
    let error = decode_checked::<scheduler::OfferConstraints>(&field(1, &entry)).unwrap_err();
    assert!(matches!(error, DecodeError::Missing { .. }));
    assert!(error.to_string().len() < 1000);
}

#[test]
fn measures_every_part_of_map_value() {
    let groups = field(2, &field(1, b"").repeat(1000));
    let size = |entry: &[u8]| {
        super::decoded_size::<scheduler::OfferConstraints>(&field(1, entry)).unwrap()
    };
    assert!(size(&[groups.clone(), field(2, b"")].concat()) >= size(&groups));
}

#[test]
fn counts_copies_of_split_messages() {
    // At each nesting level, the field `parent` (2) occurs twice. Merging the two occurrences
    // copies their contents, so the 8 MiB innermost value is copied 40 times. These copies must
    // count towards the memory limit.
    let mut id = field(1, &vec![b'c'; 8 << 20]);
    for _ in 0..40 {
        id = [field(1, b"c"), field(2, &id), field(2, b"")].concat();
    }
    let limit = super::MAX_DECODED_BYTES;
    assert_eq!(super::decoded_size::<ContainerId>(&id), Err(DecodeError::TooLarge { limit }));
}

/// Regression test: for a message above `MAX_DECODED_BYTES`, `memory_of` used to return the much
/// smaller encoded length, so memory limits did not reject the message.
#[test]
fn memory_of_message_above_limit_exceeds_limit() {
    let count = super::MAX_DECODED_BYTES / size_of::<crate::v1::TaskInfo>() + 1;
    let group = crate::v1::TaskGroupInfo { tasks: vec![Default::default(); count] };
    assert!(super::memory_of(&group) > super::MAX_DECODED_BYTES);
}

#[test]
fn merges_only_singular_fields_at_every_depth() {
    let text = |value: &str| field(1, value.as_bytes());
    let twice = [text("old"), text("new")].concat();
    let unknown = field(900, b"?").repeat(2);
    let resource = 4;
    let executor = 5;
    let limits = 15;

    let sent = [
        twice.clone(),
        field(executor, &field(1, &text("old"))),
        field(resource, &twice).repeat(2),
        field(executor, &[field(1, &text("new")), unknown.clone()].concat()),
        field(limits, &twice),
    ]
    .concat();
    let merged = [
        text("new"),
        field(resource, &text("new")).repeat(2),
        field(executor, &[field(1, &text("new")), unknown].concat()),
        field(limits, &text("new")),
    ]
    .concat();

    assert_eq!(TaskInfo::decode(&*sent).unwrap(), TaskInfo::decode(&*merged).unwrap());
    assert_eq!(super::merge_duplicate_fields::<TaskInfo>(&sent), merged);
    assert_eq!(super::merge_duplicate_fields::<TaskInfo>(&sent[..3]), sent[..3]);
}
