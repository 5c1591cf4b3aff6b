use bytes::{Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::{ConnectRequest, connect_request, task_infos};
use crate::v1::TaskInfo;

fn field(number: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut out);
    encode_varint(payload.len() as u64, &mut out);
    out.extend_from_slice(payload);
    out
}

fn task(name: &str, unknown: &[u8]) -> Vec<u8> {
    [field(1, name.as_bytes()), field(5000, unknown)].concat()
}

#[test]
fn extracts_task_bytes_without_copying() {
    let a = task("a", b"new");
    let b = task("b", b"");
    let c = task("c", b"!");
    let d = task("d", b"?");

    let launch = field(2, &[field(1, &a), field(1, &b)].concat());
    // In this operation, the `launch_group` field is encoded before the `launch` field.
    // `task_infos` must still return the task of `launch` first.
    let group = field(7, &field(2, &field(1, &d)));
    let both = [group, field(2, &field(1, &c))].concat();
    let accept = field(4, &[field(2, &launch), field(2, &both)].concat());
    let call = Bytes::from([field(1, &field(1, b"F")), vec![0x10, 3], accept].concat());

    let found = task_infos(&call).unwrap();
    assert_eq!(found, [a, b, c, d]);
    let call_range = call.as_ptr_range();
    assert!(found.iter().all(|part| call_range.contains(&part.as_ptr())));

    // Decoding and re-encoding the task with prost loses the unknown field, but the extracted bytes
    // still contain it.
    let reencoded = TaskInfo::decode(found[0].clone()).unwrap().encode_to_vec();
    assert!(found[0].windows(3).any(|part| part == b"new"));
    assert!(!reencoded.windows(3).any(|part| part == b"new"));
}

#[test]
fn call_without_launch_has_no_tasks() {
    assert!(task_infos(&Bytes::new()).unwrap().is_empty());
    let decline = Bytes::from([vec![0x10, 4], field(5, &field(1, &field(1, b"O")))].concat());
    assert!(task_infos(&decline).unwrap().is_empty());
}

#[test]
fn skips_groups_and_fixed_size_fields() {
    let mut call = BytesMut::new();
    encode_key(90, WireType::StartGroup, &mut call);
    encode_key(90, WireType::EndGroup, &mut call);
    encode_key(91, WireType::SixtyFourBit, &mut call);
    call.extend_from_slice(&[0; 8]);
    call.extend_from_slice(&field(4, &field(2, &field(2, &field(1, &task("a", b""))))));
    assert_eq!(task_infos(&call.freeze()).unwrap().len(), 1);
}

#[test]
fn extracts_call_bytes_from_request() {
    let call = field(99, b"new");
    let request = Bytes::from([vec![0x08, 7, 0x18, 1], field(2, &call)].concat());
    let ConnectRequest { seq, call: found, errors_only } = connect_request(&request).unwrap();
    assert_eq!((seq, &*found, errors_only), (7, &*call, true));
    assert!(request.as_ptr_range().contains(&found.as_ptr()), "copied");
    let parts = Bytes::from([field(2, &call), field(2, b"\x10\x01")].concat());
    assert_eq!(connect_request(&parts).unwrap().call, [&*call, b"\x10\x01"].concat());
    assert_eq!(connect_request(&Bytes::new()).unwrap(), ConnectRequest::default());
    assert!(connect_request(&Bytes::from_static(b"\x12\x05a")).is_err());
}

/// Regression test: the `call` field may occur many times in a request, and its occurrences are
/// concatenated. Appending an occurrence used to copy all earlier ones, which would take hours for
/// this request.
#[test]
fn joins_many_parts_of_call_in_linear_time() {
    let first = vec![7; 32 << 20];
    let request = Bytes::from([field(2, &first), field(2, b"x").repeat(500_000)].concat());
    assert_eq!(connect_request(&request).unwrap().call.len(), first.len() + 500_000);
}
