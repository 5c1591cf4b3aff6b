//! Translates v1 events to messages for scheduler drivers.

use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_proto::v1::{FrameworkId, OfferId, TaskStatus};

use crate::wire::{Outgoing, Writer};

/// Translates an event that follows SUBSCRIBED. Returns `None` if v0 has no such event.
///
/// `master` is the master's UPID. It also stands in for the agents' UPIDs, so that the driver sends
/// its framework messages to the master, which checks them.
pub(super) fn translate(event: Event, framework: &FrameworkId, master: &str) -> Option<Outgoing> {
    Some(match event.r#type() {
        event::Type::Offers => {
            let offers = event.offers?.offers;
            let pids = offers.iter().map(|_| master);
            Writer::default().messages(1, &offers).all(2, pids).named("ResourceOffersMessage")
        }
        event::Type::Rescind => rescind(&event.rescind?.offer_id),
        event::Type::Update => update(&event.update?.status, framework, master),
        event::Type::Message => {
            let event::Message { agent_id, executor_id, data } = event.message?;
            let ids = Writer::default().message(1, &agent_id).message(2, framework);
            ids.message(3, &executor_id).bytes(4, data).named("ExecutorToFrameworkMessage")
        }
        event::Type::Failure => failure(event.failure?, framework)?,
        event::Type::Error => error(&event.error?.message),
        _ => return None,
    })
}

pub(super) fn registered(subscribed: &event::Subscribed, is_return: bool) -> Outgoing {
    let name =
        if is_return { "FrameworkReregisteredMessage" } else { "FrameworkRegisteredMessage" };
    Writer::default()
        .message(1, &subscribed.framework_id)
        .messages(2, &subscribed.master_info)
        .named(name)
}

pub(super) fn rescind(offer: &OfferId) -> Outgoing {
    Writer::default().message(1, offer).named("RescindResourceOfferMessage")
}

/// Returns the message that aborts a driver.
pub(super) fn error(message: &str) -> Outgoing {
    Writer::default().bytes(2, message).named("FrameworkErrorMessage")
}

fn update(status: &TaskStatus, framework: &FrameworkId, master: &str) -> Outgoing {
    let update = Writer::default()
        .message(1, framework)
        .messages(2, &status.executor_id)
        .messages(3, &status.agent_id)
        .message(4, status)
        .double(5, status.timestamp())
        .all(6, &status.uuid);
    // A driver acknowledges only the updates that have both a uuid and a pid.
    let pid = status.uuid.as_ref().map(|_| master);
    Writer::default().bytes(1, update).all(2, pid).named("StatusUpdateMessage")
}

fn failure(failure: event::Failure, framework: &FrameworkId) -> Option<Outgoing> {
    let agent = Writer::default().message(1, &failure.agent_id?);
    let Some(executor) = &failure.executor_id else { return Some(agent.named("LostSlaveMessage")) };
    let status = failure.status.unwrap_or(-1);
    Some(
        agent
            .message(2, framework)
            .message(3, executor)
            .int32(4, status)
            .named("ExitedExecutorMessage"),
    )
}
