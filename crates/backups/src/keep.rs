//! The setting that limits the number of snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

use crate::printable;

/// Every step lists all snapshots, so their number must stay moderate.
const COUNT_MAX: u16 = 1000;
const HOUR_MS: u64 = 60 * 60 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// A unit of the calendar, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Period {
    /// Each snapshot is a period of its own.
    Snapshot,
    Hour,
    Day,
    Week,
    Month,
    Year,
}

impl Period {
    const ALL: [Period; 6] =
        [Period::Snapshot, Period::Hour, Period::Day, Period::Week, Period::Month, Period::Year];

    fn suffix(self) -> &'static str {
        match self {
            Period::Snapshot => "",
            Period::Hour => "h",
            Period::Day => "d",
            Period::Week => "w",
            Period::Month => "m",
            Period::Year => "y",
        }
    }

    /// Returns a number that is equal for all times within one period.
    pub(crate) fn number(self, time_ms: u64) -> u64 {
        let months = || {
            let time = Timestamp::from_millisecond(time_ms.try_into().unwrap_or(i64::MAX));
            let date = Offset::UTC.to_datetime(time.unwrap_or(Timestamp::MAX));
            u64::from(date.year().unsigned_abs()) * 12 + u64::from(date.month().unsigned_abs()) - 1
        };

        match self {
            Period::Snapshot => time_ms,
            Period::Hour => time_ms / HOUR_MS,
            Period::Day => time_ms / DAY_MS,
            // The epoch began on a Thursday, and weeks begin on Monday.
            Period::Week => (time_ms / DAY_MS + 3) / 7,
            Period::Month => months(),
            Period::Year => months() / 12,
        }
    }
}

/// The scheduled snapshots to keep, written as in `7d,4w`: the last snapshot of each of the latest
/// 7 days and 4 weeks that have a snapshot. The units are `h`, `d`, `w`, `m` and `y`. A number
/// without a unit keeps that many of the latest snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Keep {
    /// In the order of [`Period::ALL`]. At least one count is positive.
    counts: [u16; Period::ALL.len()],
}

/// The reason why a text is not a [`Keep`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid retention '{0}': must be a list such as 7d,4w, with counts from 1 to {COUNT_MAX}, and \
     each of the units h (hours), d (days), w (weeks), m (months) and y (years) at most once"
)]
pub struct KeepError(String);

impl Keep {
    /// The setting that keeps the most snapshots.
    pub const MAX: Keep = Keep { counts: [COUNT_MAX; Period::ALL.len()] };

    /// `24,24h,7d,4w`, for several snapshots a day. With `7d,4w`, the snapshot after a mistake
    /// would replace the snapshot before it.
    pub const FREQUENT: Keep = Keep { counts: [24, 24, 7, 4, 0, 0] };

    /// Returns the times to keep of a plain series of snapshots, in milliseconds since the Unix
    /// epoch. Volumes need the rule of [`expired`](crate::expired) instead.
    pub fn retained(self, times_ms: &[u64]) -> BTreeSet<u64> {
        let ascending: BTreeSet<u64> = times_ms.iter().copied().collect();
        let mut retained = BTreeSet::new();

        for (period, count) in self.counts() {
            let last_of_period: BTreeMap<u64, u64> =
                ascending.iter().map(|time| (period.number(*time), *time)).collect();
            retained.extend(last_of_period.into_values().rev().take(count));
        }
        retained
    }

    /// Returns the setting that keeps each snapshot that either setting keeps.
    pub fn union(self, other: Keep) -> Keep {
        Keep { counts: std::array::from_fn(|period| self.counts[period].max(other.counts[period])) }
    }

    /// Returns the periods whose count is positive.
    pub(crate) fn counts(self) -> impl Iterator<Item = (Period, usize)> {
        let counts = self.counts.into_iter().map(usize::from);
        Period::ALL.into_iter().zip(counts).filter(|(_, count)| *count > 0)
    }
}

/// Returns `7d,4w`.
impl Default for Keep {
    fn default() -> Keep {
        let mut counts = [0; Period::ALL.len()];
        counts[Period::Day as usize] = 7;
        counts[Period::Week as usize] = 4;
        Keep { counts }
    }
}

impl FromStr for Keep {
    type Err = KeepError;

    fn from_str(text: &str) -> Result<Keep, KeepError> {
        let invalid = || KeepError(printable(text));
        let mut counts = [0; Period::ALL.len()];

        for item in text.split(',').map(str::trim) {
            let digits = item.trim_end_matches(char::is_alphabetic);
            let suffix = &item[digits.len()..];
            let period = Period::ALL.into_iter().find(|period| period.suffix() == suffix);
            let slot = &mut counts[period.ok_or_else(invalid)? as usize];

            match digits.parse() {
                Ok(count @ 1..=COUNT_MAX) if *slot == 0 => *slot = count,
                _ => return Err(invalid()),
            }
        }
        Ok(Keep { counts })
    }
}

impl TryFrom<String> for Keep {
    type Error = KeepError;

    fn try_from(text: String) -> Result<Keep, KeepError> {
        text.parse()
    }
}

impl From<Keep> for String {
    fn from(keep: Keep) -> String {
        keep.to_string()
    }
}

impl fmt::Display for Keep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items = self.counts().map(|(period, count)| format!("{count}{}", period.suffix()));
        formatter.write_str(&items.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_units_in_any_order() {
        assert_eq!("4w, 7d".parse(), Ok(Keep::default()));
        assert_eq!("1y,2m,3,24h".parse::<Keep>().unwrap().to_string(), "3,24h,2m,1y");
    }

    #[test]
    fn rejects_settings_that_are_ambiguous_or_keep_nothing() {
        for text in ["", "0d", "d", "7d,", "7d,8d", "7days", "1001d", "-1d"] {
            assert!(text.parse::<Keep>().is_err(), "{text}");
        }
    }

    #[test]
    fn retains_the_last_time_of_each_period() {
        let times_ms = [1, 2, DAY_MS, DAY_MS + 1, 2 * DAY_MS, 2 * DAY_MS + 1, 2 * DAY_MS + 2];

        let retained = "2,2d".parse::<Keep>().unwrap().retained(&times_ms);

        assert_eq!(Vec::from_iter(retained), [DAY_MS + 1, 2 * DAY_MS + 1, 2 * DAY_MS + 2]);
    }

    #[test]
    fn periods_follow_the_calendar() {
        let number = |period: Period, time: &str| {
            period.number(time.parse::<Timestamp>().unwrap().as_millisecond().unsigned_abs())
        };

        // The first of January 2024 was a Monday.
        for period in [Period::Hour, Period::Day, Period::Week, Period::Month, Period::Year] {
            let first = number(period, "2024-01-01T00:00:00Z");

            assert_eq!(number(period, "2023-12-31T23:59:59Z") + 1, first, "{period:?}");
            assert_eq!(number(period, "2024-01-01T00:59:59Z"), first, "{period:?}");
        }
    }
}
