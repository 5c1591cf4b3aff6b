//! An imitation of the master and its agents, as one framework with one role sees them.
//!
//! The tests of both schedulers use it to cause exact sequences of events. A task changes its state
//! only when a test reports that, or when it is killed. A call that the real master would refuse
//! causes a panic, unless an offer cannot tell the scheduler of the reason. `tests/sim` runs the
//! schedulers against the real master.

mod agent;
mod master;
mod task;

pub use agent::Agent;
pub use master::{Event, Master, Settings, volume_ids};
pub use task::{Task, View};
