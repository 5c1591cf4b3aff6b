//! Inputs and effects of the scheduler.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::api::{RunCommand, StartRun};
use mezzo_apps_model::built::{BuildTaskId, KeptImage};
use mezzo_apps_model::routing::{Counts, RouterSettings, Sample};
use mezzo_apps_model::{App, DeclaredImage, Definitions, PathId, Timestamp};
use mezzo_journal::Report;
use mezzo_proto::v1;
use mezzo_types::{AgentId, FrameworkId, OfferId, Uuid16};

use crate::built_images::ImageEffect;
use crate::{
    Batch, Claim, DeploymentId, DiskReading, Event, ImageAgents, ImageAnswer, ImageCall,
    ImageError, InstanceId, Listing, Quotas, RequestLoad, Usage, VolumeId, WaitingTask,
};

/// An event of the subscription. The framework needs the capabilities `PARTITION_AWARE`,
/// `MULTI_ROLE`, `TASK_KILLING_STATE`, `RESERVATION_REFINEMENT` and `AGENT_CONDITIONS`.
#[derive(Clone, Debug)]
pub enum Input {
    Subscribed {
        id: FrameworkId,
        /// The region of the leading master.
        region: Option<String>,
    },
    Disconnected,
    Offers(Vec<v1::Offer>),
    InverseOffers(Vec<v1::InverseOffer>),
    InverseRescinded(OfferId),
    /// A status update, which the scheduler acknowledges itself.
    Update(v1::TaskStatus),
    CommitResult(v1::scheduler::event::CommitResult),
    /// The master has refused the COMMIT with this id because of its content, such as an invalid or
    /// unauthorized task.
    CommitRefused {
        id: String,
        message: String,
    },
    /// A FAILURE event without an executor.
    AgentRemoved(AgentId),
    AgentConditions(v1::scheduler::event::AgentConditions),
    /// The answer to [`Effect::TakeInventory`].
    Inventory(Box<v1::master::response::GetState>),
    /// The answer to [`Effect::ReadQuotas`]. It must be newer than all earlier inputs.
    Quotas(Quotas),
    /// The answer to [`Effect::ReadListing`].
    Listing(Arc<Listing>),
    /// The answer to [`Effect::ReadServiceTasks`]. It is empty if no service scheduler answers.
    ServiceTasks(Vec<WaitingTask>),
    /// The answer to [`Effect::ReadRequests`].
    Requests(PathId, RequestLoad),
    /// The answer to [`Effect::ReadTraffic`]; `None` if no router can reach the old release.
    Traffic(PathId, Option<Counts>),
    /// A router's report on an app whose releases are [compared](crate::Scheduler::compared).
    Responses(PathId, Sample),
    /// The answer to [`Effect::ReadUsage`], without the agents that did not answer.
    Usage(Usage),
    /// The periodic reading of the agents' disks, while the scheduler
    /// [needs](crate::Scheduler::needs_disks) it.
    Disks(DiskReading),
    /// The answer to [`Effect::Pull`], with the reason why the agent cannot get an image.
    Pulled(Pull, Result<(), String>),
    /// The answer to [`Effect::CheckLaunch`]: the agent's reason for a refusal, if any.
    LaunchChecked(LaunchCheck, Option<String>),
    /// The answer to [`Effect::CheckStop`].
    StopChecked(StopCheck, StopAnswer),
    /// The answer to [`Effect::Examine`]; `None` if the agent has not answered.
    Examined(Examination, Option<v1::agent::VolumeChanges>),
    /// The master's agents. The shell passes them whenever they differ from
    /// [`image_agents`](crate::Scheduler::image_agents).
    ImageAgents(ImageAgents),
    /// The answer to [`Effect::CallAgent`], or the reason why the call has failed.
    AgentAnswered(ImageCall, Result<ImageAnswer, String>),
    /// A router holds a request for the app. This starts one instance of a sleeping app, and
    /// changes no other app.
    Wake(PathId),
    /// The hosts whose certificates all routers are known to have, each with its expiry. Replaces
    /// the previous list.
    Certificates(BTreeMap<String, Timestamp>),
    /// News from outside the core: the cluster's problems, and the service scheduler's entries.
    Journal(Report),
}

/// The download of a definition's images to an agent.
#[derive(Clone, Debug)]
pub struct Pull {
    pub app: Arc<App>,
    pub agent: AgentId,
    /// The images as a launch would name them.
    pub images: Vec<v1::Image>,
}

/// The question whether an agent would launch a definition now.
#[derive(Clone, Debug)]
pub struct LaunchCheck {
    pub app: Arc<App>,
    pub agent: AgentId,
}

