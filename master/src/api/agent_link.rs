//! The gRPC service for agents: one bidirectional stream per agent.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::Stream;
use mezzo_access::{AuditGuard, Caller, SocketAddresses, may_log_refusal};
use mezzo_authorization::Action;
use mezzo_http_server::{Charge, Confidential, Messages, for_same_connection, send_messages};
use mezzo_master_authority::{AgentClaim, Authority, AuthorityError, Evidence};
use mezzo_master_core::OLDEST_RELEASE;
use mezzo_master_secrets::{Delivery, Secrets};
use mezzo_proto::decoded_size;
use mezzo_proto::grpc::refusal;
use mezzo_proto::internal::v1::agent_link_server::AgentLink;
use mezzo_proto::internal::v1::{
    AgentToMaster, MasterToAgent, Register, agent_to_master, master_to_agent,
};
use prost::Message as _;
use tokio::sync::oneshot;
use tonic::{Code, Request, Response, Status, Streaming};
use tracing::Span;

use super::enrollment::evidence;
use super::heartbeats::{HeartbeatTimer, Pace, SilenceMonitor};
use super::images::{ImageAgents, ImageAnswers, ImageLink};
use super::scheduler_grpc::unavailable;
use super::{Context, MAX_MESSAGE_BYTES, parse_message};
use crate::access::agent_keys::{AgentKeys, SharedKey};
use crate::leader::handle::{Handle, LinkSender};
use crate::leader::queue;

#[derive(Debug)]
pub(crate) struct Api {
    handle: Handle,
    agent_keys: AgentKeys,
    image_agents: ImageAgents,
    authority: Option<Arc<Authority>>,
    pace: Arc<Pace>,
    secrets: Secrets,
}

impl Api {
    pub(crate) fn new(context: Context) -> Self {
        Self {
            handle: context.handle,
            agent_keys: context.agent_keys,
            image_agents: context.image_agents,
            authority: context.authority,
            pace: Pace::new(),
            secrets: context.secrets,
        }
    }
}

type Responses = Pin<Box<dyn Stream<Item = Result<MasterToAgent, Status>> + Send>>;

#[tonic::async_trait]
impl AgentLink for Api {
    type ConnectStream = Responses;

    async fn connect(
        &self,
        request: Request<Streaming<AgentToMaster>>,
    ) -> Result<Response<Responses>, Status> {
        let caller = Caller::of(request.extensions());
        if let Err(denied) = caller.check(Action::RegisterAgents, None) {
            AuditGuard::new(&caller, "REGISTER agent".to_owned())
                .log_outcome(&Err::<(), _>(&denied));
            return Err(Status::permission_denied(denied.to_string()));
        }

        let incoming = Messages::from_extensions(request.extensions(), MAX_MESSAGE_BYTES)?;
        let peer =
            request.extensions().get::<SocketAddresses>().map(|addresses| addresses.peer.ip());
        let link = self.handle.link(peer, caller.name()).await.map_err(unavailable)?;
        let principal = caller.name().map(str::to_owned);
        let evidence = evidence(request.extensions());
        let host_check = self.authority.clone().map(|authority| HostCheck { authority, evidence });

        let (reject, rejection) = oneshot::channel();
        let (heartbeats, monitor) = self.pace.link();
        let images = ImageLink::new(self.image_agents.clone());
        let incoming = Incoming {
            messages: incoming,
            sender: link.sender,
            monitor,
            principal: principal.clone(),
            host_check,
            images: images.answers(),
        };
        tokio::spawn(for_same_connection(read_messages(incoming, reject, link.span.clone())));

        let keys = self.agent_keys.clone();
        let outgoing = Outgoing {
            messages: link.messages,
            heartbeats,
            rejection,
            principal,
            keys,
            key: None,
            images,
            secrets: Delivery::new(self.secrets.clone(), Confidential::marks(request.extensions())),
            span: link.span,
        };
        let messages = futures::stream::unfold(outgoing, |mut outgoing| async move {
            Some((outgoing.next().await?, outgoing))
        });
        Ok(send_messages(messages))
    }
}

