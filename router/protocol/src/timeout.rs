//! The timeout of a route.

use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Ten years. The limit keeps a router's deadlines from overflowing.
const SECONDS_MAX: f64 = 3650.0 * 86_400.0;

/// The time for which a request may make no progress. It is written as a number of seconds, and
/// rounded to milliseconds when it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeout(pub Duration);

impl Serialize for Timeout {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.subsec_nanos() == 0 {
            serializer.serialize_u64(self.0.as_secs())
        } else {
            serializer.serialize_f64(self.0.as_secs_f64())
        }
    }
}

impl<'de> Deserialize<'de> for Timeout {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Timeout, D::Error> {
        let seconds = f64::deserialize(deserializer)?;
        if !(0.0..=SECONDS_MAX).contains(&seconds) {
            return Err(D::Error::custom(format_args!(
                "invalid timeout {seconds}: must be between 0 and {SECONDS_MAX} seconds"
            )));
        }

        Ok(Timeout(Duration::from_millis((seconds * 1e3).round() as u64)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_whole_and_fractional_seconds() {
        for (text, millis) in [("300", 300_000), ("0.29", 290)] {
            let timeout: Timeout = serde_json::from_str(text).unwrap();
            assert_eq!(timeout.0, Duration::from_millis(millis));
            assert_eq!(serde_json::to_string(&timeout).unwrap(), text);
        }
    }

    #[test]
    fn rejects_negative_and_huge_timeouts() {
        for text in ["-1", "1e300"] {
            assert!(serde_json::from_str::<Timeout>(text).is_err(), "{text}");
        }
    }
}
