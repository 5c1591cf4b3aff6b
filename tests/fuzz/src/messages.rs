use std::fmt::Debug;

use bytes::Bytes;
use mezzo_proto::json::{self as mapping, JsonMessage};
use mezzo_proto::v1::{agent, executor, master, resource_provider, scheduler};
use mezzo_proto::{MAX_DECODED_BYTES, Required, decode_checked, decoded_size, raw};

/// Checks that a call parsed from JSON round-trips through both JSON and protobuf.
pub(super) fn json(data: &[u8]) {
    check_json::<scheduler::Call>(data);
    check_json::<master::Call>(data);
    check_json::<agent::Call>(data);
    check_json::<executor::Call>(data);
    check_json::<resource_provider::Call>(data);
}

/// Checks the same round trips as `json` for events and responses.
pub(super) fn json_answers(data: &[u8]) {
    check_json::<scheduler::Event>(data);
    check_json::<executor::Event>(data);
    check_json::<master::Event>(data);
    check_json::<master::Response>(data);
    check_json::<agent::Response>(data);
    check_json::<agent::ProcessIo>(data);
}

fn check_json<M: JsonMessage + Required + PartialEq + Debug>(data: &[u8]) {
    if let Ok(message) = mapping::from_slice::<M>(data) {
        check_json_round_trip(&message);
        let bytes = message.encode_to_vec();
        let decoded: M =
            decode_checked(&bytes).expect("a message parsed from JSON should decode from protobuf");
        assert_eq!(decoded.encode_to_vec(), bytes);
    }
}

/// Checks that a call decoded from protobuf round-trips through both protobuf and JSON.
pub(super) fn protobuf(data: &[u8]) {
    if let Some(call) = check_bytes::<scheduler::Call>(data) {
        let mut tasks = Vec::new();
        let committed = call
            .commit
            .iter()
            .flat_map(|commit| &commit.agents)
            .flat_map(|agent| &agent.operations);
        for operation in call.accept.iter().flat_map(|accept| &accept.operations).chain(committed) {
            tasks.extend(operation.launch.iter().flat_map(|launch| &launch.task_infos));
            tasks.extend(operation.launch_group.iter().flat_map(|group| &group.task_group.tasks));
        }

        let raw = raw::task_infos(&Bytes::copy_from_slice(data))
            .expect("the tasks of a valid call should be extractable");
        // Compare only if `raw::task_infos` found as many tasks as the full decoding did. The
        // counts can differ: decoding merges repeated occurrences of a singular field, while
        // `raw::task_infos` sees each occurrence.
        if raw.len() == tasks.len() {
            for (raw, task) in raw.iter().zip(tasks) {
                let raw = <mezzo_proto::v1::TaskInfo as prost::Message>::decode(raw.clone());
                let raw = raw.expect("the extracted task should decode");
                assert_eq!(
                    prost::Message::encode_to_vec(&raw),
                    prost::Message::encode_to_vec(task)
                );
            }
        }
    }

    check_bytes::<master::Call>(data);
    check_bytes::<agent::Call>(data);
    check_bytes::<executor::Call>(data);
    check_bytes::<resource_provider::Call>(data);
    let _ = raw::connect_request(&Bytes::copy_from_slice(data));
}

/// Checks the same round trips as `protobuf` for events and responses.
pub(super) fn protobuf_answers(data: &[u8]) {
    check_bytes::<scheduler::Event>(data);
    check_bytes::<executor::Event>(data);
    check_bytes::<master::Event>(data);
    check_bytes::<master::Response>(data);
    check_bytes::<agent::Response>(data);
    check_bytes::<agent::ProcessIo>(data);
}

fn check_bytes<M: JsonMessage + Required + PartialEq + Debug>(data: &[u8]) -> Option<M> {
    let message: M = decode_checked(data).ok()?;
    assert!(
        decoded_size::<M>(data).expect("a decodable message should have a decoded size")
            <= MAX_DECODED_BYTES
    );

    let bytes = message.encode_to_vec();
    let decoded = M::decode(bytes.as_slice()).expect("the re-encoded message should decode");
    assert_eq!(
        decoded.encode_to_vec(),
        bytes,
        "decoding and encoding the message again changes its bytes"
    );

    let text = mapping::to_vec(&message);
    assert!(
        !text.contains(&b'\n'),
        "the JSON contains a newline, which some clients treat as the end of a record"
    );
    // Skip the JSON round trip if the message contains NaN, which Mesos' JSON mapping cannot
    // represent.
    if !String::from_utf8_lossy(&text).contains("NaN") {
        check_json_round_trip(&message);
    }
    Some(message)
}

/// Checks that encoding as JSON, decoding and encoding again yields the same text. The messages
/// themselves are not compared, because the encoding fills in default values.
fn check_json_round_trip<M: JsonMessage + PartialEq + Debug>(message: &M) {
    let text = mapping::to_vec(message);
    let decoded: M = match mapping::from_slice(&text) {
        Ok(decoded) => decoded,
        Err(error) => panic!("cannot read {}: {error}", String::from_utf8_lossy(&text)),
    };
    assert_eq!(String::from_utf8(mapping::to_vec(&decoded)), String::from_utf8(text));
}
