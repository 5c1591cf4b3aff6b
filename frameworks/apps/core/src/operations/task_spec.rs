//! The translation of a step into a task.

use std::time::Duration;

use mezzo_apps_model::backup::RoleStorage;
use mezzo_apps_volumes::{Copying, Grant};
use mezzo_backups::{Action, Repository, Step, Volume, Writer};
use mezzo_proto::v1;
use mezzo_toolkit::{Allocation, Demand};
use mezzo_types::{AgentId, Scalar, TaskId};
use v1::container_info::{DockerInfo, docker_info};
use v1::environment::{Variable, variable};
use v1::volume::{Mode, Source, source};

use crate::VolumeId;
use crate::encoding::encode;

/// The request is small, so that a step fits on a busy agent.
const CPUS: f64 = 0.05;
/// A task that only waits for a client asks for even less.
const IDLE_CPUS: f64 = 0.01;
const MEMORY_MB: u32 = 32;
/// restic keeps the index of the whole repository in memory, and tar all hard links.
const MEMORY_LIMIT_MB: f64 = 4096.0;
/// Limit on a step during which the apps run. It ends a step that a storage stalls.
const TIME_LIMIT: Duration = Duration::from_secs(24 * 3600);
/// Limit on a step during which the apps are stopped.
const TASK_STOP_LIMIT: Duration = Duration::from_secs(3600);

/// The image that each agent assembles from the programs of its machine, for the clients' copies.
const IDLE_IMAGE: &str = "builtin://tar";

/// A volume in a task.
pub(super) struct TaskMount {
    pub id: VolumeId,
    pub path: String,
    /// True if the volume has a hard limit.
    pub is_fixed: bool,
    /// True to show the volume's own directory, and not only the files that apps see.
    pub is_whole: bool,
}

/// The description of a task, without its agent.
pub(super) struct TaskSpec {
    /// `None` for a task that only waits, so that a client can run tar in it.
    step: Option<(Step, RoleStorage)>,
    mounts: Vec<TaskMount>,
    mode: Mode,
    pub pause: Option<Duration>,
    /// The JSON that a commit stores; empty for other steps.
    pub definitions: String,
    /// True if the apps are stopped until the task ends.
    pub stops_tasks: bool,
}

impl TaskSpec {
    /// Describes a task without volumes.
    pub fn empty() -> TaskSpec {
        TaskSpec {
            step: None,
            mounts: Vec::new(),
            mode: Mode::Ro,
            pause: None,
            definitions: String::new(),
            stops_tasks: false,
        }
    }

    /// Lets the task run a step. It must have the [mounts](Action::mounts) of `action`.
    pub fn with_step(
        self,
        storage: &RoleStorage,
        repository: Repository,
        action: Action,
        writer: impl FnOnce() -> Writer,
    ) -> TaskSpec {
        let writer = action.writes_repository().then(writer);
        let step = Step { storage: storage.storage.clone(), repository, action, writer };
        TaskSpec { step: Some((step, storage.clone())), ..self }
    }

    /// Describes a task that waits with the whole of `volumes` mounted.
    pub fn idle(
        grant: &Grant<Copying>,
        volumes: &[Volume],
        ids: Vec<VolumeId>,
        writes: bool,
    ) -> TaskSpec {
        let mounts = volumes.iter().zip(ids).map(|(volume, id)| TaskMount {
            id,
            path: volume.path(),
            is_fixed: volume.fixed_mb.is_some(),
            is_whole: true,
        });
        TaskSpec::with_mounts(grant, mounts.collect(), writes)
    }

    /// Describes a task that waits with these mounts.
    pub fn with_mounts(_: &Grant<Copying>, mounts: Vec<TaskMount>, writes: bool) -> TaskSpec {
        TaskSpec { mounts, mode: if writes { Mode::Rw } else { Mode::Ro }, ..TaskSpec::empty() }
    }

    pub fn demand(role: &str, is_idle: bool) -> Demand {
        let cpus = if is_idle { IDLE_CPUS } else { CPUS };
        Demand {
            role: role.to_owned(),
            cpus: Scalar::from_f64(cpus).unwrap_or(Scalar::MAX),
            mem_mb: Scalar::from_units(MEMORY_MB),
            ..Demand::default()
        }
    }

    pub fn volumes(&self) -> impl Iterator<Item = &VolumeId> {
        self.mounts.iter().map(|mount| &mount.id)
    }

    pub fn is_idle(&self) -> bool {
        self.step.is_none()
    }

