//! Runs the task of a build, and has agents keep its image.
//!
//! The client is a framework, so a build needs the permissions of `mezzo run -i --image`. If the
//! agent with the cache makes no offer within 2 s, any agent may build. Without room, the build
//! fails after 30 s.
//!
//! The master kills the task 15 s after it has lost the client. The command fails as soon as the
//! master suspects the agent. A build whose sources have arrived outlasts a restart of the agent,
//! and a failover.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mezzo_apps_model::built::{BuildTaskId, KeepImage, KeptImage};
use mezzo_builds::{BuildFailure, BuildTask, BuiltImage, FailureKind, Outcome};
use mezzo_sdk::v1::task_status::Reason;
use mezzo_sdk::v1::{AgentId, TaskState, TaskStatus};
use mezzo_sdk::{Image, Secret, Task, Volume};
use mezzo_text::OutOfMemory;
use mezzo_types::{AgentProblems, ProblemKind, SecretName};
use tokio::time::{sleep, timeout};

use super::archive::Summary;
use super::names::abbreviate_images;
use super::sources::Sources;
use super::upload::Upload;
use crate::app::client::Client;
use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{Failure, note, warn};
use crate::platform::interrupt::Interrupts;
use crate::task::run::{
    AgentChoice, DEFAULT_CPUS, Output, SoleTask, failure_message, field_is, parse_memory,
    random_suffix,
};
use crate::task::session::Target;

/// Megabytes that a build reserves by default, so that it fits into a cluster that is nearly full.
/// It may use more. If the machine runs short, the kernel kills the task that is farthest above its
/// reservation.
const MEMORY_MB: f64 = 64.0;

/// The only architecture whose agents have a package of Buildah.
const ARCHITECTURE: &str = "x86_64";

/// Time in which a stopped build can leave its cache in order.
const KILL_GRACE: Duration = Duration::from_secs(10);

/// Time for which a build that has filled the disk waits for the agent's account of that disk.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(8);
const ADVICE_INTERVAL: Duration = Duration::from_millis(250);

/// The flags that affect the task of a build, but not its image.
#[derive(Debug, Default, clap::Args)]
pub(super) struct BuilderFlags {
    /// Memory to reserve for the build, which is then also its limit [default: reserve 64M, and use
    /// more while the machine has room]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    pub(super) mem: Option<f64>,

    /// Name, address or id of the agent to build on.
    #[arg(skip)]
    pub(super) agent: Option<String>,
}

pub(super) struct Builder<'b> {
    client: &'b Client,
    role: &'b str,
    sources: &'b Sources,
    flags: &'b BuilderFlags,
}

impl<'b> Builder<'b> {
    pub(super) fn new(
        client: &'b Client,
        role: &'b str,
        sources: &'b Sources,
        flags: &'b BuilderFlags,
    ) -> Self {
        Builder { client, role, sources, flags }
    }

    /// Builds the image, preferably on the agent with the id `last_builder`. No task remains
    /// afterwards, also after a failure or Ctrl-C.
    pub(super) async fn run(&self, last_builder: Option<String>) -> Result<BuiltImage, Failure> {
        let name = self.sources.name();
        let failed = |failure: Failure| failure.context(&format!("could not build {name}"));
        let started_at = Instant::now();

        // Until the first offer is accepted, the death of this process leaves no task behind.
        let mut task = self.submit(last_builder).await.map_err(failed)?;
        let mut interrupts = Interrupts::listen()?;
        let outcome = tokio::select! {
            kept = self.attend(&mut task) => {
                interrupts.restore_default();
                kept.map_err(failed)
            }
            // The handlers stay, because timeout(1) and CI runners send further signals, which
            // would prevent the removal.
            signal = interrupts.next() => {
                Err(Failure::interrupted(format!("the build of {name} was interrupted"), signal))
            }
        };
        task.remove().await;

        let KeptImage { image, mut holders, .. } = outcome?;
        holders.retain(|holder| holder.state.serves());

        let short = abbreviate_images(&image.to_string());
        let seconds = started_at.elapsed().as_secs_f64();
        let copies = if holders.len() == 1 { "a copy" } else { "copies" };
        let hosts = Vec::from_iter(holders.into_iter().map(|holder| holder.name)).join(", ");
        note(&format!("built {name} as {short} in {seconds:.1} s, with {copies} on {hosts}"));
        Ok(image)
    }

    async fn submit(&self, last_builder: Option<String>) -> Result<SoleTask, Failure> {
        let global = &self.client.global;
        let master = global.connect().await?;

        let mut choice = AgentChoice::default();
        choice.required.push(field_is("@arch", ARCHITECTURE)?);
        if let Some(agent) = &self.flags.agent {
            let id = find::agent_id(&master, agent).await?;
            choice.required.push(field_is("@agent", &id.value)?);
        } else if let Some(id) = last_builder {
            choice.preferred = Some(field_is("@agent", &id)?);
        }

        // A user may be allowed to launch tasks, but not to list secrets.
        let secrets = master.list_secrets(Some(self.role)).await.unwrap_or_else(|error| {
            warn(&format!("the build gets none of the role's registry logins: {error}"));
            Vec::new()
        });
        let names = secrets.into_iter().map(|secret| secret.name);
        let logins = names.filter(|name| is_registry_login(name));

        let framework = format!("mezzo build {}", self.sources.name());
        SoleTask::submit(global, framework, self.role, self.task(logins), choice).await
    }

