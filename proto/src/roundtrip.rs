//! Round-trip tests of the v1 messages in both encodings.

use proptest::prelude::*;
use prost::Message;

use crate::arbitrary::{Descriptors, Options};
use crate::json::{self, JsonMessage};
use crate::raw::task_infos;
use crate::v1::{agent, executor, maintenance, master, resource_provider, scheduler};
use crate::{DecodeError, Required, decode_checked};

const FULL: Options = Options { set_defaulted: true, extension_fields: false, drop_required: None };
const SPARSE: Options =
    Options { set_defaulted: false, extension_fields: true, drop_required: None };

fn check<T: Required + JsonMessage + PartialEq + std::fmt::Debug>(
    descriptors: &Descriptors,
    name: &str,
    tape: &[u8],
) {
    // `FULL` sets every field that has a default value. Encoding then has no defaults to fill in,
    // so a round trip must return an equal message.
    let (bytes, _) = descriptors.generate(name, FULL, tape);
    let message: T = decode_checked(&bytes).expect("valid bytes");
    let round_tripped: T =
        decode_checked(&message.encode_to_vec()).expect("the encoded message should decode");
    assert_eq!(message, round_tripped, "{name}");

    let text = json::to_vec(&message);
    assert!(!text.contains(&b'\n'), "a newline in {name}");
    let round_tripped: T = json::from_slice(&text).expect("the encoded JSON should parse");
    assert_eq!(message, round_tripped, "{name}: {}", String::from_utf8_lossy(&text));
    assert_eq!(message.encode_to_vec(), round_tripped.encode_to_vec());

    // JSON output fills in the defaults of unset fields, so the first round trip may change the
    // message. A second round trip must produce the same JSON.
    let (bytes, _) = descriptors.generate(name, SPARSE, tape);
    let message: T = decode_checked(&bytes).expect("valid bytes");
    let text = json::to_vec(&message);
    let round_tripped: T = json::from_slice(&text).expect("the encoded JSON should parse");
    assert_eq!(text, json::to_vec(&round_tripped), "{name}");

    // The JSON must contain none of the fields that Mezzo adds to Mesos' messages, because strict
    // Mesos clients reject unknown fields.
    let tree = serde_json::from_slice(&text).expect("the encoded JSON should parse");
    assert_eq!(descriptors.extension_field_in(name, &tree), None, "{tree}");
}

/// Omits one required field and checks that the error names it.
fn check_missing<T: Required + JsonMessage>(
    descriptors: &Descriptors,
    name: &str,
    field_index: usize,
    tape: &[u8],
) {
    let options = Options { drop_required: Some(field_index), ..SPARSE };
    let (bytes, dropped) = descriptors.generate(name, options, tape);
    match (decode_checked::<T>(&bytes), dropped) {
        (Ok(_), None) => {}
        (Err(DecodeError::Missing { fields }), Some(path)) => assert_eq!(fields, [path]),
        (result, dropped) => panic!("{name}: left out {dropped:?}, got {:?}", result.err()),
    }
}

macro_rules! for_each_api {
    ($call:ident($($argument:expr),*)) => {{
        $call::<scheduler::Call>(&DESCRIPTORS, ".mezzo.v1.scheduler.Call", $($argument),*);
        $call::<scheduler::Event>(&DESCRIPTORS, ".mezzo.v1.scheduler.Event", $($argument),*);
        $call::<scheduler::ApiResult>(&DESCRIPTORS, ".mezzo.v1.scheduler.APIResult", $($argument),*);
        $call::<executor::Call>(&DESCRIPTORS, ".mezzo.v1.executor.Call", $($argument),*);
        $call::<executor::Event>(&DESCRIPTORS, ".mezzo.v1.executor.Event", $($argument),*);
        $call::<master::Call>(&DESCRIPTORS, ".mezzo.v1.master.Call", $($argument),*);
        $call::<master::Response>(&DESCRIPTORS, ".mezzo.v1.master.Response", $($argument),*);
        $call::<master::Event>(&DESCRIPTORS, ".mezzo.v1.master.Event", $($argument),*);
        $call::<agent::Call>(&DESCRIPTORS, ".mezzo.v1.agent.Call", $($argument),*);
        $call::<agent::Response>(&DESCRIPTORS, ".mezzo.v1.agent.Response", $($argument),*);
        $call::<agent::ProcessIo>(&DESCRIPTORS, ".mezzo.v1.agent.ProcessIO", $($argument),*);
        $call::<maintenance::Schedule>(&DESCRIPTORS, ".mezzo.v1.maintenance.Schedule", $($argument),*);
        $call::<resource_provider::Call>(&DESCRIPTORS, ".mezzo.v1.resource_provider.Call", $($argument),*);
        $call::<resource_provider::Event>(&DESCRIPTORS, ".mezzo.v1.resource_provider.Event", $($argument),*);
        $call::<crate::v1::Resource>(&DESCRIPTORS, ".mezzo.v1.Resource", $($argument),*);
        $call::<crate::v1::TaskInfo>(&DESCRIPTORS, ".mezzo.v1.TaskInfo", $($argument),*);
        $call::<crate::v1::ResourceUsage>(&DESCRIPTORS, ".mezzo.v1.ResourceUsage", $($argument),*);
    }};
}

