//! The gRPC service behind `mezzo explain`, which explains offer decisions.

use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_master_allocator::{
    AgentGroup, Claim, ClaimStanding, Explanation, Obstacle, OfferHolder, Subject,
};
use mezzo_master_core::Answer;
use mezzo_proto::v1::master::allocation_server::Allocation;
use mezzo_proto::v1::master::claim::Standing;
use mezzo_proto::v1::master::{self as wire, ExplainRequest, ExplainResponse, agents_verdict};
use mezzo_types::{Now, ResourceName, Scalar};
use tonic::{Request, Response, Status};

use super::Context;
use super::refusal::to_grpc;
use super::scheduler_grpc::unavailable;

#[derive(Debug, Clone)]
pub(crate) struct Api {
    context: Context,
}

impl Api {
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }
}

#[tonic::async_trait]
impl Allocation for Api {
    async fn explain(
        &self,
        request: Request<ExplainRequest>,
    ) -> Result<Response<ExplainResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let handle = self.context.handle_for(request.get_ref())?;
        let subject = match request.into_inner().subject {
            Some(wire::explain_request::Subject::FrameworkId(id)) => Subject::Framework(id.into()),
            Some(wire::explain_request::Subject::Role(role)) => Subject::Role(role),
            Some(wire::explain_request::Subject::AgentId(id)) => Subject::Agent(id.into()),
            None => {
                let problem =
                    "the field 'subject' is missing: name the framework, role or agent to explain";
                return Err(Status::invalid_argument(problem));
            }
        };

        // An explanation reveals other frameworks, roles and quotas, so the caller must be allowed
        // to view all of them.
        let required = [Action::ViewFrameworks, Action::ViewRoles, Action::GetQuotas];
        if let Some(missing_action) = required.into_iter().find(|action| !caller.may_all(*action)) {
            let principal = caller.name().unwrap_or("anonymous");
            return Err(Status::permission_denied(format!(
                "Not authorized: '{principal}' lacks the permission {missing_action} for all {}, which is \
                 required to explain offer decisions",
                missing_action.objects()
            )));
        }

        let answer = handle.explain(subject).await.map_err(unavailable)?;
        self.context.handle.confirm().await.map_err(unavailable)?;
        match answer {
            Ok(Answer::Explanation(now, explanation, commits)) => {
                let mut response = response(now, *explanation);
                for claim in &mut response.claims {
                    claim.commits = commits.get(claim.framework_id.as_str()).cloned();
                }
                Ok(Response::new(response))
            }
            Ok(_) => Err(Status::internal(
                "internal error: the master produced a response of the wrong type for the explain \
                 request",
            )),
            Err(refusal) => Err(to_grpc(refusal)),
        }
    }
}

fn response(now: Now, explanation: Explanation) -> ExplainResponse {
    let Explanation { policy, claims, omitted, quotas, free, revocable, borrowed, inactive_agents } =
        explanation;
    let quotas = quotas.into_iter().map(|(role, usage)| wire::ConsumedQuota {
        role: role.to_string(),
        guarantees: amounts(usage.quota.guarantees.iter()),
        limits: amounts(usage.quota.limits.iter().map(|(name, limit)| (name, *limit))),
        consumed: amounts(usage.consumed.iter()),
        preemptible: usage.quota.preemptible,
    });

    ExplainResponse {
        claims: claims.into_iter().map(|claim| claim_to_wire(now, claim)).collect(),
        quotas: quotas.collect(),
        free: if free.is_empty() { String::new() } else { free.to_string() },
        inactive_agents,
        left_out: omitted,
        revocable: amounts(revocable.iter()),
        borrowed: amounts(borrowed.iter()),
        policy: policy.map(|period| wire::PolicyAge {
            age_seconds: now.since(period.since_ns).as_secs_f64(),
            remaining_seconds: period.until_ns.saturating_sub(now.mono_ns) as f64 / 1e9,
        }),
    }
}

fn claim_to_wire(now: Now, claim: Claim) -> wire::Claim {
    let (standing, before) = match claim.standing {
        ClaimStanding::Waiting { before } => (Standing::Waiting, before),
        ClaimStanding::Suppressed => (Standing::Suppressed, 0),
        ClaimStanding::Disconnected => (Standing::Disconnected, 0),
    };
    let (dominant_resource, dominant_share) = match claim.dominant {
        Some((name, share)) => (name.to_string(), share),
        None => (String::new(), 0.0),
    };

    wire::Claim {
        framework_id: claim.framework.to_string(),
        role: claim.role.to_string(),
        standing: standing.into(),
        before,
        weight: claim.weight,
        commits: None,
        offer_holders: claim.offer_holders.into_iter().map(holder_to_wire).collect(),
        dominant_resource,
        dominant_share,
        held: amounts(claim.held.iter()),
        policy: claim.policy,
        preemption: claim.preemption.map(|state| state.to_string()).unwrap_or_default(),
        agents: claim.agents.into_iter().map(|group| agent_group_to_wire(now, group)).collect(),
    }
}

/// Names every holder, because only a caller that may view all frameworks gets an explanation.
fn holder_to_wire(holder: OfferHolder) -> wire::OfferHolder {
    wire::OfferHolder {
        framework_id: holder.framework.to_string(),
        framework_name: holder.name,
        offers: holder.offers,
        held_for_seconds: holder.held_for.as_secs_f64(),
    }
}

fn agent_group_to_wire(now: Now, group: AgentGroup) -> wire::AgentsVerdict {
    use agents_verdict::Obstacle as WireObstacle;
    let refused_ns = match group.obstacle {
        Some(Obstacle::Refused { until_ns }) => until_ns.saturating_sub(now.mono_ns),
        _ => 0,
    };
    let obstacle = match group.obstacle {
        None => WireObstacle::None,
        Some(Obstacle::Gpus) => WireObstacle::Gpus,
        Some(Obstacle::Region) => WireObstacle::Region,
        Some(Obstacle::Condition) => WireObstacle::Condition,
        Some(Obstacle::BelowMinimum) => WireObstacle::TooLittle,
        Some(Obstacle::Limit) => WireObstacle::Limit,
        Some(Obstacle::Headroom) => WireObstacle::Headroom,
        Some(Obstacle::Refused { .. }) => WireObstacle::Refused,
        Some(Obstacle::Constraints) => WireObstacle::Constraints,
        Some(Obstacle::Demands) => WireObstacle::Demands,
        Some(Obstacle::Policy) => WireObstacle::Policy,
        Some(Obstacle::HeldBack) => WireObstacle::Kept,
    };

    wire::AgentsVerdict {
        obstacle: obstacle.into(),
        agents: group.agents,
        example_agent_id: group.example.to_string(),
        refused_for_seconds: refused_ns as f64 / 1e9,
    }
}

fn amounts<'a, M: FromIterator<(String, f64)>>(
    amounts: impl Iterator<Item = (&'a ResourceName, Scalar)>,
) -> M {
    amounts.map(|(name, amount)| (name.to_string(), amount.to_f64())).collect()
}
