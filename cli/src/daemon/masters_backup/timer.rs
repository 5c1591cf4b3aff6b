//! The systemd timer that backs up the masters' state.

use std::path::Path;

use crate::cluster::systemd;
use crate::output::failure::{Failure, note, warn};

const TIMER: &str = "mezzo-backup.timer";

/// Enables the timer, or tells the operator to use another scheduler.
pub(super) fn start(config_dir: &Path) -> Result<(), Failure> {
    if systemd::check_available(config_dir).is_err() {
        warn("no systemd timer can use these settings; run `mezzo backup masters run` from cron");
        return Ok(());
    }

    systemd::systemctl(&["enable", "--now", TIMER])?;
    note(&format!("started {TIMER}"));
    Ok(())
}

pub(super) fn stop(config_dir: &Path) -> Result<(), Failure> {
    if systemd::check_available(config_dir).is_ok() {
        systemd::systemctl(&["disable", "--now", TIMER])?;
    }
    Ok(())
}
