//! Task accounting and access control for ports and devices, with eBPF.
//!
//! A fixed set of programs (`agent-ebpf`) is attached once, to the agent's v2 cgroup and to a few
//! tracepoints. A task needs only map entries: call [`Accounting::admit`] before it starts and
//! [`Accounting::remove`] after it ends. Programs and maps are pinned in a bpffs, so counting and
//! enforcement continue while the agent is down. The next agent adopts them.
//!
//! - [`Options`], [`Accounting::open`], [`State`]: load the programs, or adopt those of an earlier
//!   agent;
//! - [`TaskId`], [`Grant`]: a task and its permissions;
//! - [`Accounting::snapshot`], [`Accounting::usage`], [`Usage`]: resource usage;
//! - [`Events`]: denials, out-of-memory kills, and exits of first processes;
//! - [`StableAddresses`]: the backends to which tasks connect through stable addresses;
//! - [`Forwarder`], [`Hop`]: the cluster network's fast path, which ends with the agent;
//! - [`probe_features`], [`Programs`]: checks of a host that do not disturb its agent.
//!
//! Each [`Feature`] that a host does not support is disabled individually, with a reason and a
//! fallback.

mod accounting;
mod datagram_sockets;
mod error;
mod events;
mod exclusive_ports;
mod feature;
mod forwarder;
mod grant;
mod host;
mod inspection;
mod kernel_types;
mod load;
mod maps;
mod object;
mod offsets;
mod pins;
mod provenance;
mod stable_addresses;
mod usage;

pub use accounting::{Accounting, Admission, CAPACITY, Options, discard, discard_orphans};
pub use error::{AddressError, AdmitError, ForwardError, OpenError, ReadError};
pub use events::{Denial, Event, EventKind, Events, LostEvents, Transport};
pub use feature::{Feature, ReuseOutcome, State, Status};
pub use forwarder::Forwarder;
pub use grant::{
    Access, Device, DeviceKind, Devices, Grant, PortPolicy, PortRule, Resolver, SAFE_DEVICES,
};
pub use host::{TaskId, is_bpffs, mount_bpffs};
pub use inspection::{Programs, probe_features};
pub use maps::clear_offered_ports;
pub use mezzo_agent_ebpf_common::{Counters, DELAY_BUCKETS, Delays, Flow, Flows, Hop};
pub use object::Object;
pub use stable_addresses::StableAddresses;
pub use usage::{Usage, delay_bound_ns};
