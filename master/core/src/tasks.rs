//! Tasks, executors and status updates.
//!
//! | module | contents |
//! |---|---|
//! | `table` | the tasks of one framework |
//! | `updates` | status updates to frameworks, and acknowledgements to agents |
//! | `reconcile` | RECONCILE |
//! | `reported` | checks of the tasks and executors that agents report |
//! | `history` | the earlier statuses and completed tasks that agents report to a new leader |
//! | `status` | status updates that the master generates |
//! | `executor` | resources, messages and termination of executors |
//! | `ending` | tasks and executors of removed frameworks, until they terminate |

mod ending;
mod executor;
mod history;
mod location;
mod reconcile;
mod reported;
mod status;
mod table;
mod updates;

pub(crate) use self::executor::{Executor, ExecutorKey};
pub(crate) use self::history::{completed_views, described_view};
pub use self::location::{Standing, TaskLocation};
pub(crate) use self::reported::{reported_resources, reported_role};
pub use self::status::{STATUS_BYTES_MAX, truncated_status};
pub(crate) use self::status::{from_master, lost_or, time_info};
pub(crate) use self::table::{LaunchPosition, Task, TaskMut, Tasks, without_secrets};
