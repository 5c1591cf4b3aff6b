//! Connects sessions and the relay (`mezzo-master-relay`) to the master.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use mezzo_access::{Caller, Lockout};
use mezzo_master_relay::{
    API_PATH, AgentRoute, Cluster, Follower, Registration, RelayError, TaskRoute,
};
use mezzo_proto::v1::state;
use tokio::sync::watch;

use crate::access::agent_keys::AgentKeys;
use crate::api::is_under;
use crate::leader::handle::Handle;
use crate::server::{Role, elected};
use crate::view::View;

/// Maximum number of leaders that a follower tries for one request: a lost leader and its
/// successor.
const LEADERS_MAX: usize = 2;

/// The relay's access to one term of the leader.
#[derive(Debug)]
pub(crate) struct LeaderState {
    pub(crate) view: View,
    pub(crate) handle: Handle,
    pub(crate) agent_keys: AgentKeys,
}

#[tonic::async_trait]
impl Cluster for LeaderState {
    fn agent(&self, id: &str) -> Option<AgentRoute> {
        Some(AgentRoute { key: self.agent_keys.get(id)?, address: self.view.agent_address(id)? })
    }

    fn task(&self, caller: &Caller, framework_id: &str, task_id: &str) -> Option<TaskRoute> {
        self.view.task_route(caller, framework_id, task_id)
    }

    fn frameworks(&self, name: &str) -> Vec<Registration> {
        self.view.registrations(name)
    }

    async fn state(
        &self,
        owner: Option<&str>,
        call: state::Call,
    ) -> Result<state::Response, RelayError> {
        let answer = self.handle.call_state(owner.map(str::to_owned), call).await;
        let result = answer.map_err(|_| RelayError::NoLeader)?.result;
        self.handle.confirm().await.map_err(|_| RelayError::NoLeader)?;
        result.map_err(|error| RelayError::Store(error.into()))
    }
}

/// Adds the middleware that resolves sessions on the leader, and forwards the page's requests on a
/// follower. It must run before the authentication.
pub(crate) fn add_middleware(
    router: Router,
    role: watch::Receiver<Role>,
    follower: Follower,
) -> Router {
    router.layer(from_fn(move |request: Request, next: Next| {
        let page =
            is_under(request.uri().path(), API_PATH).then(|| (role.clone(), follower.clone()));
        async move {
            match page {
                // Boxed, so that other requests do not pay for the size of this future.
                Some((role, follower)) => Box::pin(admit(role, follower, request, next)).await,
                None => Ok(next.run(request).await),
            }
        }
    }))
}

async fn admit(
    mut role: watch::Receiver<Role>,
    follower: Follower,
    mut request: Request,
    next: Next,
) -> Result<Response, RelayError> {
    // The leader sees only the follower's certificate, so this master's authentication must refuse
    // a revoked key.
    if request
        .extensions()
        .get::<Arc<Lockout>>()
        .is_some_and(|lockout| !lockout.admit_certificate())
    {
        return Ok(next.run(request).await);
    }

    let is_forwarded = Follower::restore_sender(&mut request);
    for _ in 0..LEADERS_MAX {
        let leader = match elected(&mut role).await {
            Role::Leading(_, relay, _) => return Ok(relay.admit(request, next).await),
            // Forward a request only once: during an election, two masters may each take the other
            // for the leader.
            Role::Following { .. } if is_forwarded => return Err(RelayError::NoLeader),
            Role::Following { leader } => leader.ok_or(RelayError::NoLeader)?,
        };

        let mut replaced = Box::pin(wait_for_replacement(role.clone(), leader.clone()));
        let connecting = follower.connect(&leader, request.extensions());
        let connection = tokio::select! {
            connection = connecting => connection?,
            // Nothing was sent yet, so the next leader can take the request.
            () = &mut replaced => continue,
        };
        return Follower::forward(connection, request, replaced).await;
    }
    Err(RelayError::NoLeader)
}

async fn wait_for_replacement(mut role: watch::Receiver<Role>, current: String) {
    let is_current = |role: &Role| {
        matches!(
            role,
            Role::Following { leader: Some(leader) } if *leader == current
        )
    };
    role.wait_for(|role| !is_current(role)).await.ok();
}
