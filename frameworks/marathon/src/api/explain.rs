//! `/mezzo/v1/explain`. The core explains the offers that it declined; only the master knows why it makes no offer.

use mezzo_marathon_model::api::Explanation;
use mezzo_scheduler_shell::DispatchError;
use mezzo_sdk::v1::master::ExplainResponse;
use mezzo_sdk::v1::master::agents_verdict::Obstacle;
use mezzo_sdk::v1::master::explain_request::Subject;

use super::{ApiError, Call, Permissions, Reply, response};
use crate::leader::Handle;

/// Half of the precision of resources.
const ROUNDING_ERROR: f64 = 0.0005;

pub(super) async fn explain(leader: &Handle, call: Call) -> Reply {
    let reading = leader.read(move |state| {
        let (core, now, app) = (&state.core, state.now(), call.visible_app(state)?);
        let explanation = core
            .explain(now, &app.id, |other| call.caller.may_view(other))
            .ok_or(DispatchError::Internal)?;
        let wants_offers =
            core.queue(now).any(|entry| entry.app.id == app.id && entry.delay.is_zero());
        let total = app.instance_resources();
        let mut needs = vec![
            ("cpus", total.cpus),
            ("mem", total.mem),
            ("disk", total.disk),
            ("gpus", f64::from(total.gpus)),
        ];
        needs.retain(|(name, _)| offers_lacked(&explanation, name));
        let is_incomplete = explanation.agents.is_empty() || !needs.is_empty();
        let asks_master = wants_offers && is_incomplete && state.master.is_some();
        let framework = core.framework_id().filter(|_| asks_master).map(ToString::to_string);
        Ok::<_, ApiError>((explanation, framework, app.role.clone(), needs))
    });
    let (mut explanation, framework, role, needs) = reading.await??;
    // The masters' ACLs may deny the question; the core's explanation is then all there is.
    if let Some(framework) = framework
        && let Ok(answer) = leader.master.explain(Subject::FrameworkId(framework)).await
    {
        if explanation.agents.is_empty() {
            explanation.summary = format!("{}: {}", explanation.summary, obstacles(&answer, &role));
        } else if let Some(quota) = blocking_quota(&answer, &role, &needs) {
            explanation.summary = format!("{}; {quota}", explanation.summary);
        }
    }
    Ok(response::json(&explanation))
}

fn offers_lacked(explanation: &Explanation, resource: &str) -> bool {
    let cause = format!("not enough {resource}");
    explanation.agents.iter().any(|agent| agent.reason.contains(&cause))
}

/// Names the limit that keeps offers smaller than `needs`. Omits the amounts, which the caller may not be allowed to view.
fn blocking_quota(answer: &ExplainResponse, role: &str, needs: &[(&str, f64)]) -> Option<String> {
    let role = role.split('/').next()?;
    let quota = answer.quotas.iter().find(|quota| quota.role == role)?;
    let (name, _) = needs.iter().copied().find(|&(name, needed)| {
        let consumed = quota.consumed.get(name).copied().unwrap_or_default();
        quota.limits.get(name).is_some_and(|&limit| consumed + needed > limit + ROUNDING_ERROR)
    })?;
    Some(format!("a new instance would exceed the quota limit for {name} of the role '{role}'"))
}

fn obstacles(answer: &ExplainResponse, role: &str) -> String {
    let Some(claim) = answer.claims.iter().find(|claim| claim.role == role) else {
        return format!(
            "check that the masters' ACLs let the scheduler use and view the role '{role}'"
        );
    };
    let counts = claim.agents.iter().map(|verdict| (verdict.agents, describe(verdict.obstacle())));
    let counts = counts.chain([(answer.inactive_agents, "deactivated, draining or disconnected")]);
    let phrases = Vec::from_iter(counts.filter_map(|(count, state)| match count {
        0 => None,
        1 => Some(format!("1 agent is {state}")),
        _ => Some(format!("{count} agents are {state}")),
    }));
    if phrases.is_empty() { "no agent has free resources".to_owned() } else { phrases.join(", ") }
}

fn describe(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::None | Obstacle::Refused => "due to be offered",
        Obstacle::TooLittle => "almost full or reserved for other roles",
        Obstacle::Limit => "withheld because the role has reached its quota limit",
        Obstacle::Headroom => "kept free for the quota guarantees of other roles",
        Obstacle::Kept => "held back for another framework",
        Obstacle::Policy => "excluded by the allocation policy",
        Obstacle::Gpus | Obstacle::Region | Obstacle::Constraints => {
            "not available to the scheduler"
        }
    }
}