    pub fn task_info(
        &self,
        name: String,
        id: &TaskId,
        agent: &AgentId,
        allocation: &Allocation,
    ) -> v1::TaskInfo {
        let limits = [("cpus", f64::INFINITY), ("mem", MEMORY_LIMIT_MB)]
            .map(|(name, value)| (name.to_owned(), v1::value::Scalar { value }));
        let time_limit = if self.stops_tasks { TASK_STOP_LIMIT } else { TIME_LIMIT };

        let mut task = v1::TaskInfo {
            name,
            task_id: id.to_proto(),
            agent_id: agent.to_proto(),
            resources: allocation.resources.to_proto(),
            limits: limits.into_iter().collect(),
            command: Some(self.command()),
            container: Some(self.container()),
            ..v1::TaskInfo::default()
        };
        if !self.is_idle() {
            task.max_completion_time = Some(duration(time_limit));
            task.lifecycle.get_or_insert_default().termination_message = Some(true);
        }
        task
    }

    fn command(&self) -> v1::CommandInfo {
        let (arguments, variables) = match &self.step {
            Some((step, storage)) => {
                (vec![Step::PROGRAM], variables(step, storage, &self.definitions))
            }
            None => (vec!["/bin/sleep", "infinity"], Vec::new()),
        };
        v1::CommandInfo {
            shell: Some(false),
            arguments: arguments.into_iter().map(str::to_owned).collect(),
            environment: Some(v1::Environment { variables }),
            // In the container's user namespace, root can keep the owners of all files.
            user: Some("root".to_owned()),
            ..v1::CommandInfo::default()
        }
    }

    fn container(&self) -> v1::ContainerInfo {
        let parameter =
            |key: &str, value: &str| v1::Parameter { key: key.to_owned(), value: value.to_owned() };
        let mut docker = DockerInfo {
            image: Step::IMAGE.to_owned(),
            network: Some(docker_info::Network::Host as i32),
            parameters: vec![parameter("read-only", "true")],
            // The programs of the agent's machine may have been updated.
            force_pull_image: Some(true),
            ..DockerInfo::default()
        };
        if self.is_idle() {
            docker.image = IDLE_IMAGE.to_owned();
            docker.parameters.push(parameter("network", "none"));
        }

        let views = self.mounts.iter().map(|mount| self.view(mount));
        v1::ContainerInfo {
            r#type: v1::container_info::Type::Docker as i32,
            docker: Some(docker),
            volumes: views.collect(),
            ..v1::ContainerInfo::default()
        }
    }

    fn view(&self, mount: &TaskMount) -> v1::Volume {
        let view = source::View {
            persistence_id: mount.id.to_string(),
            whole: Some(mount.is_whole),
            pause: self.pause.map(duration),
            overdraft: Some(!mount.is_fixed),
            ..source::View::default()
        };
        let source = Source {
            r#type: Some(source::Type::View as i32),
            view: Some(view),
            ..Source::default()
        };

        v1::Volume {
            mode: self.mode as i32,
            container_path: mount.path.clone(),
            source: Some(source),
            ..v1::Volume::default()
        }
    }
}

/// The master resolves the secrets of the storage, so the scheduler never sees their values. The
/// definitions are secrets too, because neither masters nor agents keep the value of a secret.
fn variables(step: &Step, storage: &RoleStorage, definitions: &str) -> Vec<Variable> {
    let stored = |name: &str, version: u64| v1::Secret {
        r#type: Some(v1::secret::Type::Reference as i32),
        reference: Some(v1::secret::Reference { name: format!("{name}@{version}"), key: None }),
        value: None,
    };
    let password = stored(RoleStorage::PASSWORD_SECRET, storage.password_version);
    let secret_key = stored(RoleStorage::SECRET_KEY_SECRET, storage.secret_key_version);

    let json = String::from_utf8_lossy(&encode(step)).into_owned();
    let mut variables = vec![
        Variable { name: Step::VARIABLE.to_owned(), value: Some(json), ..Variable::default() },
        secret_variable(Step::PASSWORD_VARIABLE, password),
        secret_variable(Step::SECRET_KEY_VARIABLE, secret_key),
    ];

    for (name, part) in Step::split_definitions(definitions) {
        let secret = v1::Secret {
            r#type: Some(v1::secret::Type::Value as i32),
            value: Some(v1::secret::Value { data: part.as_bytes().to_vec().into() }),
            reference: None,
        };
        variables.push(secret_variable(&name, secret));
    }
    variables
}

fn secret_variable(name: &str, secret: v1::Secret) -> Variable {
    Variable {
        name: name.to_owned(),
        r#type: Some(variable::Type::Secret as i32),
        value: None,
        secret: Some(secret),
    }
}

fn duration(duration: Duration) -> v1::DurationInfo {
    v1::DurationInfo { nanoseconds: duration.as_nanos().try_into().unwrap_or(i64::MAX) }
}
