//! Parts of the executor API that HTTP and gRPC share: authentication, the event stream and its
//! encoding.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::Stream;
use http::{HeaderValue, StatusCode};
use mezzo_access::ExecutorClaims;
use mezzo_agent_core::{ExecutorEvent, TaskForExecutor};
use mezzo_proto::v1::executor::{Call, Event, event};
use mezzo_proto::{json, merge_duplicate_fields, v1};
use mezzo_types::ContainerId;
use prost::Message;

use super::Context;
use super::encoding::{Encoding, HttpError};
use crate::event_loop::executors::Subscription;

/// Interval between HEARTBEAT events (Mesos: `DEFAULT_EXECUTOR_HEARTBEAT_INTERVAL`).
const HEARTBEAT: Duration = Duration::from_secs(30 * 60);

// Numbers of the protobuf fields that lead from `executor::Event` to its `TaskInfo` messages.
const EVENT_TYPE: u32 = 1;
const EVENT_LAUNCH: u32 = 4;
const EVENT_LAUNCH_GROUP: u32 = 8;
const LAUNCH_TASK: u32 = 1;
const LAUNCH_GROUP_TASK_GROUP: u32 = 1;
const TASK_GROUP_TASKS: u32 = 1;

/// Verifies the token in `authorization`. Returns its claims, or `None` if executor authentication
/// is off. Call this before reading a call, so that a peer without a token cannot use the memory
/// budget or the threads that parse calls.
pub(super) fn authenticate(
    context: &Context,
    authorization: Option<&HeaderValue>,
) -> Result<Option<ExecutorClaims>, HttpError> {
    let Some(tokens) = &context.tokens else { return Ok(None) };
    let Some(claims) = authorization.and_then(|header| tokens.verify(header)) else {
        let message = "missing or invalid executor token; send MESOS_EXECUTOR_AUTHENTICATION_TOKEN as `Authorization: Bearer`";
        return Err(HttpError { code: StatusCode::UNAUTHORIZED, message: message.to_owned() });
    };
    Ok(Some(claims))
}

/// Checks that `claims`, the result of [`authenticate`], belong to the executor named in the call.
/// Returns the token's container, or `None` if executor authentication is off.
pub(super) fn check_claims(
    claims: Option<&ExecutorClaims>,
    call: &Call,
) -> Result<Option<ContainerId>, HttpError> {
    let Some(ExecutorClaims { fid, eid, cid }) = claims else { return Ok(None) };
    if (fid, eid) == (&call.framework_id.value, &call.executor_id.value) {
        return Ok(Some(cid.as_str().into()));
    }
    let message = format!("the token belongs to executor '{eid}' of framework '{fid}'");
    Err(HttpError { code: StatusCode::FORBIDDEN, message })
}

/// Returns the events of a subscription, with heartbeats between them. The stream ends when the
/// agent closes the subscription.
pub(super) fn events(subscription: Subscription) -> impl Stream<Item = ExecutorEvent> + Send {
    let first = tokio::time::Instant::now() + HEARTBEAT;
    let ticks = tokio::time::interval_at(first, HEARTBEAT);
    futures::stream::unfold((subscription, ticks), |(mut subscription, mut ticks)| async move {
        let event = tokio::select! {
            // Cancel-safe: an event is either returned or stays in the queue.
            event = subscription.next() => event?,
            // Cancel-safe: a cancelled wait consumes no tick.
            _ = ticks.tick() => ExecutorEvent::Other(Event {
                r#type: Some(event::Type::Heartbeat as i32),
                ..Event::default()
            }),
        };
        Some((event, (subscription, ticks)))
    })
}

/// Encodes an event for the wire.
pub(super) fn encode(event: &ExecutorEvent, encoding: Encoding) -> Bytes {
    match encoding {
        Encoding::Json => json::to_vec(&to_proto(event)).into(),
        Encoding::Protobuf => encode_protobuf(event),
    }
}

fn to_proto(event: &ExecutorEvent) -> Event {
    match event {
        ExecutorEvent::Launch(task) => Event {
            r#type: Some(event::Type::Launch as i32),
            launch: Some(event::Launch { task: (*task.info).clone() }),
            ..Event::default()
        },
        ExecutorEvent::LaunchGroup(tasks) => {
            let tasks = tasks.iter().map(|task| (*task.info).clone()).collect();
            Event {
                r#type: Some(event::Type::LaunchGroup as i32),
                launch_group: Some(event::LaunchGroup { task_group: v1::TaskGroupInfo { tasks } }),
                ..Event::default()
            }
        }
        ExecutorEvent::Other(event) => event.clone(),
    }
}

