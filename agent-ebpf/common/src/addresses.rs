//! Stable addresses and their backends. All addresses and ports are in network byte order.

/// As the port of a [`Slot`], matches every port. As the port of a [`Backend`], keeps the port that
/// the client chose.
pub const ANY_PORT: u16 = 0;

/// A position in the list of backends of a stable address and port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Slot {
    pub address: u32,
    pub port: u16,
    pub index: u16,
}

/// The content of a [`Slot`]. It fits into one word, so that a program reads it with one
/// instruction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Backend {
    /// 0 refuses the connection.
    pub address: u32,
    pub port: u16,
    /// Length of the list in the first slot, and 0 in all other slots.
    pub count: u16,
}

/// The settings of the cluster network that the programs need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct ClusterNetwork {
    /// The address at which tasks with their own network reach the host, or 0.
    pub gateway: u32,
    /// The UDP port to which no task may send, or 0.
    pub tunnel_port: u16,
    /// Padding; always zero.
    pub reserved: u16,
}

/// The DNS server that a task reaches at 127.0.0.11.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Resolver {
    /// The cookie of the task's network namespace.
    pub namespace: u64,
    pub address: u32,
    /// Padding; always zero.
    pub reserved: u32,
}

const BUCKETS: usize = 64;

/// A set of addresses that may also claim to contain other addresses. Each bucket is a whole byte,
/// so that concurrent insertions need no lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct AddressFilter {
    buckets: [u8; BUCKETS],
}

impl AddressFilter {
    pub const EMPTY: AddressFilter = AddressFilter { buckets: [0; BUCKETS] };

    #[inline(always)]
    pub fn insert(&mut self, address: u32) {
        self.buckets[bucket(address)] = 1;
    }

    pub fn may_contain(&self, address: u32) -> bool {
        self.buckets[bucket(address)] != 0
    }
}

#[inline(always)]
fn bucket(address: u32) -> usize {
    usize::from(address.to_ne_bytes()[3]) % BUCKETS
}
