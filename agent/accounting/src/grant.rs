//! The ports and devices that a task may use.
//!
//! A task's ports also apply to its checks, its nested containers and `mezzo exec`, and in a
//! network namespace that the task creates. A UDP socket may send without `bind`; the datagrams for
//! its port are delivered and counted. A device that leaves the grant can no longer be opened, but
//! open descriptors keep working.

use std::net::Ipv4Addr;

use mezzo_agent_ebpf_common::{ANY_MINOR, DeviceKey, PortSet, Ports, access, device_kind, policy};

/// The reaction when a task binds a port that it was not granted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PortPolicy {
    /// Allow the bind without counting it.
    #[default]
    Off,
    /// Allow the bind, but count and report it.
    Observe,
    /// Fail the bind with EPERM if the port is among the
    /// [`offered_ports`](crate::Options::offered_ports), and observe all other binds.
    Protect,
    /// Fail the bind with EPERM, and count and report it. A `listen` without `bind` cannot be
    /// refused, so if ephemeral ports are not allowed, packets to such a socket are dropped
    /// instead.
    Enforce,
}

/// The ports that a task may bind, TCP and UDP, IPv4 and IPv6.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortRule {
    pub policy: PortPolicy,
    /// Allows ephemeral ports: `bind` to port 0, and `listen` without `bind`.
    pub ephemeral: bool,
    /// Inclusive port ranges.
    pub ranges: Vec<(u16, u16)>,
    /// The task has its own network namespace, and may bind every port there. It still holds its
    /// `ranges` on the host.
    pub own_network: bool,
}

impl PortRule {
    pub(crate) fn record(&self) -> Ports {
        if self.own_network {
            return Ports { policy: policy::OWN_NETWORK, ephemeral: 1, allowed: PortSet::ALL };
        }

        let mut record = Ports {
            policy: match self.policy {
                PortPolicy::Off => policy::OFF,
                // The programs check the offered ports before the policy of the task.
                PortPolicy::Observe | PortPolicy::Protect => policy::OBSERVE,
                PortPolicy::Enforce => policy::ENFORCE,
            },
            ephemeral: u32::from(self.ephemeral),
            ..Ports::NONE
        };
        for (first, last) in &self.ranges {
            for port in *first..=*last {
                record.allow(port);
            }
        }
        record
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DeviceKind {
    Block,
    Character,
}

/// Permissions on a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Access {
    pub read: bool,
    pub write: bool,
    /// Create device nodes.
    pub mknod: bool,
}

impl Access {
    pub const ALL: Access = Access { read: true, write: true, mknod: true };
    pub const READ_WRITE: Access = Access { read: true, write: true, mknod: false };
    pub const READ: Access = Access { read: true, write: false, mknod: false };

    pub(crate) fn bits(self) -> u32 {
        let bit = |allowed, bit| if allowed { bit } else { 0 };
        bit(self.read, access::READ)
            | bit(self.write, access::WRITE)
            | bit(self.mknod, access::MKNOD)
    }
}

/// A device, identified by its numbers rather than by a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Device {
    pub kind: DeviceKind,
    pub major: u32,
    /// `None` matches all minor numbers.
    pub minor: Option<u32>,
    pub access: Access,
}

impl Device {
    pub const fn character(major: u32, minor: u32, access: Access) -> Self {
        Device { kind: DeviceKind::Character, major, minor: Some(minor), access }
    }

    pub(crate) fn key(&self, task: u64) -> DeviceKey {
        let kind = match self.kind {
            DeviceKind::Block => device_kind::BLOCK,
            DeviceKind::Character => device_kind::CHARACTER,
        };
        let minor = self.minor.unwrap_or(ANY_MINOR);
        DeviceKey { task, kind, major: self.major, minor, reserved: 0 }
    }
}

/// Harmless devices that every task may use: null, zero, full, random, urandom, tty, ptmx and
/// pseudo-terminals. The numbers are fixed (Linux, `Documentation/admin-guide/devices.txt`).
pub const SAFE_DEVICES: [Device; 8] = [
    Device::character(1, 3, Access::ALL),
    Device::character(1, 5, Access::ALL),
    Device::character(1, 7, Access::ALL),
    Device::character(1, 8, Access::ALL),
    Device::character(1, 9, Access::ALL),
    Device::character(5, 0, Access::ALL),
    Device::character(5, 2, Access::ALL),
    Device { kind: DeviceKind::Character, major: 136, minor: None, access: Access::ALL },
];

/// The devices that a task may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Devices {
    /// The eBPF programs do not restrict the task's device access.
    #[default]
    Unguarded,
    /// Only [`SAFE_DEVICES`] and the listed devices.
    Only(Vec<Device>),
}

/// The DNS server that a task reaches at 127.0.0.11.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resolver {
    /// The cookie of the task's network namespace. Namespaces that the task creates are unaffected.
    pub namespace: u64,
    pub address: Ipv4Addr,
}

impl Resolver {
    pub(crate) fn record(self) -> mezzo_agent_ebpf_common::Resolver {
        let address = self.address.to_bits().to_be();
        mezzo_agent_ebpf_common::Resolver { namespace: self.namespace, address, reserved: 0 }
    }
}

/// A task's port and device permissions. The default restricts nothing, so the task is only
/// counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    pub ports: PortRule,
    pub devices: Devices,
    /// `None` keeps the server of an earlier grant.
    pub resolver: Option<Resolver>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_port_rule_as_bitmap() {
        let rule = PortRule {
            policy: PortPolicy::Enforce,
            ephemeral: false,
            ranges: vec![(31000, 31002), (65535, 65535)],
            own_network: false,
        };
        let record = rule.record();
        let allowed = (0..=u16::MAX).filter(|port| record.allows(*port));
        assert!(allowed.eq([31000, 31001, 31002, 65535]));
        assert_eq!((record.policy, record.ephemeral), (policy::ENFORCE, 0));
    }
}
