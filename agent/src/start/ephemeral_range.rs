//! The kernel's settings for ephemeral ports. They apply to IPv6 too.

use std::{fs, io};

use mezzo_types::Ranges;

/// The range of ephemeral ports, such as `32768 60999`.
const LOCAL_RANGE: &str = "/proc/sys/net/ipv4/ip_local_port_range";
/// The ports that the kernel never chooses, such as `8080,40000-41000`.
const RESERVED: &str = "/proc/sys/net/ipv4/ip_local_reserved_ports";

/// Failure to read or change the kernel's settings for ephemeral ports.
#[derive(Debug, thiserror::Error)]
pub enum EphemeralRangeError {
    #[error("could not read {0}")]
    Read(&'static str, #[source] io::Error),
    #[error("could not write {RESERVED}")]
    Write(#[source] io::Error),
    #[error("reserving them would leave less than half of net.ipv4.ip_local_port_range")]
    TooFewLeft,
}

/// The ports that the kernel chooses for a socket that names no port.
pub(crate) struct EphemeralRange {
    range: Ranges,
    reserved: Ranges,
}

impl EphemeralRange {
    pub(crate) fn read() -> Result<Self, EphemeralRangeError> {
        Ok(EphemeralRange { range: read(LOCAL_RANGE)?, reserved: read(RESERVED)? })
    }

    /// Returns the ports that the kernel can choose.
    pub(crate) fn ports(&self) -> Vec<u16> {
        port_numbers(&self.available())
    }

    /// Returns the part of `ports` that the kernel can choose.
    pub(super) fn overlap(&self, ports: &Ranges) -> Ranges {
        without(ports, &without(ports, &self.available()))
    }

    /// Keeps the kernel from choosing `ports` until the machine reboots. Refuses to starve the
    /// machine's outgoing connections.
    pub(super) fn reserve(mut self, ports: &Ranges) -> Result<(), EphemeralRangeError> {
        self.reserved.add(ports);
        if self.available().count() * 2 < self.range.count() {
            return Err(EphemeralRangeError::TooFewLeft);
        }

        let ranges = self.reserved.iter().map(|(first, last)| format!("{first}-{last}"));
        fs::write(RESERVED, Vec::from_iter(ranges).join(",")).map_err(EphemeralRangeError::Write)
    }

    fn available(&self) -> Ranges {
        without(&self.range, &self.reserved)
    }
}

/// Lists `ports` without the numbers above 65535, which cannot be bound.
pub(super) fn port_numbers(ports: &Ranges) -> Vec<u16> {
    ports.values().map_while(|port| u16::try_from(port).ok()).collect()
}

fn without(ports: &Ranges, excluded: &Ranges) -> Ranges {
    let mut rest = ports.clone();
    rest.subtract(excluded);
    rest
}

fn read(path: &'static str) -> Result<Ranges, EphemeralRangeError> {
    fs::read_to_string(path)
        .and_then(|text| parse(&text).ok_or_else(|| io::ErrorKind::InvalidData.into()))
        .map_err(|source| EphemeralRangeError::Read(path, source))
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
    fn overlap_excludes_reserved_ports() {
        let overlap = |offered: &str, reserved: &str| {
            let [offered, range, reserved] =
                [offered, "32768\t60999\n", reserved].map(|text| parse(text).unwrap());
            EphemeralRange { range, reserved }.overlap(&offered)
        };

        assert!(overlap("31000-32000", "\n").is_empty());
        assert_eq!(overlap("31000-33000", "\n").to_string(), "[32768-33000]");
        assert_eq!(overlap("31000-33000", "80,32768-32999\n").to_string(), "[33000-33000]");
        assert!(overlap("31000-33000", "32000-34000\n").is_empty());
    }

    #[test]
    fn numbers_above_65535_are_no_ports() {
        assert_eq!(port_numbers(&parse("80-81,65536-70000").unwrap()), [80, 81]);
    }
}
