//! Points in time, which also serve as versions, and durations.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use mezzo_types::{Now, parse_duration};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// A point in time with a precision of milliseconds, written as `2026-03-01T12:00:00.000Z`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(test, derive(ts_rs::TS), ts(type = "string"))]
pub struct Timestamp(i64);

/// A text that is not a [`Timestamp`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid time '{0}': use the form 2026-03-01T12:00:00.000Z")]
pub struct TimestampError(String);

impl Timestamp {
    /// Converts milliseconds since 1970.
    pub fn from_unix_ms(unix_ms: i64) -> Timestamp {
        Timestamp(unix_ms)
    }

    /// Returns the milliseconds since 1970.
    pub fn unix_ms(self) -> i64 {
        self.0
    }

    /// Returns the time that is `delay` later. Saturates.
    pub fn plus(self, delay: Duration) -> Timestamp {
        Timestamp(self.0.saturating_add(delay.as_millis().try_into().unwrap_or(i64::MAX)))
    }

    /// Returns the time elapsed since `earlier`, or zero if that is in the future.
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0).try_into().unwrap_or(0))
    }

    pub(crate) fn to_jiff(self) -> jiff::Timestamp {
        jiff::Timestamp::from_millisecond(self.0).unwrap_or(jiff::Timestamp::MAX)
    }
}

impl From<Now> for Timestamp {
    fn from(now: Now) -> Timestamp {
        Timestamp(now.unix_ns / 1_000_000)
    }
}

impl FromStr for Timestamp {
    type Err = TimestampError;

    fn from_str(text: &str) -> Result<Timestamp, TimestampError> {
        let time: jiff::Timestamp = text.parse().map_err(|_| TimestampError(text.to_owned()))?;
        Ok(Timestamp(time.as_millisecond()))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.3}", self.to_jiff())
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// A duration below the key `mezzo`. It is read from a number of seconds or from a text such as
/// `5m`, and written as a number of seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(test, derive(ts_rs::TS), ts(type = "number"))]
pub struct Seconds(pub Duration);

impl Seconds {
    /// Ten years. The limit keeps sums of times and durations from overflowing.
    const MAX: f64 = 3650.0 * 86_400.0;

    /// Converts whole seconds.
    pub const fn new(seconds: u64) -> Seconds {
        Seconds(Duration::from_secs(seconds))
    }
}

impl Serialize for Seconds {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.subsec_nanos() {
            0 => serializer.serialize_u64(self.0.as_secs()),
            _ => serializer.serialize_f64(self.0.as_secs_f64()),
        }
    }
}

impl<'de> Deserialize<'de> for Seconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Seconds, D::Error> {
        let seconds = match Value::deserialize(deserializer)? {
            Value::String(text) => match parse_duration(&text) {
                Ok(duration) => Some(duration.as_secs_f64()),
                // Definitions have always accepted sums such as `1h30m`, and ISO 8601.
                Err(_) => text.parse::<jiff::SignedDuration>().ok().map(|time| time.as_secs_f64()),
            },
            other => other.as_f64(),
        };
        seconds
            .filter(|seconds| (0.0..=Seconds::MAX).contains(seconds))
            .map(|seconds| Seconds(Duration::from_millis((seconds * 1e3).round() as u64)))
            .ok_or_else(|| {
                D::Error::custom("must be seconds or a text such as \"5m\", up to ten years")
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_units_of_flags_and_sums() {
        for text in ["1.5d", "36hrs", "35h60m", "PT36H"] {
            let seconds: Seconds = serde_json::from_value(text.into()).expect(text);
            assert_eq!(seconds, Seconds::new(36 * 3600), "{text}");
        }
    }
}
