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

/// Maximum number of addresses of one instance. Each pair of an address and a port becomes an SRV
/// record.
const ADDRESSES_MAX: usize = 16;
/// Maximum number of ports of one instance.
const PORTS_MAX: usize = 32;
