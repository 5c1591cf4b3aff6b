//! Adapts the executor API to the generic connection code in the module `link`.

use std::time::Duration;

use crate::endpoint::MAX_MESSAGE_BYTES;
use crate::error::ServerKind;
use crate::link::{self, Liveness, Outcome, ServerMessage};
use crate::v1;
use crate::v1::executor::connect_response::Message;
use crate::v1::executor::executor_client::ExecutorClient;
use crate::v1::executor::{Call, ConnectRequest, ConnectResponse, Event, call, event};
use mezzo_access::AuthChannel;

pub(crate) struct Api;

/// Identifies a status update whose UPDATE call awaits a response. If the agent refuses the call,
/// the SDK uses the uuid to remove the update from the list of updates to resend.
#[derive(Debug)]
pub(crate) struct UpdateContext {
    pub(crate) uuid: prost::bytes::Bytes,
}

impl link::Api for Api {
    const SERVER: ServerKind = ServerKind::Agent;
    const HTTP_PATH: &'static str = "/api/v1/executor";
    /// The heartbeat interval of Mesos agents.
    const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30 * 60);

    type Call = Call;
    type Event = Event;
    type Request = ConnectRequest;
    type Response = ConnectResponse;
    type CallContext = UpdateContext;

    fn request(sequence: u64, call: Call) -> ConnectRequest {
        ConnectRequest { seq: sequence, call: Some(call) }
    }

    fn from_response(response: ConnectResponse) -> Option<ServerMessage<Self>> {
        Some(match response.message? {
            Message::Event(event) => ServerMessage::Event(event),
            Message::Result(result) => ServerMessage::Outcome(Outcome {
                sequence: result.seq,
                code: result.code,
                message: result.message,
            }),
        })
    }

    fn connect(channel: AuthChannel, requests: link::Requests<Self>) -> link::ConnectFuture<Self> {
        let mut client = ExecutorClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        Box::pin(async move { client.connect(requests).await })
    }

    fn liveness(event: &Event) -> Liveness {
        if event.r#type == Some(event::Type::Heartbeat as i32) {
            Liveness::Heartbeat
        } else {
            Liveness::Alive
        }
    }

    fn call_context(call: &Call) -> Option<UpdateContext> {
        call.update.as_ref()?.status.uuid.clone().map(|uuid| UpdateContext { uuid })
    }
}

/// The ids that identify the executor in every call.
#[derive(Debug, Clone)]
pub(crate) struct ExecutorIds {
    pub(crate) framework_id: v1::FrameworkId,
    pub(crate) executor_id: v1::ExecutorId,
}

impl ExecutorIds {
    pub(crate) fn call(&self, kind: call::Type) -> Call {
        Call {
            executor_id: self.executor_id.clone(),
            framework_id: self.framework_id.clone(),
            r#type: Some(kind as i32),
            ..Default::default()
        }
    }

    pub(crate) fn update(&self, status: v1::TaskStatus) -> Call {
        Call { update: Some(call::Update { status }), ..self.call(call::Type::Update) }
    }
}
