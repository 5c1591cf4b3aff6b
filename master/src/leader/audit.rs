//! Audit log entries for the allowed and denied actions of frameworks.

use std::collections::HashMap;

use mezzo_access::AuditGuard;
use mezzo_master_core::{AuditRecord, Effect, Input, StreamId};
use mezzo_proto::internal::v1::MasterToAgent;
use mezzo_proto::internal::v1::master_to_agent::Message;
use mezzo_proto::v1::scheduler::{Call, Event};
use mezzo_proto::v1::{FrameworkInfo, TaskInfo};
use prost::Message as _;

use super::spans::Spans;

/// Writes the audit log of frameworks' actions by observing the core's inputs and effects.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    /// Audit records of the SUBSCRIBE calls whose outcome is not known yet, by event stream.
    subscribing: HashMap<StreamId, AuditGuard>,
    /// Streams in `subscribing` that have closed. Their audit records are kept until
    /// `forget_closed` is called, because the core's pending effects may still show whether the
    /// SUBSCRIBE succeeded.
    closed: Vec<StreamId>,
}

impl Audit {
    pub(crate) fn input(&mut self, input: &Input) {
        match input {
            Input::Subscribe { stream, call, principal } => {
                // If the framework did not authenticate, log the principal that it claims. The ACLs
                // use that principal too.
                let info = call.subscribe.as_ref().map(|subscribe| &subscribe.framework_info);
                let claimed = info.and_then(|info| info.principal.as_deref());
                let principal = principal.as_deref().or(claimed);
                self.subscribing.insert(
                    *stream,
                    AuditGuard::for_principal(principal, describe_subscription(call)),
                );
            }
            Input::StreamClosed { stream } if self.subscribing.contains_key(stream) => {
                self.closed.push(*stream);
            }
            _ => {}
        }
    }

    pub(crate) fn effect(&mut self, effect: &Effect, spans: &Spans) {
        match effect {
            Effect::Event { stream, event, .. } => self.log_subscription(*stream, event, spans),
            // Launches are logged at debug level, because there may be tens of thousands per
            // second.
            Effect::Agent { message, .. } if tracing::enabled!(target: "mezzo::audit", tracing::Level::DEBUG) =>
            {
                log_launches(message);
            }
            _ => {}
        }
    }

    /// Forgets the SUBSCRIBE calls whose streams have closed. Call this only after all pending
    /// effects of the core have been passed to `effect`, because they may still show whether such a
    /// call succeeded.
    pub(crate) fn forget_closed(&mut self) {
        for stream in self.closed.drain(..) {
            self.subscribing.remove(&stream);
        }
    }

    /// Logs the outcome of a subscription, which the first event of its stream shows.
    fn log_subscription(&mut self, stream: StreamId, event: &Event, spans: &Spans) {
        if self.subscribing.is_empty() {
            return;
        }
        let Some(subscription) = self.subscribing.remove(&stream) else { return };

        let outcome = match &event.error {
            Some(error) => Err(error.message.as_str()),
            None => Ok(()),
        };
        let _span = spans.enter_stream(stream);
        subscription.log_outcome(&outcome);
    }
}

/// Logs the core's decision on a framework's request.
pub(crate) fn log_decision(decision: AuditRecord, spans: &Spans) {
    let AuditRecord { principal, stream, description, outcome } = decision;
    let _span = stream.and_then(|stream| spans.enter_stream(stream));
    AuditGuard::for_principal(principal.as_deref(), description).log_outcome(&outcome);
}

pub(super) fn describe_subscription(call: &Call) -> String {
    let info = call.subscribe.as_ref().map(|subscribe| &subscribe.framework_info);
    let (name, id) = info.map_or(("", None), |info| (info.name.as_str(), info.id.as_ref()));
    match id {
        Some(id) => format!("SUBSCRIBE framework '{name}' ({})", id.value),
        None => format!("SUBSCRIBE framework '{name}'"),
    }
}

fn log_launches(message: &MasterToAgent) {
    let log_launch = |framework: &Option<FrameworkInfo>, task: &[u8]| {
        let Ok(task) = TaskInfo::decode(task) else { return };
        let id = &task.task_id.value;
        let agent = &task.agent_id.value;
        let principal = framework.as_ref().and_then(|info| info.principal.as_deref());
        let principal = principal.unwrap_or("-");
        let description = format!("LAUNCH task '{id}' on {agent}");
        tracing::debug!(target: "mezzo::audit", principal, request = description, "request carried out");
    };

    match &message.message {
        Some(Message::RunTask(run)) => log_launch(&run.framework_info, &run.task_info),
        Some(Message::RunTaskGroup(run)) => {
            for task in &run.task_infos {
                log_launch(&run.framework_info, task);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: if a framework disconnected right after sending a SUBSCRIBE that was
    /// refused, the audit log recorded the call as interrupted instead of refused. Lines about
    /// interrupted calls are not rate-limited, so the framework could flood the log.
    #[test]
    fn closed_subscription_waits_for_its_outcome() {
        let mut audit = Audit::default();
        let stream = StreamId(1);
        audit.input(&Input::Subscribe { stream, call: Box::default(), principal: None });
        audit.input(&Input::StreamClosed { stream });
        assert!(audit.subscribing.contains_key(&stream));
        audit.forget_closed();
        assert!(audit.subscribing.is_empty());
    }
}
