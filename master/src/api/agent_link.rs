//! The gRPC service for agents: one bidirectional stream per agent.

use std::pin::Pin;

use futures::stream::Stream;
use mezzo_access::{Audited, Caller};
use mezzo_authorization::Action;
use mezzo_proto::internal::v1::agent_link_server::AgentLink;
use mezzo_proto::internal::v1::{AgentToMaster, MasterToAgent, master_to_agent};
use tonic::{Request, Response, Status, Streaming};

use super::Context;
use super::scheduler_grpc::unavailable;
use crate::access::agent_keys::{AgentKeys, SharedKey};
use crate::leader::handle::{Handle, LinkSender};
use crate::leader::queue;

#[derive(Debug)]
pub(crate) struct Api {
    handle: Handle,
    agent_keys: AgentKeys,
}

impl Api {
    pub(crate) fn new(context: Context) -> Self {
        Self { handle: context.handle, agent_keys: context.agent_keys }
    }
}

type Messages = Pin<Box<dyn Stream<Item = Result<MasterToAgent, Status>> + Send>>;

#[tonic::async_trait]
impl AgentLink for Api {
    type ConnectStream = Messages;

    async fn connect(
        &self,
        request: Request<Streaming<AgentToMaster>>,
    ) -> Result<Response<Messages>, Status> {
        let caller = Caller::of(request.extensions());
        caller.check(Action::RegisterAgents, None).map_err(|denied| {
            Audited::new(&caller, "REGISTER agent".to_owned()).ended(&Err::<(), _>(&denied));
            Status::permission_denied(denied.to_string())
        })?;
        let link = self.handle.link(caller.name()).await.map_err(unavailable)?;
        tokio::spawn(read(request.into_inner(), link.sender));
        let outgoing =
            Outgoing { messages: link.messages, keys: self.agent_keys.clone(), key: None };
        let messages = futures::stream::unfold(outgoing, |mut outgoing| async move {
            Some((Ok(outgoing.next().await?), outgoing))
        });
        Ok(Response::new(Box::pin(messages)))
    }
}

/// Stream of the messages that the leader loop sends to one agent.
struct Outgoing {
    messages: queue::Receiver<MasterToAgent>,
    keys: AgentKeys,
    /// Guard of the agent's token key, which is removed when this stream is dropped.
    key: Option<SharedKey>,
}

impl Outgoing {
    async fn next(&mut self) -> Option<MasterToAgent> {
        let mut message = *self.messages.recv().await?;
        if let Some(master_to_agent::Message::Registered(registered)) = &mut message.message {
            self.key = self.keys.share(registered);
        }
        Some(message)
    }
}

/// Forwards an agent's messages until its stream ends. Dropping the sender then notifies the leader loop.
async fn read(mut messages: Streaming<AgentToMaster>, sender: LinkSender) {
    while let Ok(Some(message)) = messages.message().await {
        if sender.send(message).await.is_err() {
            return;
        }
    }
}