/// Stream of the messages that the leader loop sends to one agent.
struct Outgoing {
    messages: queue::Receiver<MasterToAgent>,
    heartbeats: HeartbeatTimer,
    /// Receives the error if a message from the agent could not be read. The stream then ends with
    /// that error, so that the agent can log it.
    rejection: oneshot::Receiver<Status>,
    principal: Option<String>,
    keys: AgentKeys,
    /// Keeps the key with which the master signs access tokens for this agent. Dropping this stream
    /// removes the key.
    key: Option<SharedKey>,
    images: ImageLink,
    secrets: Delivery,
    span: Span,
}

impl Outgoing {
    async fn next(&mut self) -> Option<Result<MasterToAgent, Status>> {
        let queued = tokio::select! {
            biased;
            heartbeat = self.heartbeats.next() => return Some(Ok(heartbeat)),
            request = self.images.next(|request| self.secrets.insert_login(request)) => {
                self.heartbeats.message_sent();
                let message = Some(master_to_agent::Message::PrepareImage(request));
                return Some(Ok(MasterToAgent { message }));
            }
            queued = self.messages.recv() => queued,
        };
        let Some(mut message) = queued else {
            return self.rejection.try_recv().ok().map(Err);
        };

        self.heartbeats.message_sent();
        match &mut message.message {
            Some(master_to_agent::Message::Registered(registered)) => {
                self.key = self.keys.share(registered);
                self.heartbeats.start(registered);
                self.images.open(&registered.agent_id);
            }
            Some(master_to_agent::Message::Refused(refused)) => {
                log_refusal(
                    &self.span,
                    self.principal.as_deref(),
                    &refused.message,
                    "refused the registration of an agent",
                );
            }
            // Insert values last, so that they neither fill the agent's queue nor occupy the leader
            // loop.
            Some(message) => self.secrets.insert_values(message),
            None => {}
        }
        Some(Ok(*message))
    }
}

/// Stream of one agent's messages, and their recipients.
struct Incoming {
    messages: Messages,
    sender: LinkSender,
    monitor: SilenceMonitor,
    principal: Option<String>,
    host_check: Option<HostCheck>,
    images: ImageAnswers,
}

/// Forwards an agent's messages until its stream ends. Dropping the sender then notifies the leader
/// loop.
async fn read_messages(mut incoming: Incoming, reject: oneshot::Sender<Status>, span: Span) {
    if let Err(status) = forward(&mut incoming).await
        && is_unreadable(&status)
    {
        let event = "refused a message from an agent; closing the agent's connection";
        log_refusal(&span, incoming.principal.as_deref(), status.message(), event);
        // The receiver is gone if the agent has disconnected.
        let _ = reject.send(status);
    }
}

async fn forward(incoming: &mut Incoming) -> Result<(), Status> {
    let Incoming { messages, sender, monitor, principal, host_check, images } = incoming;
    while let Some(bytes) = monitor.receive(messages.message(), sender).await? {
        // Reserve the memory before decoding, because a decoded message can be many times as large
        // as its encoding.
        let size = measure(bytes.clone()).await?;
        let memory = sender.reserve(size).await.map_err(unavailable)?;
        let mut message = decode(bytes).await?;

        match &message.message {
            Some(agent_to_master::Message::Heartbeat(_)) => continue,
            Some(agent_to_master::Message::ImagePrepared(answer)) => {
                images.deliver(answer);
                continue;
            }
            Some(agent_to_master::Message::Register(register)) => {
                if register.answers_heartbeats {
                    monitor.agree();
                }
                images.set_supported(register.prepares_images);
            }
            _ => {}
        }

        if let Some(host_check) = host_check
            && let Some(agent_to_master::Message::Register(register)) = &mut message.message
        {
            Box::pin(host_check.apply(principal.as_deref(), register)).await?;
        }
        check_release(&message).map_err(|error| Status::invalid_argument(error.to_string()))?;
        sender.send(message, memory).await.map_err(unavailable)?;
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the agent's release is older than {OLDEST_RELEASE}, the oldest that this master supports; \
     install the masters' release on the agent's machine, whose tasks keep running"
)]
struct AgentTooOld;

