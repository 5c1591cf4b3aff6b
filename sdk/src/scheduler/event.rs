//! Events that a scheduler receives from the master.

use crate::v1::{self, scheduler};

/// An event of a scheduler's subscription. The SDK handles heartbeats internally.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// The framework has subscribed, for the first time or again after `Disconnected`. All earlier
    /// offers are invalid.
    Subscribed {
        /// The framework's id.
        framework_id: v1::FrameworkId,
        /// The leading master, if the event includes it.
        master: Option<v1::MasterInfo>,
    },
    /// Resources to be used with [`crate::Calls::launch`] or [`crate::Calls::accept`], or declined.
    Offers(Vec<v1::Offer>),
    /// Requests to release resources before maintenance.
    InverseOffers(Vec<v1::InverseOffer>),
    /// The offer is no longer valid.
    Rescinded(v1::OfferId),
    /// The inverse offer is no longer valid.
    InverseRescinded(v1::OfferId),
    /// A task status update. Needs an acknowledgement if it has a `uuid`; see
    /// [`crate::Acknowledgement`].
    Update(v1::TaskStatus),
    /// An operation status update. Needs an acknowledgement if it has a `uuid`; see
    /// [`crate::Acknowledgement`].
    OperationUpdate(v1::OperationStatus),
    /// A change of the unused resources. Needs the capability `OPTIMISTIC_OFFERS`; see
    /// [`crate::Gangs`].
    Availability(scheduler::event::Availability),
    /// The outcome of [`crate::Calls::commit`].
    CommitResult(scheduler::event::CommitResult),
    /// A change of the agents that are suspect, are shutting down or have problems. Needs the
    /// capability `AGENT_CONDITIONS`, or
    /// [`Scheduler::watch_agent_conditions`](crate::Scheduler::watch_agent_conditions).
    AgentConditions(scheduler::event::AgentConditions),
    /// Data from an executor of the framework.
    Message {
        /// The executor's agent.
        agent_id: v1::AgentId,
        /// The executor that sent the message.
        executor_id: v1::ExecutorId,
        /// The payload.
        data: Vec<u8>,
    },
    /// An executor ended (if `executor_id` is set), or an agent was removed (if it is not).
    Failure {
        /// The removed agent, or the executor's agent.
        agent_id: Option<v1::AgentId>,
        /// The executor that ended.
        executor_id: Option<v1::ExecutorId>,
        /// The executor's wait status; see `waitpid(2)`.
        status: Option<i32>,
    },
    /// An update has arrived for every task passed to [`crate::Events::reconcile`].
    Reconciled,
    /// The connection was lost. The SDK reconnects automatically.
    Disconnected {
        /// The cause of the disconnection.
        reason: String,
    },
}

/// A decoded event from the master. The application receives only the contents of the `Event`
/// variant; the SDK handles the other variants itself.
#[expect(clippy::large_enum_variant, reason = "only one short-lived value exists at a time")]
pub(crate) enum DecodedEvent {
    Event(Event),
    Heartbeat,
    /// The master sent an ERROR event with this message, which ends the subscription.
    Error(String),
    /// The event has an unknown type, or lacks the field that its type requires.
    Unrecognized,
}

impl DecodedEvent {
    pub(crate) fn from_wire(event: scheduler::Event) -> Self {
        use scheduler::event::Type;
        let kind = event.r#type.and_then(|number| Type::try_from(number).ok());
        let received = match kind {
            Some(Type::Heartbeat) => return DecodedEvent::Heartbeat,
            Some(Type::Error) => {
                let message = event.error.map(|error| error.message);
                return DecodedEvent::Error(
                    message.unwrap_or_else(|| "no reason given".to_owned()),
                );
            }
            Some(Type::Subscribed) => event.subscribed.map(|subscribed| Event::Subscribed {
                framework_id: subscribed.framework_id,
                master: subscribed.master_info,
            }),
            Some(Type::Offers) => event.offers.map(|offers| Event::Offers(offers.offers)),
            Some(Type::InverseOffers) => {
                event.inverse_offers.map(|offers| Event::InverseOffers(offers.inverse_offers))
            }
            Some(Type::Rescind) => event.rescind.map(|rescind| Event::Rescinded(rescind.offer_id)),
            Some(Type::RescindInverseOffer) => event
                .rescind_inverse_offer
                .map(|rescind| Event::InverseRescinded(rescind.inverse_offer_id)),
            Some(Type::Update) => event.update.map(|update| Event::Update(update.status)),
            Some(Type::UpdateOperationStatus) => {
                event.update_operation_status.map(|update| Event::OperationUpdate(update.status))
            }
            Some(Type::Message) => event.message.map(|message| Event::Message {
                agent_id: message.agent_id,
                executor_id: message.executor_id,
                data: message.data.to_vec(),
            }),
            Some(Type::Failure) => event.failure.map(|failure| Event::Failure {
                agent_id: failure.agent_id,
                executor_id: failure.executor_id,
                status: failure.status,
            }),
            Some(Type::Availability) => event.availability.map(Event::Availability),
            Some(Type::CommitResult) => event.commit_result.map(Event::CommitResult),
            Some(Type::AgentConditions) => event.agent_conditions.map(Event::AgentConditions),
            Some(Type::Unknown) | None => None,
        };
        received.map_or(DecodedEvent::Unrecognized, DecodedEvent::Event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_event_without_body() {
        let event = scheduler::Event {
            r#type: Some(scheduler::event::Type::Offers as i32),
            ..Default::default()
        };
        assert!(matches!(DecodedEvent::from_wire(event), DecodedEvent::Unrecognized));
        let event = scheduler::Event { r#type: Some(4711), ..Default::default() };
        assert!(matches!(DecodedEvent::from_wire(event), DecodedEvent::Unrecognized));
    }

    #[test]
    fn an_error_without_a_message_still_ends_the_subscription() {
        let event = scheduler::Event {
            r#type: Some(scheduler::event::Type::Error as i32),
            ..Default::default()
        };
        assert!(matches!(DecodedEvent::from_wire(event), DecodedEvent::Error(_)));
    }
}
