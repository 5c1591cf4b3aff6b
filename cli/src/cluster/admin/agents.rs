//! `mezzo drain`, `mezzo deactivate`, `mezzo reactivate`.

use std::time::Duration;

use mezzo_harms::{Action, HarmKind, Impact, StoppedInstance};
use mezzo_sdk::Master;
use mezzo_sdk::v1::AgentId;
use mezzo_sdk::v1::master::{Call, call};

use super::call_of;
use super::evacuation::Evacuation;
use crate::app::{SoleImages, warn_about_quota_limits};
use crate::arguments::Global;
use crate::arguments::values::positive_duration;
use crate::client::find;
use crate::client::impact::Schedulers;
use crate::cluster::sole_copies::{self, Departure};
use crate::output::failure::{Failure, note};
use crate::output::machines::Machines;
use crate::output::{self, Format, Row};

#[derive(Debug, clap::Args)]
#[command(after_help = "To stop instances that cannot move, pass --allow-downtime.")]
pub(crate) struct DrainArguments {
    /// The agent's name, address or id, as `mezzo agents` shows it.
    agent: String,

    /// Kill the tasks at once. By default, frameworks first start replacements on other agents.
    #[arg(long)]
    now: bool,

    /// The default.
    #[arg(long, conflicts_with = "now", hide = true)]
    graceful: bool,

    /// Maximum time that frameworks have for starting replacements.
    #[arg(long, value_name = "TIME", default_value = "10m", conflicts_with = "now", value_parser = positive_duration)]
    deadline: Duration,

    /// First move the volumes of apps to other agents, and wait for that. If a move fails, exit
    /// with 1 and kill no task.
    #[arg(long)]
    move_volumes: bool,

    /// Maximum time between the stop signal and SIGKILL; overrides longer grace periods of tasks.
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    max_grace: Option<Duration>,

    /// Mark the agent as permanently gone once all its tasks have ended.
    #[arg(long)]
    mark_gone: bool,

    /// Let --mark-gone proceed without waiting for other copies of built images.
    #[arg(long, requires = "mark_gone")]
    force: bool,

    /// List the instances that cannot move to another agent, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn drain(global: &Global, arguments: DrainArguments) -> Result<(), Failure> {
    let DrainArguments { agent, now, deadline, move_volumes, max_grace, mark_gone, force, .. } =
        &arguments;
    let master = global.connect().await?;
    let agent_id = find::agent_id(&master, agent).await?;
    let id = agent_id.value.clone();
    let name = Machines::fetch(global).await.of_agent(&id).to_owned();
    if arguments.dry_run {
        return preview(global, &master, &agent_id, &arguments).await;
    }

    if *move_volumes {
        let evacuation = Evacuation::open(global, &master, &agent_id).await?;
        Schedulers::new(global, &master).confirm(&drain_action(&agent_id, true), false).await?;
        evacuation.run().await?;
    }

    // A drained agent still serves its images, so only --mark-gone must wait before the drain.
    let mut sole_images = SoleImages::find(global, &master, &id).await;
    if *mark_gone
        && let Some(images) = sole_images.take()
        && !force
        && !global.consent.delete_data
    {
        let hint = "nothing was drained; remove the cause, or drain without --mark-gone";
        images.wait().await.map_err(|failure| failure.hint(hint))?;
    }

    let forecast = async || impact_of_drain(global, &master, &agent_id, false, *mark_gone).await;
    while global.consent.obtain(&forecast().await?.harms, false).await? {}

    let drain = call::DrainAgent {
        agent_id,
        max_grace_period: max_grace.and_then(|grace| grace.try_into().ok()),
        mark_gone: Some(*mark_gone),
        move_timeout: if *now { None } else { (*deadline).try_into().ok() },
    };
    master.invoke(Call { drain_agent: Some(drain), ..call_of(call::Type::DrainAgent) }).await?;

    note(&format!("agent {name} is draining; `mezzo agents` shows when it is drained"));
    if !now {
        note(&format!(
            "frameworks move their tasks first; until then, `mezzo reactivate {agent}` cancels the drain"
        ));
        warn_about_quota_limits(global, &master).await;
    }

