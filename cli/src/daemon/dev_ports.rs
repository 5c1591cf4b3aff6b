//! The ports that `mezzo dev` offers to tasks.

use mezzo_types::{Ranges, Resources, UNRESERVED_ROLE};

/// The unprivileged ports, up to the end of an agent's default range.
const OFFERED: (u64, u64) = (1024, 32000);

/// Adds the [`OFFERED`] ports, except those of the daemons, to the value of `--resources`. Leaves
/// JSON unchanged, and a value that has ports or is invalid.
pub(super) fn with_ports(resources: Option<&str>, daemon_ports: [u16; 4]) -> String {
    let text = resources.unwrap_or_default().trim();
    let lacks_ports = Resources::parse(text, UNRESERVED_ROLE).is_ok_and(|it| it.ports().is_empty());
    if text.starts_with(['[', '{']) || !lacks_ports {
        return text.to_owned();
    }
    let mut ports = Ranges::from_pairs([OFFERED]).unwrap_or_default();
    for port in daemon_ports {
        ports.subtract(&Ranges::single(port.into()));
    }
    format!("ports:{ports};{text}")
}
