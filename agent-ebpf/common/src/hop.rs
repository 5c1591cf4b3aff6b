//! The destinations of the cluster network's fast path.

/// The way to a container on this machine, or to the subnet of another machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::IntoBytes, zerocopy::Immutable))]
pub struct Hop {
    /// Index of the tunnel, or of the host's end of a veth pair.
    pub link: u32,
    /// UDP port of the tunnel; 0 for a container.
    pub tunnel_port: u16,
    /// The receiver's MAC address.
    pub mac: [u8; 6],
}

impl Hop {
    /// Returns whether the destination is on another machine.
    pub fn is_tunnel(&self) -> bool {
        self.tunnel_port != 0
    }
}
