//! Translates the messages of executor drivers to v1 calls.

use bytes::Bytes;
use mezzo_http_server::Budget;
use mezzo_proto::DecodeError;
use mezzo_proto::v1::executor::Call;
use mezzo_proto::v1::executor::call::Type;
use mezzo_proto::v1::task_status::Source;

use crate::wire::{Reader, Writer};
use crate::{DecodedCall, Error};

pub(super) const REREGISTER: &str = "mesos.internal.ReregisterExecutorMessage";

// Field numbers of `executor::Call`.
const SUBSCRIBE: u32 = 4;
const UPDATE: u32 = 5;
const MESSAGE: u32 = 6;
// Field numbers of `TaskStatus`.
const STATUS_SOURCE: u32 = 9;
const STATUS_UUID: u32 = 11;

/// Parses the message with the full protobuf name `name`, and charges its memory to `budget`.
///
/// # Errors
/// The message is unknown or malformed, or the budget is exhausted.
pub fn parse(name: &str, body: &Bytes, budget: &Budget) -> Result<DecodedCall<Call>, Error> {
    let translate = match name {
        "mesos.internal.RegisterExecutorMessage" => register,
        REREGISTER => reregister,
        "mesos.internal.StatusUpdateMessage" => update,
        "mesos.internal.ExecutorToFrameworkMessage" => message,
        _ => return Err(Error::UnknownMessage(name.to_owned())),
    };
    DecodedCall::decode(&translate(Reader::new(body)?)?.finish(), budget)
}

fn register(fields: Reader<'_>) -> Result<Writer, DecodeError> {
    let call = call(
        Type::Subscribe,
        fields.required(1, "framework_id")?,
        fields.required(2, "executor_id")?,
    );
    Ok(call.bytes(SUBSCRIBE, Writer::default()))
}

fn reregister(fields: Reader<'_>) -> Result<Writer, DecodeError> {
    let call = call(
        Type::Subscribe,
        fields.required(2, "framework_id")?,
        fields.required(1, "executor_id")?,
    );

    let tasks = fields.all(3);
    let updates = fields.all(4);
    let mut unacknowledged = Writer::default().all(1, tasks);
    for update in updates {
        unacknowledged = unacknowledged.bytes(2, status_update(Reader::new(update)?)?);
    }
    Ok(call.bytes(SUBSCRIBE, unacknowledged))
}

fn update(fields: Reader<'_>) -> Result<Writer, DecodeError> {
    let update = Reader::new(fields.required(1, "update")?)?;
    let call =
        call(Type::Update, update.required(1, "framework_id")?, update.required(2, "executor_id")?);
    Ok(call.bytes(UPDATE, status_update(update)?))
}

fn message(fields: Reader<'_>) -> Result<Writer, DecodeError> {
    let call = call(
        Type::Message,
        fields.required(2, "framework_id")?,
        fields.required(3, "executor_id")?,
    );
    Ok(call.bytes(MESSAGE, Writer::default().bytes(2, fields.required(4, "data")?)))
}

fn call(kind: Type, framework: &[u8], executor: &[u8]) -> Writer {
    Writer::default().bytes(1, executor).bytes(2, framework).int32(3, kind as i32)
}

/// Translates a `StatusUpdate` to a `call::Update`. In v0, the agent sets the status's source and
/// uuid.
fn status_update(update: Reader<'_>) -> Result<Writer, DecodeError> {
    let status = update.required(4, "status")?;
    // An appended field replaces the earlier value, provided that the status does not end inside a
    // field.
    Reader::new(status)?;
    let status = Writer(status.to_vec())
        .int32(STATUS_SOURCE, Source::Executor as i32)
        .bytes(STATUS_UUID, update.required(6, "uuid")?);
    Ok(Writer::default().bytes(1, status))
}
