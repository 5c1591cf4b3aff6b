//! The ports of nodes.
//!
//! Agents offer only high ports by default, so no package defaults to a well-known port. With
//! `same`, a leader's name needs no other port after a failover, but each node needs its own agent.
//! The scheduler chooses from the highest ports, which apps use last. Once a node has started, that
//! number never changes by itself, so a new node waits for an agent on which it is free.

mod chooser;
mod request;
mod shared;

use std::collections::BTreeMap;

pub(crate) use self::chooser::{PortChooser, unreserved_ports};
pub use self::request::PortRequest;
pub(crate) use self::shared::SharedPorts;

/// Port numbers by name.
pub(crate) type Ports = BTreeMap<String, u16>;

/// The ports that a package asks for, by name.
pub(crate) type WantedPorts = BTreeMap<String, Port>;

/// The way in which a node gets a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// Any free port.
    Auto,
    /// A free port that all nodes of the type have. The first reservation chooses its number.
    Shared(Option<u16>),
    Fixed(u16),
}

impl Port {
    /// Parses a value of the package. `shared` is the number that the node's type has for `same`.
    pub fn parse(text: &str, shared: Option<u16>) -> Option<Port> {
        match text {
            // Stored packages may have 0 for any free port.
            "auto" | "0" => Some(Port::Auto),
            "same" => Some(Port::Shared(shared)),
            _ => text.parse().ok().filter(|number| *number > 0).map(Port::Fixed),
        }
    }

    /// Returns `None` if the node may get any number.
    pub fn number(self) -> Option<u16> {
        match self {
            Port::Auto => None,
            Port::Shared(number) => number,
            Port::Fixed(number) => Some(number),
        }
    }

    pub fn is_shared(self) -> bool {
        matches!(self, Port::Shared(_))
    }
}

/// Returns the ports in the order in which they get descending numbers. The shared ports come
/// first, so that they are also the highest ports of the later nodes.
pub(crate) fn in_order_of_choice(wanted: &WantedPorts) -> impl Iterator<Item = (&String, &Port)> {
    let shared = wanted.iter().filter(|(_, port)| port.is_shared());
    shared.chain(wanted.iter().filter(|(_, port)| !port.is_shared()))
}
