//! The engine under the app scheduler and the service scheduler, without I/O.
//!
//! A scheduler decides which tasks and volumes an *owner*, which is an app or a service, should
//! have. The [`Engine`] decides whether a step is safe, and repeats it until it is done.
//!
//! | Part | State |
//! |---|---|
//! | `gate` | None; the rules that every stop must pass |
//! | `kills` | Tasks that must end |
//! | `holds` | Owners whose records may be incomplete, and the tasks that those records lack |
//! | `reconciliation` | Tasks whose state the master has yet to report |
//! | `search` | The schedule of the search for unknown tasks |
//! | `reservation` | None; creates, enlarges and frees the reservation of one instance |
//! | `deletions` | Volumes that must be destroyed |
//! | `demands` | Roles for which the master sends offers, and their demands |

mod deletions;
pub mod deliberate_bug;
mod demands;
mod engine;
mod gate;
mod holds;
mod kills;
mod reconciliation;
mod reservation;
mod search;
mod task;

pub use deletions::Deletion;
pub use demands::Demands;
pub use engine::{Effect, Engine};
pub use gate::{Replacement, Stop, Wait};
pub use holds::{Doubt, Hold, Holds, Location, Stray};
pub use reservation::Reservation;
pub use search::{Recovery, Search};
pub use task::{TaskRelation, has_ended};