/// Encodes an event as protobuf. Each `TaskInfo` is copied from the bytes that the framework sent,
/// which preserves unknown fields.
fn encode_protobuf(event: &ExecutorEvent) -> Bytes {
    match event {
        ExecutorEvent::Launch(task) => {
            let launch = task_field(LAUNCH_TASK, task);
            with_event_type(event::Type::Launch, &field(EVENT_LAUNCH, &launch))
        }
        ExecutorEvent::LaunchGroup(tasks) => {
            let group: Vec<u8> =
                tasks.iter().flat_map(|task| task_field(TASK_GROUP_TASKS, task)).collect();
            let launch = field(LAUNCH_GROUP_TASK_GROUP, &group);
            with_event_type(event::Type::LaunchGroup, &field(EVENT_LAUNCH_GROUP, &launch))
        }
        ExecutorEvent::Other(event) => event.encode_to_vec().into(),
    }
}

/// Encodes a task as the field `number`. The framework may have repeated a singular field, which
/// some executors reject.
fn task_field(number: u32, task: &TaskForExecutor) -> Bytes {
    field(number, &merge_duplicate_fields::<v1::TaskInfo>(&task.raw))
}

fn with_event_type(kind: event::Type, body: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(2 + body.len());
    prost::encoding::encode_varint(u64::from(EVENT_TYPE << 3), &mut bytes);
    prost::encoding::encode_varint(kind as u64, &mut bytes);
    bytes.put_slice(body);
    bytes.freeze()
}

/// Encodes `body` as the length-delimited protobuf field with this `number`.
fn field(number: u32, body: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(10 + body.len());
    prost::encoding::encode_varint(u64::from(number << 3 | 2), &mut bytes);
    prost::encoding::encode_varint(body.len() as u64, &mut bytes);
    bytes.put_slice(body);
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mezzo_access::ExecutorTokens;

    use super::*;
    use crate::view::View;

    fn task(id: &str) -> TaskForExecutor {
        let info = v1::TaskInfo {
            name: id.to_owned(),
            task_id: v1::TaskId { value: id.to_owned() },
            agent_id: v1::AgentId { value: "S0".to_owned() },
            ..v1::TaskInfo::default()
        };
        // Encode every field twice, as a framework may.
        let mut raw = info.encode_to_vec().repeat(2);
        // Append a field that this release does not know (number 900, a varint), to test that
        // unknown fields are preserved.
        raw.extend([0xa0, 0x38, 0x07]);
        TaskForExecutor { raw: raw.into(), info: Arc::new(info) }
    }

    #[tokio::test]
    async fn token_is_valid_only_for_its_executor() {
        let tokens = ExecutorTokens::new(b"secret");
        let claims = ExecutorClaims { fid: "f".into(), eid: "e".into(), cid: "c".into() };
        let authorization =
            HeaderValue::from_str(&format!("Bearer {}", tokens.issue(&claims))).unwrap();
        let context = Context { tokens: Some(tokens), ..Context::idle(View::default()) };

        let call = |framework: &str, executor: &str| Call {
            framework_id: v1::FrameworkId { value: framework.to_owned() },
            executor_id: v1::ExecutorId { value: executor.to_owned() },
            ..Call::default()
        };
        let error_code = |authorization: Option<&HeaderValue>, call: &Call| {
            let admitted = authenticate(&context, authorization)
                .and_then(|claims| check_claims(claims.as_ref(), call));
            admitted.err().map(|error| error.code.as_u16())
        };

        assert_eq!(error_code(Some(&authorization), &call("f", "e")), None);
        assert_eq!(error_code(Some(&authorization), &call("f", "other")), Some(403));
        assert_eq!(error_code(Some(&authorization), &call("other", "e")), Some(403));
        assert_eq!(error_code(None, &call("f", "e")), Some(401));
    }

    #[test]
    fn encodings_agree_and_protobuf_keeps_unknown_fields() {
        for event in [
            ExecutorEvent::Launch(task("a")),
            ExecutorEvent::LaunchGroup(vec![task("a"), task("b")]),
            ExecutorEvent::Other(Event {
                r#type: Some(event::Type::Shutdown as i32),
                ..Event::default()
            }),
        ] {
            let protobuf = encode(&event, Encoding::Protobuf);
            let json = encode(&event, Encoding::Json);
            let decoded_event = Event::decode(protobuf.clone()).expect("protobuf");
            assert_eq!(decoded_event, json::from_slice::<Event>(&json).expect("JSON"));

            let unknown = protobuf.windows(3).filter(|part| *part == [0xa0, 0x38, 0x07]).count();
            let tasks = decoded_event.launch.iter().count()
                + decoded_event
                    .launch_group
                    .iter()
                    .map(|group| group.task_group.tasks.len())
                    .sum::<usize>();
            assert_eq!(unknown, tasks);
            assert_eq!(protobuf.len(), decoded_event.encoded_len() + 3 * unknown);
        }
    }
}
