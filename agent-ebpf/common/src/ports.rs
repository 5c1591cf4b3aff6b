//! Port access rules.

/// Actions when a task binds a port that is not allocated to it.
pub mod policy {
    /// Allow the bind.
    pub const OFF: u32 = 0;
    /// Allow, count and report the bind.
    pub const OBSERVE: u32 = 1;
    /// Count and report the bind, and fail it with EPERM.
    pub const ENFORCE: u32 = 2;
    /// Allow even the daemons' ports, because the task has its own network namespace. Such a task
    /// is granted all ports.
    pub const OWN_NETWORK: u32 = 3;
}

const WORDS: usize = 65536 / 64;

/// A set of port numbers, one bit each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct PortSet {
    words: [u64; WORDS],
}

impl PortSet {
    pub const EMPTY: PortSet = PortSet { words: [0; WORDS] };
    pub const ALL: PortSet = PortSet { words: [u64::MAX; WORDS] };

    #[inline(always)]
    pub fn contains(&self, port: u16) -> bool {
        // The verifier of Linux 6.1 forgets the range of a number after a byte swap, so it needs
        // the modulo. `black_box` keeps the compiler from removing that operation.
        let word = core::hint::black_box(usize::from(port >> 6)) % WORDS;
        self.words[word] >> (port & 63) & 1 == 1
    }

    pub fn insert(&mut self, port: u16) {
        self.words[usize::from(port >> 6)] |= 1 << (port & 63);
    }

    pub fn remove(&mut self, port: u16) {
        self.words[usize::from(port >> 6)] &= !(1 << (port & 63));
    }
}

/// The ports of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Ports {
    /// One of [`policy`].
    pub policy: u32,
    /// 1 if the task may use ephemeral ports: `bind` to port 0, or `listen` without `bind`.
    pub ephemeral: u32,
    /// The ports that the task was granted.
    pub allowed: PortSet,
}

impl Ports {
    pub const NONE: Ports =
        Ports { policy: policy::ENFORCE, ephemeral: 0, allowed: PortSet::EMPTY };

    #[inline(always)]
    pub fn allows(&self, port: u16) -> bool {
        self.allowed.contains(port)
    }

    pub fn allow(&mut self, port: u16) {
        self.allowed.insert(port);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_port_has_a_bit_of_its_own() {
        for port in [0, 1, 63, 64, 80, 31000, 65535] {
            let mut ports = Ports::NONE;
            ports.allow(port);
            let allowed = (0..=u16::MAX).filter(|port| ports.allows(*port));
            assert!(allowed.eq([port]), "{port}");
        }
    }
}
