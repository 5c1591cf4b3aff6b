//! The spans that name the agent or the framework in the log lines about a connection.
//!
//! A span is entered only to write a line, so the messages of many agents do not pay for it. Its
//! level is ERROR, because a filter that hides a span also removes the span's fields from warnings.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use mezzo_master_core::{Effect, LinkId, StreamId};
use mezzo_proto::internal::v1::master_to_agent::Message;
use tracing::span::EnteredSpan;
use tracing::{Span, error_span, field};

/// Creates the span of an agent's link, which the leader loop shares with the tasks of the
/// connection.
pub(super) fn link_span(peer: Option<IpAddr>, principal: Option<&str>) -> Span {
    let peer = peer.map(field::display);
    error_span!(parent: None, "agent_link", peer, principal, agent = field::Empty)
}

/// The span of each open link and subscription.
#[derive(Debug, Default)]
pub(crate) struct Spans {
    links: HashMap<LinkId, Span>,
    /// The links whose span has no agent id yet. The logger appends every recorded value, so
    /// repeated registrations on one link must not record the id again.
    unregistered: HashSet<LinkId>,
    streams: HashMap<StreamId, Span>,
}

impl Spans {
    pub(super) fn open_link(&mut self, link: LinkId, span: Span) {
        self.links.insert(link, span);
        self.unregistered.insert(link);
    }

    pub(super) fn open_stream(&mut self, stream: StreamId) {
        let span =
            error_span!(parent: None, "subscription", stream = stream.0, framework = field::Empty);
        self.streams.insert(stream, span);
    }

    pub(super) fn close_link(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.unregistered.remove(&link);
    }

    pub(super) fn close_stream(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
    }

    /// Adds the id to the span if `effect` admits an agent or a framework. A refused peer cannot
    /// put its claimed id there.
    pub(super) fn record_id(&mut self, effect: &Effect) {
        match effect {
            Effect::Agent { link, message, .. } => {
                if let Some(Message::Registered(registered)) = &message.message
                    && self.unregistered.remove(link)
                    && let Some(span) = self.links.get(link)
                {
                    span.record("agent", field::display(&registered.agent_id));
                    span.in_scope(|| tracing::debug!("an agent has registered"));
                }
            }
            Effect::Event { stream, event, .. } => {
                if let Some(subscribed) = &event.subscribed
                    && let Some(span) = self.streams.get(stream)
                {
                    // The logger quotes strings. A framework can choose its id, and must not forge
                    // fields of audit lines.
                    span.record("framework", subscribed.framework_id.value.as_str());
                }
            }
            _ => {}
        }
    }

    pub(super) fn enter_link(&self, link: LinkId) -> Option<EnteredSpan> {
        self.links.get(&link).cloned().map(Span::entered)
    }

    pub(super) fn enter_stream(&self, stream: StreamId) -> Option<EnteredSpan> {
        self.streams.get(&stream).cloned().map(Span::entered)
    }
}
