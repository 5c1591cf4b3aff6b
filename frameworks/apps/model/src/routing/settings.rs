//! The settings of `mezzo cluster router`.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Maximum number of ranges, which are searched for each TCP route.
const RANGES_MAX: usize = 256;

/// The port of SSH, and the default ports of Mezzo's daemons. After a reboot, a router could bind
/// such a port first, and keep the programs from starting that are needed to remove the route.
pub const RESERVED_PORTS: [u16; 6] = [22, 5050, 5051, 8080, 8089, 8090];

/// The settings that all routers of a scheduler share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouterSettings {
    /// The ports that TCP routes may use.
    pub tcp_ports: PortRanges,
    /// The wildcard domain, all of whose subdomains lead to the routers. `ROLE.DOMAIN` belongs to
    /// that role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
}

/// A set of ports, written as `5432,10000-10099` or `none`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PortRanges(Vec<RangeInclusive<u16>>);

/// A text that is not a list of [`PortRanges`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PortRangesError {
    #[error(
        "'{0}' is not a port or a range from 1 to 65535; use the form 5432,10000-10099, or none"
    )]
    Range(String),
    #[error("may have at most {RANGES_MAX} ranges")]
    TooMany,
}

impl PortRanges {
    /// Returns the set of all ports.
    pub fn all() -> PortRanges {
        PortRanges(vec![RangeInclusive::new(1, u16::MAX)])
    }

    /// Removes a port from the set.
    ///
    /// # Errors
    /// The set then has too many ranges.
    pub fn remove(&mut self, port: u16) -> Result<(), PortRangesError> {
        for range in std::mem::take(&mut self.0) {
            if *range.start() < port {
                self.0.push(*range.start()..=(port - 1).min(*range.end()));
            }
            if *range.end() > port {
                self.0.push((port + 1).max(*range.start())..=*range.end());
            }
        }
        if self.0.len() > RANGES_MAX { Err(PortRangesError::TooMany) } else { Ok(()) }
    }

    /// Returns the number of different ports.
    pub fn count(&self) -> usize {
        let mut ranges = self.0.clone();
        ranges.sort_by_key(|range| *range.start());

        let mut count = 0;
        let mut first_uncounted = 0;
        for range in ranges {
            let end = usize::from(*range.end()) + 1;
            count += end.saturating_sub(usize::from(*range.start()).max(first_uncounted));
            first_uncounted = end.max(first_uncounted);
        }
        count
    }

    /// Returns whether a range has `port`.
    pub fn contains(&self, port: u16) -> bool {
        self.0.iter().any(|range| range.contains(&port))
    }
}

impl FromStr for PortRanges {
    type Err = PortRangesError;

    fn from_str(text: &str) -> Result<PortRanges, PortRangesError> {
        if text == "none" {
            return Ok(PortRanges::default());
        }

        let mut ranges = Vec::new();
        for part in text.split(',').map(str::trim) {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            match (first.parse::<u16>(), last.parse::<u16>()) {
                (Ok(first), Ok(last)) if (1..=last).contains(&first) => ranges.push(first..=last),
                _ => return Err(PortRangesError::Range(part.to_owned())),
            }
        }

        if ranges.len() > RANGES_MAX {
            return Err(PortRangesError::TooMany);
        }
        Ok(PortRanges(ranges))
    }
}

impl fmt::Display for PortRanges {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return formatter.write_str("none");
        }
        let parts = self.0.iter().map(|range| {
            if range.start() == range.end() {
                range.start().to_string()
            } else {
                format!("{}-{}", range.start(), range.end())
            }
        });
        formatter.write_str(&Vec::from_iter(parts).join(","))
    }
}

impl TryFrom<String> for PortRanges {
    type Error = PortRangesError;

    fn try_from(text: String) -> Result<PortRanges, PortRangesError> {
        text.parse()
    }
}

impl From<PortRanges> for String {
    fn from(ranges: PortRanges) -> String {
        ranges.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_adjacent_and_extreme_ports() {
        let mut ports = PortRanges::all();
        for port in [8, 0, 5, 6, 65535] {
            ports.remove(port).unwrap();
        }
        assert_eq!(ports.to_string(), "1-4,7,9-65534");
    }

    #[test]
    fn counts_overlapping_ports_once() {
        assert_eq!("65535,5-12,1-10,3".parse::<PortRanges>().unwrap().count(), 13);
    }

    #[test]
    fn reads_ports_and_ranges() {
        for text in ["none", "5432,10000-10099"] {
            assert_eq!(text.parse::<PortRanges>().unwrap().to_string(), text);
        }
        for text in ["", "0", "0-5", "9-8", "1,", "70000"] {
            assert!(text.parse::<PortRanges>().is_err(), "{text}");
        }
    }
}
