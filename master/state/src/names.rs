//! The DNS names below `FRAMEWORK.mesos`, which is the framework's *zone*.

mod candidates;
mod instances;
mod published;
mod task_index;
mod zones;

pub use candidates::Candidates;
pub(crate) use instances::lookup;
pub use instances::{CANDIDATES_MAX, INSTANCES_MAX};
pub(crate) use published::{list, publish};
pub use zones::{ZoneOwner, Zones};

/// Maximum number of addresses, and of ports, of one instance. Each pair becomes an SRV record.
const ADDRESSES_MAX: usize = 16;
const PORTS_MAX: usize = 32;