/// Refuses the registration of an agent from before [`OLDEST_RELEASE`]. The agent keeps its tasks,
/// and tries again.
fn check_release(message: &AgentToMaster) -> Result<(), AgentTooOld> {
    if let Some(agent_to_master::Message::Register(register)) = &message.message
        && minor_release(&register.release) < minor_release(OLDEST_RELEASE)
    {
        return Err(AgentTooOld);
    }
    Ok(())
}

/// Returns the first two numbers of a release. The earliest agents report no release.
fn minor_release(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Checks the host name and the address in the registrations of one connection.
struct HostCheck {
    authority: Arc<Authority>,
    evidence: Evidence,
}

impl HostCheck {
    /// Refuses or corrects a registration with a host that is not the agent's.
    async fn apply(&self, principal: Option<&str>, register: &mut Register) -> Result<(), Status> {
        let info = register.agent_info.as_ref();
        let claim = AgentClaim {
            hostname: info.map_or("", |info| &info.hostname),
            ip: &register.ip,
            is_returning: info.is_some_and(|info| info.id.is_some()),
        };
        let admitted = self.authority.admit_agent(principal, claim, &self.evidence).await;
        let replacement = admitted.map_err(|error| match error {
            AuthorityError::NameTaken { .. }
            | AuthorityError::NotCertified { .. }
            | AuthorityError::Moved(_) => Status::invalid_argument(error.to_string()),
            _ => Status::unavailable(error.to_string()),
        })?;

        if let Some(replacement) = replacement {
            let claimed =
                register.ip.parse::<IpAddr>().map(|ip| ip.to_string()).unwrap_or_default();
            if may_log_refusal(principal, claimed.len()) {
                tracing::warn!(
                    principal,
                    claimed,
                    %replacement,
                    "could not verify an agent's address; using a verified address instead"
                );
            }
            register.ip = replacement.to_string();
        }
        Ok(())
    }
}

/// Returns the memory that a message will take once it is decoded, in bytes.
async fn measure(bytes: Bytes) -> Result<usize, Status> {
    let parse = |bytes: Bytes| decoded_size::<AgentToMaster>(&bytes);
    parse_message(bytes, Charge::default(), parse).await.map_err(|error| refusal(&error))
}

async fn decode(bytes: Bytes) -> Result<AgentToMaster, Status> {
    // Decode from a `&[u8]`, which copies the fields. Decoding from `Bytes` would let a small field
    // share the buffer and keep all of `bytes` in memory.
    let parse = |bytes: Bytes| AgentToMaster::decode(&bytes[..]);
    parse_message(bytes, Charge::default(), parse).await.map_err(|error| refusal(&error.into()))
}

/// Returns whether the error means that an agent's message was malformed, was too large, or took
/// too long to arrive. Other errors mean that the connection broke.
fn is_unreadable(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::InvalidArgument | Code::OutOfRange | Code::ResourceExhausted | Code::DeadlineExceeded
    )
}

fn log_refusal(span: &Span, principal: Option<&str>, reason: &str, event: &str) {
    if may_log_refusal(principal, reason.len()) {
        span.in_scope(|| tracing::warn!(reason, "{event}"));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use mezzo_proto::internal::v1::{StatusUpdate, agent_to_master};

    use super::*;

    /// Large messages must not be parsed on the async runtime's threads, which also send the Raft
    /// heartbeats.
    #[test]
    fn parses_large_message_on_blocking_thread() {
        let update = StatusUpdate { framework_id: "f".repeat(1 << 20), ..StatusUpdate::default() };
        let message = Some(agent_to_master::Message::StatusUpdate(Box::new(update)));
        let bytes = Bytes::from(AgentToMaster { message }.encode_to_vec());

        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build();
        runtime.expect("a runtime").block_on(async {
            let (release, released) = std::sync::mpsc::channel::<()>();
            let blocker = tokio::task::spawn_blocking(move || released.recv().ok());
            let mut size = pin!(measure(bytes.clone()));
            let mut decoded = pin!(decode(bytes.clone()));
            assert!(futures::poll!(size.as_mut()).is_pending());
            assert!(futures::poll!(decoded.as_mut()).is_pending());

            drop(release);
            blocker.await.expect("ends");
            assert!(size.await.expect("valid") >= 1 << 20);
            assert_eq!(decoded.await.expect("valid").encode_to_vec(), bytes);
        });
    }
}
