//! Connects the secret store (`mezzo-master-secrets`) to the master: `POST /api/v1/secrets` and the
//! gRPC service `Secrets`.

use http::Extensions;
use mezzo_access::Caller;
use mezzo_http_server::Confidential;
use mezzo_master_core::{Refusal, Statistics};
use mezzo_master_secrets::Leader;
use mezzo_proto::v1::secrets::{Call, Response};
use mezzo_proto::v1::state;
use mezzo_proto::{decode_checked, json, memory_of};
use tokio::sync::watch;

use super::unary::UnaryCall;
use super::{Context, Encoding};
use crate::leader::handle::Handle;

pub(crate) const SECRETS_PATH: &str = "/api/v1/secrets";
pub(crate) const SECRETS_GRPC_PATH: &str = "/mezzo.v1.secrets.Secrets/Invoke";

impl UnaryCall for Call {
    type Response = Response;

    /// Well above the largest value in Base64, so that a value that is somewhat too large gets a
    /// precise error.
    const BYTES_MAX: usize = 1 << 20;

    fn parse(encoding: Encoding, body: &[u8]) -> Result<Self, Refusal> {
        decode(encoding, body)
    }

    async fn execute(
        self,
        context: &Context,
        extensions: &Extensions,
    ) -> Result<Response, Refusal> {
        invoke(context, &Caller::of(extensions), Confidential::marks(extensions), self).await
    }
}

/// Parses a call. The parser's own error could quote a value.
pub(super) fn decode(encoding: Encoding, body: &[u8]) -> Result<Call, Refusal> {
    let call = match encoding {
        Encoding::Json => json::from_slice(body).ok(),
        Encoding::Protobuf => decode_checked(body).ok(),
    };
    call.ok_or_else(|| {
        Refusal::invalid(
            "could not parse the call: send a Call of secrets.proto; in JSON, 'value' is padded Base64",
        )
    })
}

pub(super) async fn invoke(
    context: &Context,
    caller: &Caller,
    is_confidential: bool,
    call: Call,
) -> Result<Response, Refusal> {
    let _charge = context.budget.charge(memory_of(&call)).map_err(Refusal::unavailable)?;
    // Boxed, so that other requests do not pay for the size of this future.
    Box::pin(context.secrets.call(caller, is_confidential, call)).await
}

/// The parts of the leader that the secret store uses.
#[derive(Debug)]
pub(crate) struct Term {
    pub(crate) handle: Handle,
    pub(crate) statistics: watch::Receiver<Statistics>,
}

#[tonic::async_trait]
impl Leader for Term {
    async fn write(&self, owner: &str, call: state::Call) -> Result<(), Refusal> {
        let answer = self.handle.call_state(Some(owner.to_owned()), call).await;
        let result = answer.map_err(Refusal::unavailable)?.result;
        result.map(drop).map_err(|error| Refusal::from(error).context("could not store the secret"))
    }

    async fn confirm(&self) -> Result<(), Refusal> {
        self.handle.confirm().await.map_err(Refusal::unavailable)
    }

    fn agents_may_resolve(&self) -> bool {
        self.statistics.borrow().agents_may_resolve_secrets
    }
}