/// The question what would follow if a backup, a restore or a move stopped the tasks of an app.
#[derive(Clone, Debug)]
pub struct StopCheck {
    pub app: Arc<App>,
    /// The agent on which the tasks would start again.
    pub agent: AgentId,
    pub needs_image: bool,
    /// False if the tasks would start again on new volumes.
    pub keeps_volumes: bool,
}

#[derive(Clone, Debug, Default)]
pub struct StopAnswer {
    /// The reason why the agent would not launch the app.
    pub refusal: Option<String>,
    /// The settings of the app's image, if they are needed and known.
    pub image: Option<DeclaredImage>,
}

/// The question what has changed in the volumes of an app's tasks on one agent.
#[derive(Clone, Debug, PartialEq)]
pub struct Examination {
    pub app: PathId,
    pub agent: AgentId,
    pub tasks: Vec<String>,
    /// Tells the answer from that to an earlier question about the same tasks.
    pub(crate) round: Uuid16,
}

/// A request that changes definitions; see [`Scheduler::plan`](crate::Scheduler::plan).
#[derive(Clone, Debug)]
pub enum Change {
    /// Creates or replaces apps and groups. The volumes of the apps that a group no longer lists
    /// are kept.
    Define(Definitions),
    /// Removes an app, and destroys its persistent volumes.
    RemoveApp(PathId),
    /// Removes a group with all its content, and destroys the persistent volumes.
    RemoveGroup(PathId),
    /// Removes an app, or a group without its inner projects. The volumes are kept, unless
    /// `deletes_data` is set.
    Remove { id: PathId, deletes_data: bool },
    /// Replaces all instances of these apps, and of the apps in these groups.
    Restart(Vec<PathId>),
    /// Multiplies the instances of each app in a group, and rounds up.
    ScaleGroup(PathId, f64),
    /// Does the same for the apps that [`Scale`](mezzo_apps_model::api::Scale) describes.
    ScaleProject(PathId, f64),
    /// Returns to the apps of an earlier version of a group. The settings of groups stay as they
    /// are.
    RevertGroup(PathId, Timestamp),
    /// Cancels a deployment, and restores the apps that it changed. The volumes of the apps that it
    /// created are kept.
    RollBack(DeploymentId),
    /// Returns one app to a version, or else to the last other release that worked. The settings
    /// stay.
    RollBackApp(PathId, Option<Timestamp>),
    /// Returns a project to a release, or else to the last other release that worked. `with_data`
    /// includes the apps whose data a later release has used.
    RollBackProject { id: PathId, release: Option<u64>, with_data: bool },
    /// Adds a job that runs a command with the app's stable release, or else with its newest.
    Run(PathId, RunCommand),
    /// Stops instances, and scales their apps down accordingly.
    KillAndScale(Vec<InstanceId>),
    /// Removes the entries for a host or TCP port from `mezzo.routes` of all apps.
    RemoveRoutes(Claim),
}

/// A request that changes no definition.
#[derive(Clone, Debug)]
pub enum Command {
    /// Ends a deployment without a rollback. Its releases keep their conditions, and lose their
    /// deadlines.
    Cancel(DeploymentId),
    /// Stops instances, which are then replaced. `wipe` also destroys their persistent volumes.
    Kill { instances: Vec<InstanceId>, wipe: bool },
    /// Stops an instance, keeps its persistent volumes, and starts its index with new volumes.
    /// For an instance with volumes of its project, this applies to its whole set.
    Replace { app: PathId, index: u32 },
    /// Destroys the kept volumes of an app, except for contested volumes.
    DeleteKeptVolumes(PathId),
    /// Destroys volumes that no app needs.
    DeleteVolumes(Vec<VolumeId>),
    /// Makes contested, replaced or kept volumes current, keeps the other volumes of their names,
    /// and restarts the tasks that have the names. Only a fresh listing shows which agents are
    /// gone.
    KeepVolumes(Vec<VolumeId>, Arc<Listing>),
    /// Ends the hold of an app. A deployment then replaces the instances that the records lacked.
    Adopt(PathId),
    /// Ends the hold of an app that has no definition: kills its tasks, and keeps its volumes.
    Discard(PathId),
    /// Ends an app's launch delay, and resumes an app that has given up.
    ResetDelay(PathId),
    /// Continues an app's update after its canaries or a pause, or without its dependencies.
    Promote(PathId),
    /// Moves instances from crowded agents to agents with fewer instances of the app.
    Rebalance(PathId),
    /// Starts a run of a job, or adds the run to the job's queue.
    StartRun(PathId, StartRun),
    /// Reports that the client of a [`Change::Run`] is still there.
    KeepAlive(PathId),
    /// Forgets the backup storage of a role. Its snapshots stay, and running operations continue.
    RemoveBackupStorage(String),
    /// Reports that the client of the operation with this id is ready to copy, or still copies.
    ContinueCopy(String),
    /// Confirms that the client has copied and synced all data. New volumes then become current.
    ConfirmCopy(String),
    /// Ends an operation whose client cannot copy the data.
    FailCopy { id: String, cause: String },
    /// Ends the operation with this id. Before its switch, the apps continue on their old volumes.
    CancelOperation(String),
    /// Stops the run of a job that has this number.
    StopRun(PathId, u64),
    /// Stops the active runs of a job.
    StopRuns(PathId),
    /// Lets only a role and its sub-roles add routes for a TCP port, or in a domain and its
    /// subdomains. Without a role, ends that assignment. Existing routes stay; `force` confirms
    /// that the routes of other roles cannot return after a removal.
    Assign { name: Claim, role: Option<String>, force: bool },
    /// Takes a host or TCP port from the roles that own it. `force` also withdraws its routes from
    /// labels; other routes need [`Change::RemoveRoutes`] first.
    Free { claim: Claim, force: bool },
    /// Replaces the routers' settings. TCP routes on other ports stay in their definitions, but are
    /// no longer published. A domain that takes a claim from a role needs `force`.
    ConfigureRouters { settings: RouterSettings, force: bool },
}

