//! The flags for `mezzo.backup`.

use std::time::Duration;

use mezzo_apps_model::{App, BackupFields, BackupMode, BackupPolicy, Patch, Seconds};
use mezzo_backups::Keep;

use super::{Draft, one_of};
use crate::arguments::values::positive_duration;
use crate::output::failure::Failure;

pub(in crate::app) const BACKUP_MODES: &[(&str, BackupMode)] =
    &[("pause", BackupMode::Pause), ("stop", BackupMode::Stop)];

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Backups")]
pub(crate) struct BackupFlags {
    /// Times at which the volumes are backed up, as in crontab: '30 2 * * *' or @daily; `off`
    /// removes the schedule. `update` also accepts these flags for a whole project.
    #[arg(long, value_name = "CRON")]
    backup: Option<String>,

    /// Snapshots to keep: the last of each of the latest hours (h), days (d), weeks (w), months (m)
    /// and years (y) [default: 7d,4w; for several backups a day, 24,24h,7d,4w]
    #[arg(long, value_name = "RULE")]
    keep: Option<Keep>,

    /// Treatment of the instances during the last pass of a backup [default: pause]
    #[arg(long, value_name = "MODE", value_parser = one_of(BACKUP_MODES))]
    backup_mode: Option<BackupMode>,

    /// Longest pause; a backup that needs more time fails [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    backup_max_pause: Option<Duration>,

    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    backup_time_zone: Option<String>,
}

impl BackupFlags {
    pub(in crate::app) fn are_given(&self) -> bool {
        self.backup.is_some() || self.details() != BackupFields::default()
    }

    /// Returns whether the flags change `app` if they are given for its project.
    pub(in crate::app) fn concern(&self, app: &App) -> bool {
        let gets_schedule = self.backup.as_ref().is_some_and(|cron| cron != BackupPolicy::OFF)
            && (app.writes_mounts() || app.is_resident());
        app.one_off().is_none() && (gets_schedule || app.mezzo.backup.is_some())
    }

    pub(in crate::app) fn write(&self, draft: &mut Draft) -> Result<(), Failure> {
        let details = self.details();
        let has_details = details != BackupFields::default();

        draft.changes.mezzo.backup = match self.backup.as_deref() {
            None if !has_details => Patch::Keep,
            None if draft.has_stored_backup() => Patch::Set(details),
            Some(BackupPolicy::OFF) if !has_details => Patch::Remove,
            None | Some(BackupPolicy::OFF) => {
                return Err(Failure::new("--keep and the other flags of backups need a schedule")
                    .hint("add a schedule such as --backup '30 2 * * *'"));
            }
            Some(cron) => Patch::Set(BackupFields { cron: Some(cron.to_owned()), ..details }),
        };
        Ok(())
    }

    /// Returns all fields but the cron expression.
    fn details(&self) -> BackupFields {
        BackupFields {
            cron: None,
            time_zone: self.backup_time_zone.clone(),
            keep: self.keep,
            mode: self.backup_mode,
            max_pause: self.backup_max_pause.map(Seconds),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::app::flags::fixture::define;

    #[test]
    fn flags_change_only_their_own_part_of_the_schedule() {
        let old = define(None, "--image a --backup @daily --keep 3d").unwrap();

        let new = define(Some(old.clone()), "--backup @hourly --backup-mode stop").unwrap();
        let expected = "@hourly (UTC), keep 3d, stop the instances";
        assert_eq!(new.mezzo.backup.unwrap().to_string(), expected);

        assert_eq!(define(Some(old), "--backup off").unwrap().mezzo.backup, None);
    }

    #[test]
    fn details_need_a_schedule() {
        assert!(define(None, "--image a --keep 3d").is_none());
        assert!(define(None, "--image a --backup off --keep 3d").is_none());
    }
}