    /// Describes the task. `logins` are the names of the role's secrets for registries.
    fn task(&self, logins: impl Iterator<Item = String>) -> Task {
        let name = format!("build-{}", self.sources.name());
        let mut image = Image::named(BuildTask::IMAGE).always_pull();
        for capability in BuildTask::CAPABILITIES {
            image = image.option("cap-add", capability);
        }

        let mut task = Task::command(format!("{name}-{}", random_suffix()), name)
            .image(image)
            .argv([BuildTask::PROGRAM])
            .cpus(DEFAULT_CPUS)
            .cpu_limit(f64::INFINITY)
            .mem(self.flags.mem.unwrap_or(MEMORY_MB))
            .mem_limit(self.flags.mem.unwrap_or(f64::INFINITY))
            .network(BuildTask::NETWORK)
            .volume(Volume::named(BuildTask::CACHE_VOLUME, BuildTask::CACHE_PATH).no_copy())
            .open_stdin()
            .termination_message()
            .kill_grace(KILL_GRACE);

        for (index, login) in logins.enumerate() {
            let path = format!("{}/{index}", BuildTask::LOGINS_PATH);
            task = task.secret_file(path, Secret::named(&login));
        }
        task
    }

    /// Takes the task from its launch until agents keep its image.
    async fn attend(&self, task: &mut SoleTask) -> Result<KeptImage, Failure> {
        let status = task.next_status().await?;
        let (TaskState::TaskRunning, Some(agent)) = (status.state(), task.agent()) else {
            return Err(explain(&status));
        };
        let agent_id = agent.id.to_proto();
        let host = agent.name().to_owned();

        let Summary { files, bytes, .. } = self.sources.summary();
        let noun = if *files == 1 { "file" } else { "files" };
        let size = mezzo_text::bytes(*bytes);
        note(&format!("building {} on {host}, from {files} {noun} ({size})", self.sources.name()));

        let global = &self.client.global;
        let framework_id = task.framework_id();
        let task_id = task.task_id();
        let output = Output::start_on_stderr(
            global.clone(),
            agent_id.clone(),
            framework_id.clone(),
            task_id.clone(),
        );
        let master = global.connect().await?;
        let agent = find::agent(&master, &agent_id).await?;
        let upload =
            Upload { target: Target { master, agent, framework_id, task_id }, host: &host };

        let build = async {
            let status = task.next_status().await?;
            output.finish(false).await;
            match (status.state(), failure_of(&status)) {
                (TaskState::TaskFinished, _) => Ok(()),
                (_, Some(failure)) if failure.kind == FailureKind::DiskFull => {
                    Err(add_disk_advice(Failure::of(&failure), global, &agent_id).await)
                }
                _ => Err(explain(&status)),
            }
        };
        let sent = upload.run(Arc::clone(self.sources.input()), build).await?;

        // A file may have changed since the lookup, so the image gets the hash of the sent files.
        let request = KeepImage {
            role: self.role.to_owned(),
            name: self.sources.name().to_owned(),
            source_hash: sent.hash,
            task: BuildTaskId {
                agent_id: agent_id.value,
                framework_id: task.framework_id().value,
                task_id: task.task_id().value,
            },
        };
        Ok(self.client.keep_image(&request).await?)
    }
}

/// Describes the end of a task that has left no image.
fn explain(status: &TaskStatus) -> Failure {
    let memory_hint = "`mezzo images build --mem SIZE` reserves memory for a build";
    let message = failure_message("the task", status).unwrap_or("the task ended early".to_owned());
    if OutOfMemory::of(status).is_some() {
        return Failure::new(message).hint(memory_hint);
    }
    failure_of(status).map_or_else(|| Failure::new(message), |failure| Failure::of(&failure))
}

fn failure_of(status: &TaskStatus) -> Option<BuildFailure> {
    // The agent's own message has remedies that a build cannot follow.
    if status.reason() == Reason::ContainerLimitationDisk {
        return Some(FailureKind::DiskFull.because("the agent has stopped the build"));
    }

    match Outcome::parse(status.data.as_deref()?)? {
        Outcome::Failed(failure) => Some(failure),
        Outcome::Succeeded => None,
    }
}

/// Adds the largest users of the disk, which the agent reports once the build's files are gone.
async fn add_disk_advice(failure: Failure, global: &Global, agent: &AgentId) -> Failure {
    let advice = async {
        let master = global.connect().await.ok()?;
        loop {
            let list = master.agents().await.ok()?;
            let condition = list.conditions.iter().find(|condition| condition.agent_id == *agent);
            let problems = condition.map(|it| AgentProblems::from_proto(&it.problems));
            if let Some(advice) = problems.unwrap_or_default().get(&ProblemKind::NoRoom) {
                return Some(advice.to_owned());
            }
            sleep(ADVICE_INTERVAL).await;
        }
    };

    match timeout(ADVICE_TIMEOUT, advice).await {
        Ok(Some(advice)) => failure.hint(advice),
        _ => failure,
    }
}

fn is_registry_login(secret: &str) -> bool {
    secret
        .split_once('/')
        .is_some_and(|(_, host)| SecretName::of_registry_login(host).name == secret)
}
