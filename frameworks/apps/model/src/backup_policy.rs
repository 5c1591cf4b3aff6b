//! The schedule by which an app's volumes are backed up.

use std::fmt;

use mezzo_backups::Keep;
use mezzo_toolkit::next_cron_time;
use serde::{Deserialize, Serialize};

use crate::{Seconds, Timestamp};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// The last second of an arbitrary day, in UTC.
const BEFORE_MIDNIGHT_MS: i64 = 20_000 * DAY_MS - 1000;

/// The setting `mezzo.backup`. It applies to all volumes of the app, and to the volumes that are in
/// a set with them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct BackupPolicy {
    /// Five fields as in crontab(5), six with leading seconds, or a name such as `@daily`.
    pub cron: String,
    /// Name from the IANA database, such as `Europe/Berlin`.
    pub time_zone: String,
    /// The snapshots that do not expire, such as `7d,4w`.
    #[cfg_attr(test, ts(type = "string"))]
    pub keep: Keep,
    pub mode: BackupMode,
    /// A backup in the mode `pause` fails if it needs a longer pause.
    pub max_pause: Seconds,
}

/// The way in which a backup keeps the writers from changing the volumes during its last pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum BackupMode {
    /// Freeze the writers' processes. Their connections stay open.
    #[default]
    Pause,
    /// Stop the instances, and start them again afterwards.
    Stop,
}

impl BackupPolicy {
    /// The value of `mezzo.backup` with which a request removes the schedule. A request without
    /// that field keeps the schedule.
    pub const OFF: &str = "off";

    /// Returns the first scheduled time after `time`, or `None` if the schedule has ended.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        next_cron_time(&self.cron, &self.time_zone, time.unix_ms()).map(Timestamp::from_unix_ms)
    }

    /// Returns the retention that suits the schedule.
    pub(crate) fn default_keep(&self) -> Keep {
        // Every scheduled day has the same times, so a day's first two times show the frequency.
        let next = |unix_ms| next_cron_time(&self.cron, "UTC", unix_ms);
        let first = next(BEFORE_MIDNIGHT_MS);
        let days = [first, first.and_then(next)].map(|time| time.map(|time| time / DAY_MS));
        if first.is_some() && days[0] == days[1] { Keep::FREQUENT } else { Keep::default() }
    }
}

impl Default for BackupPolicy {
    fn default() -> BackupPolicy {
        BackupPolicy {
            cron: String::new(),
            time_zone: "UTC".to_owned(),
            keep: Keep::default(),
            mode: BackupMode::default(),
            max_pause: Seconds::new(30),
        }
    }
}

/// Writes `30 2 * * * (UTC), keep 7d,4w, pause for at most 30s`.
impl fmt::Display for BackupPolicy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({}), keep {}, ", self.cron, self.time_zone, self.keep)?;
        match self.mode {
            BackupMode::Pause => write!(formatter, "pause for at most {:?}", self.max_pause.0),
            BackupMode::Stop => formatter.write_str("stop the instances"),
        }
    }
}
