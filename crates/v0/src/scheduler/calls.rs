//! Translates the messages of scheduler drivers to v1 calls.

use bytes::Bytes;
use mezzo_http_server::Budget;
use mezzo_proto::raw;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::scheduler::call::{self, Type};
use mezzo_proto::v1::{Filters, OfferId};

use crate::wire::{Reader, Writer};
use crate::{DecodedCall, Error, Upid};

// Field numbers of `scheduler::Call`, in v0 and v1.
const FRAMEWORK_ID: u32 = 1;
const TYPE: u32 = 2;
const SUBSCRIBE: u32 = 3;
const MESSAGE: u32 = 10;

/// A message from a scheduler driver.
#[derive(Debug)]
pub enum Message {
    /// SUBSCRIBE. A new driver sets `force` to take over an existing framework.
    Subscribe { call: DecodedCall<Call>, force: bool },
    /// Any other call, with the original bytes of its tasks.
    Call { call: DecodedCall<Call>, task_infos: Vec<Bytes> },
    /// The driver was aborted, and will ignore all offers.
    Deactivate,
    /// Begins the authentication of the named scheduler. The sender is a helper process of its
    /// driver.
    Authenticate(Upid),
    /// Asks for the CRAM-MD5 challenge.
    AuthenticationStart,
    /// Answers the challenge.
    AuthenticationStep(Bytes),
}

/// Parses the message with the full protobuf name `name`, and charges its memory to `budget`.
///
/// # Errors
/// The message is unknown or malformed, or the budget is exhausted.
pub fn parse(name: &str, body: &Bytes, budget: &Budget) -> Result<Message, Error> {
    let fields = Reader::new(body);
    Ok(match name {
        "mesos.scheduler.Call" => match fields? {
            fields if fields.varint(TYPE) == Some(Type::Subscribe as u64) => {
                subscribe(fields, budget)?
            }
            _ => other_call(body, budget)?,
        },
        "mesos.internal.FrameworkToExecutorMessage" => other_call(&message(fields?)?, budget)?,
        "mesos.internal.DeactivateFrameworkMessage" => {
            fields?.required(1, "framework_id")?;
            Message::Deactivate
        }
        "mesos.internal.AuthenticateMessage" => {
            Message::Authenticate(String::from_utf8_lossy(fields?.required(1, "pid")?).parse()?)
        }
        "mesos.internal.AuthenticationStartMessage" => {
            fields?.required(1, "mechanism")?;
            Message::AuthenticationStart
        }
        "mesos.internal.AuthenticationStepMessage" => {
            Message::AuthenticationStep(body.slice_ref(fields?.required(1, "data")?))
        }
        _ => return Err(Error::UnknownMessage(name.to_owned())),
    })
}

/// Translates the only call whose field numbers differ: v0 has `force` before the other optional
/// fields.
fn subscribe(fields: Reader<'_>, budget: &Budget) -> Result<Message, Error> {
    let old = Reader::new(fields.required(SUBSCRIBE, "subscribe")?)?;
    let info = old.all(1);
    let force = old.varint(2);
    let suppressed_roles = old.all(3);
    let constraints = old.all(4);

    let call = Writer::default()
        .all(FRAMEWORK_ID, fields.all(FRAMEWORK_ID))
        .int32(TYPE, Type::Subscribe as i32)
        .bytes(
            SUBSCRIBE,
            Writer::default().all(1, info).all(2, suppressed_roles).all(3, constraints),
        );
    let force = force.is_some_and(|force| force != 0);
    Ok(Message::Subscribe { call: DecodedCall::decode(&call.finish(), budget)?, force })
}

fn other_call(encoded: &Bytes, budget: &Budget) -> Result<Message, Error> {
    let call = DecodedCall::decode(encoded, budget)?;
    // Copy the tasks, so that a stored task does not keep the whole request in memory.
    let task_infos =
        raw::task_infos(encoded)?.iter().map(|task| Bytes::copy_from_slice(task)).collect();
    Ok(Message::Call { call, task_infos })
}

fn message(fields: Reader<'_>) -> Result<Bytes, Error> {
    let message = Writer::default()
        .bytes(1, fields.required(1, "slave_id")?)
        .bytes(2, fields.required(3, "executor_id")?)
        .bytes(3, fields.required(4, "data")?);
    let call = Writer::default().bytes(FRAMEWORK_ID, fields.required(2, "framework_id")?);
    Ok(call.int32(TYPE, Type::Message as i32).bytes(MESSAGE, message).finish())
}

pub(super) fn call_of_type(kind: Type) -> Call {
    Call { r#type: Some(kind as i32), ..Call::default() }
}

pub(super) fn decline(offer_ids: Vec<OfferId>, filters: Option<Filters>) -> Call {
    Call { decline: Some(call::Decline { offer_ids, filters }), ..call_of_type(Type::Decline) }
}

/// Returns the calls to make if `accept` is refused. A driver ignores responses, so it would
/// otherwise keep the offers and wait for its tasks forever. The reconciliation reports the tasks
/// as lost.
pub(super) fn fallback(accept: &call::Accept) -> Vec<Call> {
    let tasks = accept.operations.iter().flat_map(|operation| {
        let grouped = operation.launch_group.iter().flat_map(|launch| &launch.task_group.tasks);
        operation.launch.iter().flat_map(|launch| &launch.task_infos).chain(grouped)
    });
    let tasks = Vec::from_iter(tasks.map(|task| call::reconcile::Task {
        task_id: task.task_id.clone(),
        agent_id: Some(task.agent_id.clone()),
    }));

    let mut calls = vec![decline(accept.offer_ids.clone(), accept.filters)];
    if !tasks.is_empty() {
        calls.push(Call {
            reconcile: Some(call::Reconcile { tasks }),
            ..call_of_type(Type::Reconcile)
        });
    }
    calls
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_call(body: &'static [u8]) -> Result<Message, Error> {
        parse("mesos.scheduler.Call", &Bytes::from_static(body), &Budget::new(0))
    }

    #[test]
    fn renumbers_fields_of_subscribe() {
        let body = b"\x10\x01\x1a\x0f\x0a\x06\x0a\x01u\x12\x01n\x10\x01\x1a\x01r\x22\x00";
        let Ok(Message::Subscribe { call, force: true }) = parse_call(body) else {
            panic!("expected a forced SUBSCRIBE")
        };
        let subscribe = call.call.subscribe.unwrap();
        assert_eq!(subscribe.framework_info.name, "n");
        assert_eq!(subscribe.suppressed_roles, ["r"]);
        assert!(subscribe.offer_constraints.is_some());
    }

    #[test]
    fn rejects_subscribe_without_framework_info() {
        let error = parse_call(b"\x10\x01\x1a\x02\x10\x01").unwrap_err();
        assert_eq!(error.to_string(), "Missing required fields: subscribe.framework_info");
    }
}