    if let Some(images) = sole_images {
        let hint = "the drain continues, but do not remove the machine yet; remove the cause, and \
                    repeat the command";
        images.wait().await.map_err(|failure| failure.hint(hint))?;
    }
    Ok(())
}

fn drain_action(agent_id: &AgentId, moves_volumes: bool) -> Action {
    Action::Drain { agent_id: agent_id.value.clone(), moves_volumes, together_with: Vec::new() }
}

async fn impact_of_drain(
    global: &Global,
    master: &Master,
    agent_id: &AgentId,
    moves_volumes: bool,
    marks_gone: bool,
) -> Result<Impact, Failure> {
    let action = drain_action(agent_id, moves_volumes);
    let mut impact = Schedulers::new(global, master).impact(&action).await?;

    if marks_gone {
        let (mut losses, _) =
            sole_copies::losses(global, master, agent_id, Departure::AfterDrain).await?;
        losses.retain(|harm| !impact.harms.contains(harm));
        impact.harms.extend(losses);
    }
    Ok(impact)
}

/// Lists the instances that cannot move. Fails if the list is incomplete.
async fn preview(
    global: &Global,
    master: &Master,
    agent_id: &AgentId,
    arguments: &DrainArguments,
) -> Result<(), Failure> {
    let moves_volumes = arguments.move_volumes;
    if moves_volumes {
        Evacuation::open(global, master, agent_id).await?.preview().await?;
    }
    if let Some(images) = SoleImages::find(global, master, &agent_id.value).await {
        images.preview();
    }

    // The losses after a move are unknown before it.
    let marks_gone = arguments.mark_gone && !moves_volumes;
    let Impact { harms, stopped, .. } =
        impact_of_drain(global, master, agent_id, moves_volumes, marks_gone).await?;
    if global.output == Format::Json || !stopped.is_empty() {
        output::print(global.output, &stopped)?;
    }
    for line in global.consent.preview(&harms, false).lines() {
        note(line);
    }

    if harms.iter().any(|harm| harm.kind == HarmKind::Unchecked) {
        let hint = "`mezzo status` checks the schedulers";
        return Err(Failure::new("the list is incomplete").hint(hint));
    }
    match stopped.len() {
        0 => note("dry run: found no instance that cannot move"),
        1 => note("dry run: this instance cannot move, so a drain would take it down"),
        _ => note("dry run: these instances cannot move, so a drain would take them down"),
    }
    Ok(())
}

impl Row for StoppedInstance {
    const HEADINGS: &'static [&'static str] = &["KIND", "NAME", "INSTANCE", "REASON"];

    fn cells(&self) -> Vec<String> {
        vec![self.kind.clone(), self.name.clone(), self.instance.clone(), self.reason.clone()]
    }
}

pub(crate) async fn deactivate(global: &Global, agent: &str) -> Result<(), Failure> {
    let master = global.connect().await?;
    let agent_id = find::agent_id(&master, agent).await?;
    let name = Machines::fetch(global).await.of_agent(&agent_id.value).to_owned();
    master.invoke(deactivation(agent_id)).await?;
    note(&format!("agent {name} gets no new tasks; its current tasks keep running"));
    Ok(())
}

pub(crate) async fn reactivate(global: &Global, agent: &str) -> Result<(), Failure> {
    let master = global.connect().await?;
    let agent_id = find::agent_id(&master, agent).await?;
    let name = Machines::fetch(global).await.of_agent(&agent_id.value).to_owned();
    master.invoke(reactivation(agent_id)).await?;
    note(&format!("agent {name} is reactivated and can receive new tasks"));
    Ok(())
}

pub(super) fn deactivation(agent_id: AgentId) -> Call {
    let request = call::DeactivateAgent { agent_id };
    Call { deactivate_agent: Some(request), ..call_of(call::Type::DeactivateAgent) }
}

pub(super) fn reactivation(agent_id: AgentId) -> Call {
    let request = call::ReactivateAgent { agent_id };
    Call { reactivate_agent: Some(request), ..call_of(call::Type::ReactivateAgent) }
}
