//! `mezzo app move`, and the moves before a drain.
//!
//! A drain begins only after all moves have succeeded; otherwise no task is killed. The command
//! reactivates a drained agent for the moves, and gives up after three rounds if new sets keep
//! arriving. After an interruption, the moves with a storage continue, and the other moves are
//! cancelled.

use hyper::Method;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{PREFIX, VolumeState};
use mezzo_apps_model::backup::{DataSet, Operation, StartMove};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::operations;
use crate::app::client::{Client, RequestError, SchedulerFlag};
use crate::app::deploy::WaitFlags;
use crate::app::{Name, backup_facts, show, volumes};
use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{Failure, note, warn};
use crate::platform::interrupt::Interrupts;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
The data passes through the role's backup storage, and the apps stop only for the last changes. \
Without a storage, the data passes through this command, and the apps stop for the whole copy.")]
pub(in crate::app) struct MoveArguments {
    #[command(flatten)]
    app: Name,

    /// Name, address or id of the new agent [default: any suitable agent]
    #[arg(long, value_name = "AGENT")]
    to: Option<String>,

    /// Move only the volumes that are on this agent.
    #[arg(long, value_name = "AGENT")]
    from: Option<String>,

    /// Move only the set that has this volume, such as data, or `data[1]` of one replica.
    #[arg(long, value_name = "NAME")]
    volume: Option<String>,

    /// List the volumes that would move, and change nothing.
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    wait: WaitFlags,
}

pub(super) async fn run(client: &Client, arguments: MoveArguments) -> Result<(), Failure> {
    let MoveArguments { app, to, from, volume, dry_run, wait } = arguments;
    let id = app.find(client).await?;
    let request = StartMove {
        volume,
        from: agent_id(client, from.as_deref()).await?,
        to: destination(client, to.as_deref()).await?,
    };

    let moves = Moves::plan(client, id.clone(), request).await?;
    if moves.sets.is_empty() {
        return Err(Failure::new(format!("found no matching volumes of {id}"))
            .hint(format!("`mezzo app volumes ls {id}` lists the volumes and their hosts")));
    }

    if dry_run {
        let lines = moves.sets.iter().map(|set| format!("move {set}\n"));
        show::print(client, &moves.sets, &String::from_iter(lines))?;
        note("dry run: nothing was changed");
        return Ok(());
    }
    if !moves.needs_client {
        return operations::finish(client, moves.submit(false).await?, &wait).await;
    }

    if wait.has_timeout() {
        return Err(Failure::new("a move without a backup storage cannot outlast this command")
            .hint("leave out --wait-timeout, or set a storage with `mezzo backup storage set`"));
    }
    operations::conclude(client, &moves.carry_out().await?).await
}

/// Accepts all names of an agent that `mezzo drain` accepts.
async fn agent_id(client: &Client, name: Option<&str>) -> Result<Option<String>, Failure> {
    let Some(name) = name else { return Ok(None) };
    Ok(Some(find::agent_id(&client.global.connect().await?, name).await?.value))
}

/// Like [`agent_id`], for the agent of new volumes. The scheduler would only see that a drained
/// agent makes no offers.
pub(super) async fn destination(
    client: &Client,
    name: Option<&str>,
) -> Result<Option<String>, Failure> {
    let Some(name) = name else { return Ok(None) };
    let master = client.global.connect().await?;
    let id = find::agent_id(&master, name).await?;

    let agents = master.agents().await?.agents;
    let agent = agents.iter().find(|agent| agent.agent_info.id.as_ref() == Some(&id));
    if agent.is_some_and(find::is_inactive) {
        return Err(Failure::new(format!("{name} is drained or deactivated"))
            .hint(format!("choose another agent, or run `mezzo reactivate {name}`")));
    }
    Ok(Some(id.value))
}

/// A request that the scheduler has accepted in a dry run.
struct Moves<'a> {
    client: &'a Client,
    id: PathId,
    request: StartMove,
    sets: Vec<DataSet>,
    /// True if the role of a set has no storage.
    needs_client: bool,
}

impl<'a> Moves<'a> {
    async fn plan(client: &'a Client, id: PathId, request: StartMove) -> Result<Self, Failure> {
        let states = backup_facts::fetch(client, &id).await?;
        let mut moves = Moves { client, id, request, sets: Vec::new(), needs_client: false };

        moves.sets = moves.submit(true).await?;
        moves.needs_client = states.iter().any(|state| {
            !state.has_storage && moves.sets.iter().any(|set| set.role == state.set.role)
        });
        Ok(moves)
    }

    async fn submit<T: DeserializeOwned>(&self, dry_run: bool) -> Result<Vec<T>, RequestError> {
        let path = format!("{PREFIX}/move{}?dryRun={dry_run}", self.id);
        self.client.call(Method::POST, &path, Some(json!(self.request))).await
    }

    /// Starts the moves, and returns them once they have ended.
    async fn carry_out(&self) -> Result<Vec<Operation>, Failure> {
        let client = self.client;
        if !self.needs_client {
            return operations::follow(client, self.submit(false).await?).await;
        }

        warn(
            "the role has no backup storage, so the data passes through this command, and the \
             apps are down until the copy ends",
        );
        let mut interrupts = Interrupts::listen()?;
        let started: Vec<Operation> = self.submit(false).await?;
        tokio::select! {
            ended = operations::attend(client, started.clone()) => return ended,
            _ = interrupts.next() => {}
        }

        // The apps would otherwise stay down until the scheduler misses this client.
        for operation in started.iter().rev() {
            // The scheduler refuses this for a move that has switched already.
            let _ = operations::cancel(client, &operation.id).await;
        }
        Err(Failure::new("the move was interrupted")
            .hint("`mezzo app operations` shows which volumes have moved"))
    }
}

/// The sets on an agent that is to be drained.
pub(crate) struct AgentSets {
    client: Client,
    agent_id: String,
}

impl AgentSets {
    pub(crate) async fn open(global: &Global, agent_id: &str) -> Result<AgentSets, Failure> {
        let client = Client::for_apps(global, SchedulerFlag::from_environment()).await?;
        Ok(AgentSets { client, agent_id: agent_id.to_owned() })
    }

    /// Returns the sets that are on the agent now. Fails if the scheduler would refuse to move
    /// them, so a set that the caller may not see is never overlooked.
    pub(crate) async fn movable(&self) -> Result<Vec<DataSet>, Failure> {
        Ok(self.plan().await?.sets)
    }

    /// Moves all sets to other agents. Fails if a set has stayed.
    pub(crate) async fn move_all(&self) -> Result<(), Failure> {
        operations::conclude(&self.client, &self.plan().await?.carry_out().await?).await
    }

    /// Names the volumes that stay on `host` without a copy: those of former instances.
    pub(crate) async fn warn_about_kept_volumes(&self, host: &str) -> Result<(), Failure> {
        let all = volumes::list(&self.client, &PathId::root()).await?;
        for kept in all.iter().filter(|kept| kept.host == host && kept.state == VolumeState::Kept) {
            if !kept.is_superseded(&all) {
                let retention = volumes::retention(kept, self.client.machines().await);
                warn(&format!("{retention}, which no instance uses"));
            }
        }
        Ok(())
    }

    async fn plan(&self) -> Result<Moves<'_>, Failure> {
        let request = StartMove { from: Some(self.agent_id.clone()), ..StartMove::default() };
        Moves::plan(&self.client, PathId::root(), request).await
    }
}
