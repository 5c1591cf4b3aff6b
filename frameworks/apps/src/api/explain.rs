//! `/mezzo/v1/explain`. The core explains the offers that it declined; only the master knows why it
//! makes no offer.

use mezzo_authorization::Action;
use mezzo_scheduler_shell::{DispatchError, describe_offer_holders};
use mezzo_sdk::v1::master::agents_verdict::Obstacle;
use mezzo_sdk::v1::master::explain_request::Subject;
use mezzo_sdk::v1::master::{Claim, ExplainResponse};

use super::{ApiError, Call, Permissions, Reply, response};
use crate::leader::Handle;
use crate::view::RouteView;

pub(super) async fn explain(leader: &Handle, call: Call) -> Reply {
    let may_name_frameworks = call.caller.may_all(Action::ViewFrameworks);
    let reading = leader.read(move |state| {
        let core = &state.core;
        let app = call.visible_app(state)?;
        let mut explanation = core
            .explain(state.now(), &app.id, |other| call.caller.may_view(other))
            .ok_or(DispatchError::Internal)?;
        call.caller.values([&app.id]).apply(&mut explanation);

        let asks_master = core.waits_for_offers(&app.id) && state.master.is_some();
        let framework =
            if asks_master { core.framework_id().map(ToString::to_string) } else { None };
        let route_warning = RouteView::new(state).warning(&app.id);
        Ok::<_, ApiError>((explanation, framework, app.role.clone(), route_warning))
    });
    let (mut explanation, framework, role, route_warning) = reading.await??;

    // The masters' ACLs may deny the question; the core's explanation is then all there is.
    if let Some(framework) = framework
        && let Ok(answer) = leader.master.explain(Subject::FrameworkId(framework)).await
    {
        let claim = answer.claims.iter().find(|claim| claim.role == role);
        let holders = claim.and_then(|claim| describe_offer_holders(claim, may_name_frameworks));
        if explanation.agents.is_empty() {
            let cause = match claim {
                Some(claim) => obstacles(&answer, claim, holders),
                None => format!(
                    "check that the masters' ACLs let the scheduler use and view the role '{role}'"
                ),
            };
            explanation.summary = format!("{}: {cause}", explanation.summary);
        } else {
            for phrase in claim.and_then(unoffered_agents).into_iter().chain(holders) {
                explanation.summary = format!("{}; {phrase}", explanation.summary);
            }
        }
    }

    if let Some(warning) = route_warning {
        explanation.summary = format!("{}; {warning}", explanation.summary);
    }
    Ok(response::json(&explanation))
}

/// In a large cluster, the core sees only a few of the agents that do not fit.
fn unoffered_agents(claim: &Claim) -> Option<String> {
    let verdict = claim.agents.iter().find(|verdict| verdict.obstacle() == Obstacle::Demands)?;
    let cause = describe(Obstacle::Demands);
    Some(format!("{} more not offered, and not in these figures: {cause}", verdict.agents))
}

fn obstacles(answer: &ExplainResponse, claim: &Claim, holders: Option<String>) -> String {
    let counts = claim.agents.iter().map(|verdict| (verdict.agents, describe(verdict.obstacle())));
    let counts = counts.chain([(answer.inactive_agents, "deactivated, draining or disconnected")]);

    let mut phrases = Vec::from_iter(holders);
    for (count, state) in counts {
        match count {
            0 => {}
            1 => phrases.push(format!("1 agent is {state}")),
            _ => phrases.push(format!("{count} agents are {state}")),
        }
    }

    if phrases.is_empty() {
        "no connected agent has free resources".to_owned()
    } else {
        phrases.join(", ")
    }
}

fn describe(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::None | Obstacle::Refused => "due to be offered",
        Obstacle::TooLittle => "almost full or reserved for other roles",
        Obstacle::Limit => "withheld because the role has reached its quota limit",
        Obstacle::Headroom => "kept free for the quota guarantees of other roles",
        Obstacle::Kept => "held back for another framework",
        Obstacle::Condition => "not answering or shutting down",
        Obstacle::Demands => "too small, too full or excluded by constraints",
        Obstacle::Policy => "excluded by the allocation policy",
        Obstacle::Gpus | Obstacle::Region | Obstacle::Constraints => {
            "not available to the scheduler"
        }
    }
}