/// I/O for the shell. The shell carries out the effects in order, and finishes each `Persist`
/// before it continues. It answers requests after the last `Persist` of their round.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Writes the batch atomically. If that is impossible, the shell must restore a new scheduler
    /// from the store.
    Persist(Batch),
    /// Sends a call, which lacks the framework id. The scheduler recovers from lost calls by
    /// itself.
    Call(v1::scheduler::Call),
    /// Sends UPDATE_FRAMEWORK.
    Roles { roles: Vec<String>, suppressed: Vec<String> },
    /// Updates DNS and the router: the app's definition or its [routed](crate::Scheduler::backends)
    /// instances changed, or an instance changed its health or its suspicion, started on the
    /// cluster network, began to stop or was given up.
    EndpointsChanged(PathId),
    /// Like `EndpointsChanged`, if the only change is that tasks have ended. The master drops ended
    /// tasks from DNS by itself, so the update of DNS may wait.
    EndpointsEnded(PathId),
    /// Asks the master for its state, which describes the tasks and volumes that the records lack.
    /// The scheduler asks again if no [`Input::Inventory`] follows.
    TakeInventory,
    /// Asks the master for the quota limits and their usage. The scheduler asks again if no
    /// [`Input::Quotas`] follows.
    ReadQuotas,
    /// Asks the master for its agents and quotas, to find room for gangs. The scheduler asks again
    /// if no [`Input::Listing`] follows.
    ReadListing,
    /// Asks the service scheduler for its waiting tasks, to which a gang's reservation gives way.
    ReadServiceTasks,
    /// Asks for the routers' view of an autoscaled app that is awake.
    ReadRequests(PathId),
    /// Asks for the last seconds of traffic on the routes of an app whose releases are
    /// [compared](crate::Scheduler::compared).
    ReadTraffic(PathId),
    /// Asks agents for the counters of their tasks. The answer may follow in a later round, or
    /// never.
    ReadUsage(BTreeSet<AgentId>),
    /// Starts a download. [`Input::Pulled`] must follow in any case.
    Pull(Pull),
    /// Asks an agent about a launch. [`Input::LaunchChecked`] must follow in any case.
    CheckLaunch(LaunchCheck),
    /// Asks an agent about an operation's stop. [`Input::StopChecked`] must follow in any case.
    CheckStop(StopCheck),
    /// Asks an agent about the volumes of tasks. [`Input::Examined`] should follow.
    Examine(Examination),
    /// Asks the master for its agents. [`Input::ImageAgents`] follows if they have changed.
    ListAgents,
    /// Calls an agent about its built images. [`Input::AgentAnswered`] must follow in any case.
    CallAgent(ImageCall),
    /// Answers the clients that wait for the [image of a task](crate::Scheduler::keep_image).
    ImageKept(BuildTaskId, Result<KeptImage, ImageError>),
    /// Informs the subscribers of the event stream.
    Event(Event),
}

impl From<mezzo_instances::Effect> for Effect {
    fn from(effect: mezzo_instances::Effect) -> Effect {
        match effect {
            mezzo_instances::Effect::Call(call) => Effect::Call(call),
            mezzo_instances::Effect::Roles { roles, suppressed } => {
                Effect::Roles { roles, suppressed }
            }
        }
    }
}

impl From<ImageEffect> for Effect {
    fn from(effect: ImageEffect) -> Effect {
        match effect {
            ImageEffect::ListAgents => Effect::ListAgents,
            ImageEffect::CallAgent(call) => Effect::CallAgent(call),
            ImageEffect::ImageKept(task, result) => Effect::ImageKept(task, result),
        }
    }
}
