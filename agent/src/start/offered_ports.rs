//! Determines the ports that `--ports-policy=enforce` protects. Only the task to which such a port
//! is allocated can receive traffic on it.
//!
//! eBPF cannot tell whether a task or the kernel chose a socket's port. So the kernel must never
//! choose an offered port as an ephemeral port: a client with that source port would get no
//! replies.

use std::{fs, io};

use mezzo_agent_accounting::PortPolicy;
use mezzo_types::Ranges;

/// The range of ephemeral ports, such as `32768 60999`. This sysctl and `RESERVED` apply to IPv6
/// too.
const LOCAL_RANGE: &str = "/proc/sys/net/ipv4/ip_local_port_range";
/// The ports that the kernel never chooses, such as `8080,40000-41000`.
const RESERVED: &str = "/proc/sys/net/ipv4/ip_local_reserved_ports";

/// The reason that the agent cannot enforce the allocation of its ports.
#[derive(Debug, thiserror::Error)]
pub enum OfferedPortsError {
    #[error("could not read {0}")]
    Read(&'static str, #[source] io::Error),
    #[error(
        "the agent offers the ports {0}, which the kernel also uses as ephemeral ports for \
         outgoing connections; add them to the sysctl net.ipv4.ip_local_reserved_ports, or set \
         other ports in --resources"
    )]
    Ephemeral(Ranges),
}

/// Returns the `offered` ports if the policy is `enforce`, and no ports otherwise.
pub(super) fn to_enforce(
    policy: PortPolicy,
    offered: &Ranges,
) -> Result<Vec<u16>, OfferedPortsError> {
    if policy != PortPolicy::Enforce {
        return Ok(Vec::new());
    }
    refuse_ephemeral(offered, &read(LOCAL_RANGE)?, &read(RESERVED)?)?;
    // Numbers above 65535 cannot be bound.
    Ok(offered.values().map_while(|port| u16::try_from(port).ok()).collect())
}

/// Returns the ports that the kernel can choose for outgoing connections.
pub(crate) fn ephemeral() -> Result<Vec<u16>, OfferedPortsError> {
    let mut ports = read(LOCAL_RANGE)?;
    ports.subtract(&read(RESERVED)?);
    Ok(ports.values().map_while(|port| u16::try_from(port).ok()).collect())
}

fn refuse_ephemeral(
    offered: &Ranges,
    local_range: &Ranges,
    reserved: &Ranges,
) -> Result<(), OfferedPortsError> {
    let mut safe = offered.clone();
    safe.subtract(local_range);
    safe.add(reserved);
    let mut ephemeral = offered.clone();
    ephemeral.subtract(&safe);
    if ephemeral.is_empty() { Ok(()) } else { Err(OfferedPortsError::Ephemeral(ephemeral)) }
}

fn read(path: &'static str) -> Result<Ranges, OfferedPortsError> {
    fs::read_to_string(path)
        .and_then(|text| parse(&text).ok_or_else(|| io::ErrorKind::InvalidData.into()))
        .map_err(|source| OfferedPortsError::Read(path, source))
}

/// Parses the contents of `LOCAL_RANGE` or `RESERVED`.
fn parse(text: &str) -> Option<Ranges> {
    let pairs = text.trim().split_terminator(',').map(|range| {
        let (first, last) = range.split_once(['-', '\t']).unwrap_or((range, range));
        Some((first.parse().ok()?, last.parse().ok()?))
    });
    Ranges::from_pairs(pairs.collect::<Option<Vec<(u64, u64)>>>()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_offered_ports_that_the_kernel_can_choose() {
        let rejected_ports = |offered: &str, reserved: &str| {
            let [offered, local_range, reserved] =
                [offered, "32768\t60999\n", reserved].map(|text| parse(text).unwrap());
            match refuse_ephemeral(&offered, &local_range, &reserved) {
                Err(OfferedPortsError::Ephemeral(ports)) => Some(ports.to_string()),
                _ => None,
            }
        };

        assert_eq!(rejected_ports("31000-32000", "\n"), None);
        assert_eq!(rejected_ports("31000-33000", "\n").unwrap(), "[32768-33000]");
        assert_eq!(rejected_ports("31000-33000", "80,32768-32999\n").unwrap(), "[33000-33000]");
        assert_eq!(rejected_ports("31000-33000", "32000-34000\n"), None);
    }

    #[test]
    fn returns_ports_only_under_enforce() {
        let offered = parse("80-81,65536-70000").unwrap();
        assert_eq!(to_enforce(PortPolicy::Enforce, &offered).unwrap(), [80, 81]);
        assert!(to_enforce(PortPolicy::Observe, &offered).unwrap().is_empty());
    }
}
