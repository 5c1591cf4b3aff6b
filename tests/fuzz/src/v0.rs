//! Messages of v0 drivers. The first byte of an input selects the message name.

use bytes::Bytes;
use mezzo_http_server::{Budget, MEMORY_BYTES};
use mezzo_proto::v1::task_status::Source;
use mezzo_v0::scheduler::Message;
use mezzo_v0::{Upid, executor, scheduler};

/// The four fields of a framework message: three ids and the data.
const FRAMEWORK_MESSAGE: &[u8] = b"\x0a\x03\x0a\x01a\x12\x03\x0a\x01f\x1a\x03\x0a\x01e\x22\x02hi";
/// A framework id and an executor id.
const IDS: &[u8] = b"\x0a\x03\x0a\x01f\x12\x03\x0a\x01e";
/// The status and uuid that follow `IDS` in a `StatusUpdate`.
const STATUS: &[u8] = b"\x22\x07\x0a\x03\x0a\x01t\x10\x01\x32\x100123456789abcdef";

/// Each message name, with the parts of a valid body.
const SAMPLES: &[(&str, &[&[u8]])] = &[
    (
        "mesos.scheduler.Call",
        &[b"\x10\x01\x1a\x0f\x0a\x06\x0a\x01u\x12\x01n\x10\x01\x1a\x01r\x22\x00"],
    ),
    ("mesos.scheduler.Call", &[b"\x0a\x03\x0a\x01f\x10\x06\x32\x05\x0a\x03\x0a\x01t"]),
    ("mesos.internal.FrameworkToExecutorMessage", &[FRAMEWORK_MESSAGE]),
    ("mesos.internal.DeactivateFrameworkMessage", &[IDS]),
    ("mesos.internal.AuthenticateMessage", &[b"\x0a\x0fs(1)@10.0.0.1:1"]),
    ("mesos.internal.AuthenticationStartMessage", &[b"\x0a\x08CRAM-MD5"]),
    ("mesos.internal.AuthenticationStepMessage", &[b"\x0a\x06ann 00"]),
    ("mesos.internal.RegisterExecutorMessage", &[IDS]),
    ("mesos.internal.ReregisterExecutorMessage", &[IDS, b"\x22\x25", IDS, STATUS]),
    ("mesos.internal.StatusUpdateMessage", &[b"\x0a\x25", IDS, STATUS]),
    ("mesos.internal.ExecutorToFrameworkMessage", &[FRAMEWORK_MESSAGE]),
];

pub(super) fn messages(data: &[u8]) {
    is_accepted(data);
}

fn is_accepted(data: &[u8]) -> bool {
    let [index, body @ ..] = data else { return false };
    let (name, _) = SAMPLES[usize::from(*index) % SAMPLES.len()];
    let body = Bytes::copy_from_slice(body);
    let budget = Budget::new(MEMORY_BYTES);

    let from_scheduler = scheduler::parse(name, &body, &budget);
    if let Ok(Message::Authenticate(upid)) = &from_scheduler {
        assert_eq!(upid.to_string().parse::<Upid>().ok().as_ref(), Some(upid));
    }

    let from_executor = executor::parse(name, &body, &budget);
    if let Some(update) =
        from_executor.as_ref().ok().and_then(|decoded| decoded.call.update.as_ref())
    {
        assert_eq!(update.status.source(), Source::Executor);
    }

    from_scheduler.is_ok() || from_executor.is_ok()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let seeds = (0..).zip(SAMPLES).map(|(index, (name, parts))| {
        let seed = [vec![index], parts.concat()].concat();
        assert!(is_accepted(&seed), "the sample of {name} should be valid");
        seed
    });
    seeds.collect()
}
