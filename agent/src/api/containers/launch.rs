//! Authorizes and validates a new container. The containerizer keeps a nested container within its
//! parent's privileges.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use http::StatusCode;
use mezzo_access::Caller;
use mezzo_agent_container::{ContainerSpec, Workload};
use mezzo_agent_core::TaskStage;
use mezzo_authorization::{Action, Object};
use mezzo_proto::v1;
use mezzo_proto::v1::agent::call::LaunchContainer;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{
    ContainerId, ContainerRequest, Resources, Scalar, UNRESERVED_ROLE, VolumeSource,
};

use super::{ContainerApi, Target, parse_name};
use crate::api::encoding::HttpError;
use crate::nested::{AddError, Entry, Owner, Record};

/// Stands for the framework in the sandbox path of a standalone container.
const STANDALONE_FRAMEWORK: &str = "standalone";
/// User of a standalone container whose command names no user.
const STANDALONE_USER: &str = "nobody";

/// A well-formed request for a container.
pub(super) struct Launch {
    pub(super) name: ContainerId,
    pub(super) request: ContainerRequest,
    /// The command, the container, the resources and the limits.
    pub(super) task: v1::TaskInfo,
}

impl Launch {
    pub(super) fn parse(call: LaunchContainer) -> Result<Launch, HttpError> {
        let LaunchContainer { container_id, command, resources, container, limits } = call;
        let name = parse_name(&container_id)?;
        let request = ContainerRequest::parse(container.as_ref())
            .map_err(|error| HttpError::bad_request(error.to_string()))?;
        // Without a command, the image's default command runs.
        let command =
            command.or_else(|| Some(v1::CommandInfo { shell: Some(false), ..Default::default() }));
        let task_id = v1::TaskId { value: container_id.value };
        let task =
            v1::TaskInfo { task_id, command, resources, container, limits, ..Default::default() };
        Ok(Launch { name, request, task })
    }

    /// Describes the image and the command for the audit log. The environment may contain secrets.
    pub(super) fn describe(&self) -> String {
        let image = self.request.image.iter().map(|image| format!("[{}]", image.name));
        let words = self.task.command.iter().flat_map(|command| {
            // The first argument repeats the program, if the command names a program.
            command.value.iter().chain(command.arguments.iter().skip(command.value.iter().len()))
        });
        Vec::from_iter(image.chain(words.cloned())).join(" ")
    }

    pub(super) fn user(&self) -> Option<&str> {
        self.request.overrides.user.as_deref().or(self.task.command.as_ref()?.user.as_deref())
    }

    pub(super) fn record(&self, caller: &Caller, owner: Owner, is_session: bool) -> Record {
        Record {
            name: self.name.to_string(),
            owner,
            caller: caller.principal().unwrap_or_default(),
            is_session,
            ..Record::default()
        }
    }

    fn resources(&self) -> Result<Resources, HttpError> {
        let resources = Resources::from_proto(&self.task.resources)
            .map_err(|error| HttpError::bad_request(format!("invalid resources: {error}")))?;
        let is_plain = resources.iter().all(|it| {
            it.reservations.is_empty() && it.allocation_role.is_none() && it.disk.is_none()
        });
        let rule = match self.name.parent() {
            Some(_) if !resources.is_empty() || !self.task.limits.is_empty() => {
                "a nested container shares its parent's resources; remove resources and limits"
            }
            None if resources.cpus() == Scalar::ZERO || resources.mem_mb() == Scalar::ZERO => {
                "a standalone container needs the resources cpus and mem"
            }
            None if !is_plain => {
                "the resources of a standalone container can have no roles or volumes"
            }
            _ => return Ok(resources),
        };
        Err(HttpError::new(StatusCode::BAD_REQUEST, rule))
    }

    /// Refuses the data that only the framework may hand out. Access to one task must not open the
    /// data of all its tasks.
    fn check_framework_data(&self) -> Result<(), HttpError> {
        self.request.check_no_views().map_err(|error| HttpError::bad_request(error.to_string()))?;

        // An executor may pass on a stored secret of its task, which has both a value and its
        // reference.
        let is_reference = |secret: &v1::Secret| secret.r#type() == v1::secret::Type::Reference;
        let variables = self
            .task
            .command
            .iter()
            .flat_map(|command| &command.environment)
            .flat_map(|all| &all.variables);
        let credentials = self.request.images().flat_map(|image| &image.credentials);
        let has_volume = self.request.volumes.iter().any(|volume| match &volume.source {
            VolumeSource::Secret(file) => is_reference(&file.secret),
            source => matches!(source, VolumeSource::Named { .. } | VolumeSource::External(_)),
        });

        if has_volume
            || variables.flat_map(|variable| &variable.secret).chain(credentials).any(is_reference)
        {
            let rule =
                "only a framework can give named volumes and references to secrets to a container";
            return Err(HttpError::new(StatusCode::BAD_REQUEST, rule));
        }
        Ok(())
    }
}

