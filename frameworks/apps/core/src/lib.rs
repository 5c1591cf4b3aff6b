//! The app scheduler as a state machine without I/O.
//!
//! The shell [restores](Scheduler::restore) a [`Scheduler`] from the stored records, passes it
//! [`Input`]s, [`Change`]s and [`Command`]s, and carries out its [`Effect`]s. The scheduler leaves
//! kills, holds, reservations and demands to the [engine](mezzo_instances), and the fate of data
//! to [`Volumes`](mezzo_apps_volumes::Volumes). Only the scheduler has all parts. Each other
//! function takes the parts that it uses, and no part imports a part that imports it:
//!
//! | Part | State |
//! |---|---|
//! | `catalog` | Definitions of apps and groups, their versions, service ports, routes, and the owners of hosts and TCP ports |
//! | `planner` | No state; turns a change into a `plan` with definitions, their conditions, the digests of images, and harms |
//! | `trial` | No state; places the new instances of a plan on the master's list of agents, for a dry run |
//! | `projects` | The numbered releases of each project, with their ways back |
//! | `deployments` | The progress of running plans, and their locks on apps |
//! | `workload` | The releases and instances of one app; decides which instances to start and to stop |
//! | `inspection` | The failed releases whose volumes are being examined for changes |
//! | `chronicle` | No state; words the changes and failures for the [journal](mezzo_journal) |
//! | `autoscaler` | The recent load of one app; chooses its number of instances |
//! | `queue` | Apps that wait for offers |
//! | `gangs` | The waiting runs of gangs in their order, and the resources that are kept for the gang that has waited longest |
//! | `quota` | No state; finds the limit that blocks a launch |
//! | `agents` | Instances by agent, and drains |
//! | `missing_agents` | Agents whose return ends an outage |
//! | `peerings` | The running releases that have segments; keeps them connected with new tasks |
//! | `volume_growth` | The use of the projects' volumes; chooses their sizes |
//! | `sets` | The apps that mount the volumes of projects; places, creates and deletes the volumes |
//! | `seeds` | No state; chooses the images that fill a new volume |
//! | `rooms` | The CPUs and the memory that each project reserves beside its volumes |
//! | `operations` | Backups, restores, moves, imports and exports, with their tasks; the schedules, and the storage of each role |
//! | `built_images` | The images that the cluster has built, the apps that need them, and the agents that keep them |
//! | `volume_requests` | No state; carries out the requests to choose, replace and delete volumes |
//! | `volume_list` | No state; describes the volumes for users |
//! | `volume_writers` | Instances by the external volumes to which they write |
//! | `volume_deletions` | No state; stores the engine's requests to delete volumes |
//! | `retired_reservations` | Kept volumes whose reservations must still give up CPUs and memory |
//! | `last_restore` | The marker of the instances that are newer than the last restore |
//! | `cluster` | The engine, and the parts above that describe the master, the agents and their use |
//! | `round` | The time and the output of a round: records, timers, journal entries, effects and `wakeups` |
//! | `store` | Changed records, and the stored bytes of each `tenant` |

mod address;
mod agents;
mod autoscaler;
mod built_images;
mod catalog;
mod chronicle;
mod claim;
mod cluster;
mod config;
mod deployment_id;
mod deployments;
mod encoding;
mod error;
mod event;
mod gangs;
mod index;
mod inspection;
mod instance;
mod io;
mod last_restore;
mod listing;
mod migrations;
mod missing_agents;
mod offer;
mod operations;
mod peerings;
mod plan;
mod planner;
mod projects;
mod queue;
mod quota;
mod request;
mod reservation_id;
mod retired_reservations;
mod rooms;
mod round;
mod scheduler;
mod seeds;
mod sets;
mod store;
mod stray_instance;
mod tenant;
mod timers;
mod trial;
mod volume_deletions;
mod volume_growth;
mod volume_list;
mod volume_requests;
mod volume_writers;
mod wakeups;
mod words;
mod workload;
mod workloads;

use mezzo_toolkit::calls;

pub use autoscaler::{RequestLoad, TaskUsage, Usage};
pub use built_images::{ImageAgents, ImageAnswer, ImageCall, ImageError, ImageWork, StoredImage};
pub use catalog::{Catalog, Group};
pub use claim::{Claim, DomainError};
pub use config::Config;
pub use deployment_id::DeploymentId;
pub use deployments::RunningDeployment;
pub use error::{
    AdoptionMisfit, ChoiceError, Error, Immovable, Irreplaceable, OperationError, TransferError,
    Violation,
};
pub use event::Event;
pub use instance::{ContainerTask, Goal, Health, Instance, Task};
pub use io::{
    Change, Command, Effect, Examination, Input, LaunchCheck, Pull, StopAnswer, StopCheck,
};
pub use listing::Listing;
pub use mezzo_apps_model::InstanceId;
pub use mezzo_apps_volumes::{InvalidVolumeId, VolumeId, VolumePhase, VolumeRecord, VolumeRefusal};
pub use mezzo_toolkit::{AgentProfile, WaitingTask};
pub use operations::{OperationPlan, OperationRequest};
pub use plan::{
    Action, ActionKind, FoundImage, FoundImages, FoundSecrets, GroupSettings, GroupTransition,
    ImageQuery, ImageQuestion, Plan, SecretQuery, Transition,
};
pub use queue::{OfferStatistics, QueueEntry, UnusedOffer};
pub use quota::{QuotaUsage, Quotas};
pub use request::{Request, Source};
pub use scheduler::{Scheduler, harms_of_removing_secret};
pub use store::{Batch, RestoreError};
pub use volume_growth::{AgentDisk, Bound, DiskReading, MeasuredVolume, VolumeUse};
pub use workload::Failure;
