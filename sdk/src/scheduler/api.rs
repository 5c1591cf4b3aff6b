//! Adapts the scheduler API to the generic connection code in the module `link`.

use std::time::Duration;

use crate::endpoint::MAX_MESSAGE_BYTES;
use crate::error::ServerKind;
use crate::link::{self, Liveness, Outcome, ServerMessage};
use crate::v1::scheduler::connect_response::Message;
use crate::v1::scheduler::scheduler_client::SchedulerClient;
use crate::v1::scheduler::{Call, ConnectRequest, ConnectResponse, Event, call, event};
use mezzo_access::AuthChannel;
use mezzo_types::Uuid16;

pub(crate) struct Api;

/// A call whose effect the SDK must remember, because it changes whether or how the SDK
/// resubscribes, or because the SDK must clean up after a refusal.
#[derive(Debug)]
pub(crate) enum TrackedCall {
    Teardown,
    UpdateFramework(Box<call::UpdateFramework>),
    /// A SUPPRESS call for these roles. An empty list means all roles.
    Suppress(Vec<String>),
    Revive(Vec<String>),
    /// An ACCEPT call, with the DECLINE call to send if the master refuses it.
    Accept {
        decline: Box<Call>,
    },
}

impl link::Api for Api {
    const SERVER: ServerKind = ServerKind::Master;
    const HTTP_PATH: &'static str = "/api/v1/scheduler";
    const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

    type Call = Call;
    type Event = Event;
    type Request = ConnectRequest;
    type Response = ConnectResponse;
    type CallContext = TrackedCall;

    fn request(sequence: u64, call: Call) -> ConnectRequest {
        let errors_only = sequence == link::UNTRACKED_SEQUENCE;
        ConnectRequest { seq: sequence, call: Some(call), errors_only }
    }

    fn from_response(response: ConnectResponse) -> Option<ServerMessage<Self>> {
        Some(match response.message? {
            Message::Event(event) => ServerMessage::Event(*event),
            Message::Result(result) => ServerMessage::Outcome(Outcome {
                sequence: result.seq,
                code: result.code,
                message: result.message,
            }),
        })
    }

    fn connect(channel: AuthChannel, requests: link::Requests<Self>) -> link::ConnectFuture<Self> {
        let mut client = SchedulerClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        Box::pin(async move { client.connect(requests).await })
    }

    fn liveness(event: &Event) -> Liveness {
        let interval_seconds = event.subscribed.as_ref().map(|s| s.heartbeat_interval_seconds);
        match interval_seconds {
            Some(seconds) => {
                Liveness::Announced(seconds.and_then(|s| Duration::try_from_secs_f64(s).ok()))
            }
            None if event.r#type == Some(event::Type::Heartbeat as i32) => Liveness::Heartbeat,
            None => Liveness::Alive,
        }
    }

    fn call_context(call: &Call) -> Option<TrackedCall> {
        match call::Type::try_from(call.r#type?).ok()? {
            call::Type::Teardown => Some(TrackedCall::Teardown),
            call::Type::UpdateFramework => {
                call.update_framework.clone().map(TrackedCall::UpdateFramework)
            }
            call::Type::Suppress => {
                Some(TrackedCall::Suppress(call.suppress.clone().unwrap_or_default().roles))
            }
            call::Type::Revive => {
                Some(TrackedCall::Revive(call.revive.clone().unwrap_or_default().roles))
            }
            call::Type::Accept => {
                Some(TrackedCall::Accept { decline: Box::new(decline_for(call)?) })
            }
            _ => None,
        }
    }

    fn batch_max(first: &Event) -> u32 {
        first.subscribed.as_ref().and_then(|event| event.acknowledgements_max).unwrap_or(1)
    }

    fn merge(batch: &mut Call, next: &mut Call, batch_max: u32) -> bool {
        let is_mergeable = is_valid_acknowledgement(batch)
            && is_valid_acknowledgement(next)
            && next.more_acknowledgements.is_empty()
            && 1 + batch.more_acknowledgements.len() < batch_max as usize;
        if is_mergeable {
            batch.more_acknowledgements.extend(next.acknowledge.take());
        }
        is_mergeable
    }
}

/// Returns whether the call is an ACKNOWLEDGE with a valid uuid. Agents choose the uuids, and the
/// master would refuse a whole batch for one invalid uuid.
fn is_valid_acknowledgement(call: &Call) -> bool {
    call.r#type() == call::Type::Acknowledge
        && call.acknowledge.as_ref().is_some_and(|body| Uuid16::from_slice(&body.uuid).is_some())
}

/// Builds the DECLINE call for the offers of an ACCEPT call. It has the default filter, because the
/// filter of the ACCEPT call may be invalid, or so short that the scheduler would repeat the
/// refused call without a pause.
fn decline_for(accept: &Call) -> Option<Call> {
    let offer_ids = accept.accept.as_ref()?.offer_ids.clone();
    Some(Call {
        framework_id: accept.framework_id.clone(),
        r#type: Some(call::Type::Decline as i32),
        decline: Some(call::Decline { offer_ids, filters: None }),
        ..Call::default()
    })
}