static DESCRIPTORS: std::sync::LazyLock<Descriptors> = std::sync::LazyLock::new(Descriptors::new);

#[test]
fn own_fields_are_recognized_by_their_message() {
    let find = |json| DESCRIPTORS.extension_field_in(".mezzo.v1.Task", &json);
    let added = serde_json::json!({ "statuses": [{ "container_status": { "image": {} } }] });
    assert_eq!(find(added).as_deref(), Some(".mezzo.v1.ContainerStatus.image"));
    assert_eq!(find(serde_json::json!({ "container": { "mesos": { "image": {} } } })), None);
}

fn tape() -> impl Strategy<Value = Vec<u8>> {
    // These random bytes drive the choices of the message generator. The byte 1 makes it set an
    // optional field, so produce that byte often.
    proptest::collection::vec(prop_oneof![2 => Just(1u8), 3 => any::<u8>()], 0..600)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn messages_round_trip_in_both_encodings(tape in tape()) {
        for_each_api!(check(&tape));
    }

    #[test]
    fn a_missing_required_field_is_named(which in 0usize..12, tape in tape()) {
        for_each_api!(check_missing(which, &tape));
    }

    #[test]
    fn raw_tasks_match_decoded_tasks_in_order(tape in tape()) {
        let (accept, _) = DESCRIPTORS.generate(".mezzo.v1.scheduler.Call.Accept", SPARSE, &tape);
        let accept = scheduler::call::Accept::decode(accept.as_slice()).unwrap();
        let call = scheduler::Call { accept: Some(accept), ..Default::default() };
        let bytes = bytes::Bytes::from(call.encode_to_vec());

        let mut decoded = Vec::new();
        for operation in &call.accept.as_ref().unwrap().operations {
            decoded.extend(operation.launch.iter().flat_map(|l| &l.task_infos));
            decoded.extend(operation.launch_group.iter().flat_map(|g| &g.task_group.tasks));
        }

        let raw = task_infos(&bytes).unwrap();
        prop_assert_eq!(raw.len(), decoded.len());
        for (raw, decoded) in raw.iter().zip(decoded) {
            prop_assert_eq!(&crate::v1::TaskInfo::decode(raw.clone()).unwrap(), decoded);
        }
    }

    #[test]
    fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = decode_checked::<scheduler::Call>(&bytes);
        let _ = json::from_slice::<scheduler::Call>(&bytes);
        let _ = task_infos(&bytes.clone().into());
        let mut decoder = crate::recordio::Decoder::new(100);
        decoder.push(&bytes);
        while let Ok(Some(_)) = decoder.next_record() {}
    }

    /// Mutated valid messages reach deeper into the parsers than random bytes do.
    #[test]
    fn mutated_messages_do_not_panic(
        tape in tape(),
        damage in proptest::collection::vec(
            (any::<prop::sample::Index>(), any::<u8>(), 0u8..3),
            1..6,
        ),
    ) {
        let (valid, _) = DESCRIPTORS.generate(".mezzo.v1.scheduler.Call", SPARSE, &tape);
        let text = json::to_vec(&scheduler::Call::decode(valid.as_slice()).unwrap());
        for mut bytes in [valid, text] {
            for (index, value, mutation) in &damage {
                if bytes.is_empty() {
                    break;
                }
                let index = index.index(bytes.len());
                match mutation {
                    0 => bytes[index] = *value,
                    1 => bytes.truncate(index),
                    _ => bytes.insert(index, bytes[index]),
                }
            }

            let _ = decode_checked::<scheduler::Call>(&bytes);
            let _ = json::from_slice::<scheduler::Call>(&bytes);
            let _ = task_infos(&bytes.into());
        }
    }
}
