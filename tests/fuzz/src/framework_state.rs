//! Calls on the state of frameworks, and DNS queries.

use mezzo_master_state::{Effect, State};
use mezzo_proto::storage::v1::Counters;
use mezzo_proto::v1::state::Call;
use mezzo_proto::{decode_checked, json};
use mezzo_types::Now;
use prost::Message;

use crate::{join, pieces};

/// A refused call must write nothing, and a follower must end up with as much data as the leader.
pub(crate) fn calls(data: &[u8]) {
    let mut leader = State::default();
    let mut follower = State::default();
    let mut now = Now::default();
    leader.lead(now, &Counters::default());

    for (seconds, piece) in pieces(data) {
        let Ok(call) = decode_checked(piece) else { continue };
        now = now.advanced(std::time::Duration::from_secs(seconds.into()));
        let result = leader.call(now, None, call);
        while let Some(effect) = leader.poll_effect() {
            assert!(result.as_ref().is_ok_and(|done| !done.fenced && done.conflict.is_none()));
            if let Effect::Persist(put) = effect {
                for record in &put.records {
                    follower.apply(record);
                }
            }
        }
    }

    assert_eq!(leader.bytes(), follower.bytes());
}

pub(crate) fn call_seeds() -> Vec<Vec<u8>> {
    let calls = [
        r#"{"acquire":{"holder":"h","ttl_ms":9000}}"#,
        r#"{"epoch":1,"write":{"sequence":1,"changes":[{"key":"a","value":"aGk=","expected_version":0}]}}"#,
        r#"{"list":{"prefix":"a","after":"0"}}"#,
        r#"{"epoch":1,"release":{}}"#,
        r#"{"write":{"changes":[{"key":"a"}]}}"#,
    ];
    let parse = |call: &str| json::from_slice::<Call>(call.as_bytes()).expect("a valid call");
    vec![join(&calls.map(|call| (1, parse(call).encode_to_vec())))]
}

pub(crate) fn dns_query(data: &[u8]) {
    mezzo_agent_dns::Query::parse(data);
}

pub(crate) fn dns_seeds() -> Vec<Vec<u8>> {
    let header = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0";
    let names = ["\x05_http\x04_web\x04_tcp\x01f\x05slave", "\x0bip-10-0-0-1"];
    names.map(|name| [header, name.as_bytes(), b"\x05mesos\0\0\x21\0\x01"].concat()).to_vec()
}
