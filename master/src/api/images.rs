//! The gRPC service with which a scheduler has an agent resolve or download an image, or check a
//! launch. The calls bypass the leader loop, and the master stores nothing.
//!
//! `slots` limits the calls, `agents` chooses the agents, and `link` talks to one agent.

mod agents;
mod error;
mod link;
mod slots;

#[cfg(test)]
mod tests;

use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_http_server::Budget;
use mezzo_master_core::Refusal;
use mezzo_proto::internal::v1::PrepareImage;
use mezzo_proto::memory_of;
use mezzo_proto::v1::master::images_server::Images;
use mezzo_proto::v1::master::{PrepareImageRequest, PrepareImageResponse};
use mezzo_types::{SECRET_BYTES_MAX, validate_role};
use tonic::{Request, Response, Status};

use super::Context;
use super::refusal::to_grpc;
pub(crate) use agents::ImageAgents;
pub(super) use link::{ImageAnswers, ImageLink};
use slots::Slots;

/// Maximum size of a request; enough for the largest pull secret.
pub(super) const REQUEST_BYTES_MAX: usize = SECRET_BYTES_MAX + (32 << 10);

#[derive(Debug)]
pub(crate) struct Api {
    agents: ImageAgents,
    slots: Slots,
    budget: Budget,
}

impl Api {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            agents: context.image_agents.clone(),
            slots: Slots::default(),
            budget: context.budget.clone(),
        }
    }
}

#[tonic::async_trait]
impl Images for Api {
    async fn prepare(
        &self,
        request: Request<PrepareImageRequest>,
    ) -> Result<Response<PrepareImageResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let request = request.into_inner();
        check(&caller, &request).map_err(to_grpc)?;

        let memory = self.budget.charge(memory_of(&request))?;
        let PrepareImageRequest { role, image, download, agent_ids, inspect, launch } = request;
        let principal = caller.principal().unwrap_or_default();
        let slot = match self.slots.take(&principal, &role) {
            Ok(slot) => slot,
            Err(error) => return Ok(Response::new(error.into())),
        };

        // The agent goes on if the caller leaves, so a separate task holds the slot until the end.
        let agents = self.agents.clone();
        let request = PrepareImage {
            principal,
            role,
            image,
            download,
            inspect,
            launch,
            ..PrepareImage::default()
        };
        let call = tokio::spawn(async move {
            let _held = (slot, memory);
            match &agent_ids[..] {
                [agent_id] if download || request.launch.is_some() => {
                    agents.download(request, agent_id).await
                }
                preferred => agents.resolve(request, preferred).await,
            }
        });

        let answer = call.await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(answer.unwrap_or_else(PrepareImageResponse::from)))
    }
}

/// Authorizes and validates a request. A principal that may subscribe to a role can use the role's
/// logins in launches too.
fn check(caller: &Caller, request: &PrepareImageRequest) -> Result<(), Refusal> {
    caller.check(Action::RegisterFrameworks, Some(&request.role))?;
    validate_role(&request.role).map_err(Refusal::invalid)?;

    if request.image.is_none() && request.launch.is_none() {
        return Err(Refusal::missing("image"));
    }
    let count = request.agent_ids.len();
    if (request.download || request.launch.is_some()) && count != 1 {
        return Err(Refusal::invalid(format!(
            "agent_ids has {count} entries: a download or a launch needs exactly one agent"
        )));
    }
    Ok(())
}
