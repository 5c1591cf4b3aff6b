//! The owner of all persistent volumes of the app scheduler. This crate does no I/O.
//!
//! [`Volumes`] has one [`VolumeRecord`] for each volume. A record is stored before its volume is
//! created, and outlasts the loss of the volume's agent. A name therefore gets a second, empty
//! volume only on a user's request.
//!
//! Launching a task, copying data, giving a name to another volume and deleting data each need a
//! [`Grant`], which only [`Grants`] can create. A [`VolumeRefusal`] tells the user how to end the
//! wait.
//!
//! # After a restore of the masters
//! The backup lacks later moves, restores, imports and choices. A volume that may have become
//! current since is *doubtful*. If that leaves several candidates for a name, the name has a
//! [`Conflict`]: running tasks continue, but no task starts and nothing is copied until a user
//! chooses. The choice can be changed until the other volumes are deleted.
//!
//! Only its agent shows a newer volume. Until all agents have returned, a volume therefore counts
//! as current only if a task has run on it since the restore, or if a user has chosen it.
//!
//! # The two kinds
//! All differences follow from the [`Attachment`], which agents and Marathon's API prescribe:
//!
//! | | View | Resource | Reason |
//! |---|---|---|---|
//! | A name belongs to | A project | An index of an app | Marathon has no projects |
//! | Chosen and deleted | One by one | With all volumes of the instance | They share one reservation |
//! | After a restore, a launch waits for | The master's list of tasks | Only an offer | No offer has a volume that a task holds |
//! | A running task ends a doubt | No | Yes | That list shows the resources of a task, but not its views |
//! | A found volume without competitors | Is current, unless an operation has filled it | Returns to its app | Only the id of a view shows that the data may be incomplete |
//! | A hold protects the volumes | Of the app's project | Of the app | Any app of a project can mount a view |
//! | Removing the app | Keeps the volume | Deletes it, through `/v2` | Marathon does that |
//! | A missing volume that no task has used | Is created again | Is given up with its instance | An instance's volumes and first task share one ACCEPT |

mod conflict;
mod grant;
mod history;
mod id;
mod index;
mod instance_volumes;
mod locks;
mod record;
mod refusal;
mod selector;
mod strays;
mod table;
mod volumes;

pub use conflict::Conflict;
pub use grant::{Copying, Deleting, Grant, Grants, Launching, Replacing, ViewUsers, VolumeFacts};
pub use history::VolumeHistory;
pub use id::{InvalidVolumeId, VolumeId};
pub use instance_volumes::{FormerInstance, InstanceDisks, InstanceVolumes};
pub use record::{Attachment, VolumeCreation, VolumePhase, VolumeRecord, disk_demand};
pub use refusal::VolumeRefusal;
pub use selector::Selector;
pub use strays::Strays;
pub use table::{PROJECT_VOLUMES_MAX, RecordChange, VolumeTable};
pub use volumes::{Destruction, FoundVolume, VolumeWakeups, Volumes};
