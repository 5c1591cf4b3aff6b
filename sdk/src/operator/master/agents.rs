//! Connections to the agents of a cluster.

use std::time::Duration;

use http::HeaderValue;
use mezzo_access::{AuthChannel, AuthHeader};
use tokio::time::timeout;

use super::{Backend, Master};
use crate::error::{OperatorError, ServerKind};
use crate::operator::{Agent, agent_addresses};
use crate::v1;
use crate::v1::master::operator_client::OperatorClient;
use crate::v1::master::response::get_agents;
use crate::v1::master::{IssueAgentTokenRequest, IssueAgentTokenResponse};

const TOKEN_CALL_NAME: &str = "IssueAgentToken";

/// Time after which the direct connection is tried. It exceeds the master's timeout for connecting
/// to an agent.
const RELAY_TIMEOUT: Duration = Duration::from_secs(8);

impl Master {
    /// Connects to an agent that [`agents`](Self::agents) lists, through the leading master. Calls
    /// have this client's permissions, and the agent never sees its credential or token. Connect
    /// again after a call [is lost](OperatorError::is_lost), because the leader may have changed.
    ///
    /// Falls back to [`agent_directly`](Self::agent_directly) if the master is unavailable, or
    /// cannot use the agent.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if both ways fail.
    pub async fn agent(&self, agent: &get_agents::Agent) -> Result<Agent, OperatorError> {
        let refusal = match timeout(RELAY_TIMEOUT, self.agent_over_relay(agent)).await {
            Ok(Some(Ok(agent))) => return Ok(agent),
            Ok(Some(Err(refusal @ OperatorError::Refused { code: 401 | 403, .. }))) => {
                Some(refusal)
            }
            _ => None,
        };
        self.agent_directly(agent).await.map_err(|error| refusal.unwrap_or(error))
    }

    /// Like [`agent`](Self::agent), but without the fallback and its timeout. Returns `None` if no
    /// leader can be reached over gRPC.
    pub async fn agent_over_relay(
        &self,
        agent: &get_agents::Agent,
    ) -> Option<Result<Agent, OperatorError>> {
        let Backend::Grpc(leader) = &self.backend else { return None };
        let id = HeaderValue::try_from(&agent.agent_info.id.as_ref()?.value).ok()?;
        // Find the leader. Then open another connection to it, so that an unread stream cannot
        // block other calls.
        self.send_query(v1::master::call::Type::GetHealth).await.ok()?;
        let mut target = leader.target();
        target.identity =
            self.identity.with_auth_header(self.identity.auth_header().relayed_to(id));
        let channel = target.connect().await.ok()?;
        Some(Agent::over_relay(agent_addresses(agent).into_iter().next()?, channel).await)
    }

    /// Connects over gRPC to the agent's own port, which keeps large transfers away from the
    /// master.
    ///
    /// The agent never sees the caller's credential or token, because a compromised agent could use
    /// it for the whole cluster. Instead, the leading master issues a token that is valid for a few
    /// minutes, on this agent only. Connect again when the agent rejects that token
    /// ([`OperatorError::is_unauthenticated`]).
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the request for a token or the connection to the agent
    /// fails. [`is_not_found`](OperatorError::is_not_found) is true if the agent is not connected
    /// to the leading master.
    pub async fn agent_directly(&self, agent: &get_agents::Agent) -> Result<Agent, OperatorError> {
        let identity = match self.identity.auth_header().header() {
            Some(_) => {
                let id = agent.agent_info.id.clone().unwrap_or_default();
                let token = self.agent_token(id).await?;
                self.identity.with_auth_header(AuthHeader::from(token))
            }
            // The identity has no password or token that the agent could steal, so use it
            // unchanged. A TLS client certificate is safe to present, because the agent does not
            // learn its private key.
            None => self.identity.clone(),
        };
        Ok(Agent::connect_any(&identity, &agent_addresses(agent)).await?)
    }

    /// Requests a short-lived token from the leading master, with which this client authenticates
    /// to the agent. Returns `None` if the masters do not authenticate this client.
    async fn agent_token(
        &self,
        agent_id: v1::AgentId,
    ) -> Result<Option<HeaderValue>, OperatorError> {
        let leader = self.grpc(TOKEN_CALL_NAME)?;
        let request = IssueAgentTokenRequest { agent_id: Some(agent_id) };
        let send = |mut client: OperatorClient<AuthChannel>| {
            let request = request.clone();
            async move { client.issue_agent_token(request).await }
        };

        let answer = leader.call_operator(send).await;
        let IssueAgentTokenResponse { token } =
            answer.map_err(|status| self.status_error(TOKEN_CALL_NAME, status))?.into_inner();
        if token.is_empty() {
            return Ok(None);
        }

        let invalid = |_| OperatorError::Refused {
            server: ServerKind::Master,
            address: self.address.clone(),
            call: TOKEN_CALL_NAME.to_owned(),
            code: 500,
            message: "the token is not a valid HTTP header value".to_owned(),
        };
        let mut header = HeaderValue::from_str(&format!("Bearer {token}")).map_err(invalid)?;
        header.set_sensitive(true);
        Ok(Some(header))
    }
}