impl ContainerApi {
    /// Handles LAUNCH_CONTAINER. Returns once the command runs.
    pub(super) async fn launch(&self, caller: &Caller, launch: Launch) -> Result<(), HttpError> {
        let parent = launch.name.parent().map(|parent| self.find(&parent)).transpose()?;
        let owner = match &parent {
            Some(parent) => {
                self.check_parent(
                    caller,
                    parent,
                    &launch,
                    [
                        Action::LaunchNestedContainersUnderParentWithUser,
                        Action::LaunchNestedContainersAsUser,
                    ],
                )?;
                parent.owner.clone()
            }
            None => self.standalone_owner(caller, &launch)?,
        };

        let entry =
            self.begin_launch(launch.record(caller, owner, false), parent.as_ref(), launch, None)?;
        self.finish_launch(&entry).await
    }

    /// Checks that the caller may start `launch` in `parent`, and that the parent runs.
    pub(super) fn check_parent(
        &self,
        caller: &Caller,
        parent: &Target,
        launch: &Launch,
        [under_parent, as_user]: [Action; 2],
    ) -> Result<(), HttpError> {
        parent.check_either(caller, under_parent, Action::LaunchStandaloneContainers)?;
        let as_user =
            if parent.owner.is_standalone { Action::LaunchStandaloneContainers } else { as_user };
        let object = parent.owner.object();
        caller.check_on(as_user, Object { name: launch.user().or(object.name), ..object })?;
        parent.check_services(caller)?;

        // The container of an ended task exists until it has been destroyed.
        let has_ended = *parent.stage.borrow() == TaskStage::Ended;
        let message = match self.nested.containerizer.container(&parent.id) {
            Some(container) if !has_ended && container.process.is_some() => return Ok(()),
            Some(container) if !has_ended && container.demand.is_pod => {
                "a pod has no process; use one of its tasks as the parent"
            }
            _ => "the parent container is not running",
        };
        Err(HttpError::new(StatusCode::CONFLICT, message))
    }

    fn standalone_owner(&self, caller: &Caller, launch: &Launch) -> Result<Owner, HttpError> {
        let user = if launch.request.is_root_equivalent() {
            "root"
        } else {
            launch.user().unwrap_or(STANDALONE_USER)
        };
        caller.check(Action::LaunchStandaloneContainers, Some(user))?;

        if self.scope.is_some() {
            let message = "an executor can launch only nested containers; set container_id.parent";
            return Err(HttpError::new(StatusCode::FORBIDDEN, message));
        }
        if !self.allow_standalone {
            let message =
                "standalone containers are off; start the agent with --allow-standalone-containers";
            return Err(HttpError::new(StatusCode::FORBIDDEN, message));
        }

        Ok(Owner {
            framework: STANDALONE_FRAMEWORK.to_owned(),
            executor: launch.name.to_string(),
            principal: caller.principal().unwrap_or_default(),
            role: UNRESERVED_ROLE.to_owned(),
            user: user.to_owned(),
            is_standalone: true,
            is_unprivileged: false,
            services: Vec::new(),
        })
    }

    /// Hands an authorized launch to the containerizer. The socket `output` replaces the log files.
    pub(super) fn begin_launch(
        &self,
        record: Record,
        parent: Option<&Target>,
        launch: Launch,
        output: Option<OwnedFd>,
    ) -> Result<Arc<Entry>, HttpError> {
        if self.find(&launch.name).is_ok() {
            return Err(AddError::Exists(record.name).into());
        }
        launch.check_framework_data()?;

        let agent = self.files.view.agent().and_then(|info| info.id);
        let agent = agent.ok_or_else(|| {
            HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "the agent has not registered yet")
        })?;

        let Owner { framework, executor, principal, role, user, .. } = record.owner.clone();
        let principal = Some(principal).filter(|principal| !principal.is_empty());
        let spec = ContainerSpec {
            container_id: self.nested.new_id(parent.map(|parent| &parent.id)),
            agent_id: agent.into(),
            framework_id: framework.into(),
            framework: Arc::new(v1::FrameworkInfo {
                principal,
                roles: vec![role],
                ..Default::default()
            }),
            executor_id: executor.into(),
            user: launch.user().map_or(user, str::to_owned),
            resources: launch.resources()?,
            viewed_volumes: Resources::new(),
            workload: Workload::Task(Arc::new(launch.task)),
        };
        Ok(self.nested.launch(record, spec, output)?)
    }

    /// Waits until the command runs. Removes a container that could not start, so that the call can
    /// be repeated.
    pub(super) async fn finish_launch(&self, entry: &Entry) -> Result<(), HttpError> {
        entry.launched().await;
        if entry.has_ended() {
            let termination = entry.termination().await;
            if termination.reason == Some(Reason::ContainerLaunchFailed as i32) {
                self.nested.remove(entry);
                return Err(HttpError::new(StatusCode::BAD_REQUEST, termination.message()));
            }
        }
        Ok(())
    }
}

impl From<AddError> for HttpError {
    fn from(error: AddError) -> Self {
        let code = match error {
            // Mesos answers a repeated launch with this code.
            AddError::Exists(_) => StatusCode::ACCEPTED,
            AddError::TooMany(_) => StatusCode::SERVICE_UNAVAILABLE,
            AddError::Store(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        HttpError::caused_by(code, &error)
    }
}
