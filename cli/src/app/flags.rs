//! The flags of `create` and `update`. They have the names and notations of `mezzo run`. The
//! scheduler validates the definition that they produce.

mod autoscale;
mod backup;
mod container;
mod draft;
mod files;
#[cfg(test)]
mod fixture;
mod job;
mod mounts;
mod network;
mod ports;
mod removals;
mod routes;
mod service;
mod task;

use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};

pub(super) use self::backup::{BACKUP_MODES, BackupFlags};
pub(super) use self::draft::Draft;
pub(super) use self::job::JobFlags;
pub(super) use self::network::NetworkFlags;
pub(super) use self::service::ServiceFlags;
pub(super) use self::task::TaskFlags;
use crate::output::failure::Failure;

/// The flags that only apps or only jobs have.
pub(super) trait SpecificFlags {
    /// Enters the flags into a definition. Fails if a flag does not suit that definition.
    fn write(&self, draft: &mut Draft) -> Result<(), Failure>;
}

/// Returns a parser that accepts the names in `choices`, and lists them in the help.
pub(super) fn one_of<T: Copy + Send + Sync>(
    choices: &'static [(&str, T)],
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(choices.iter().map(|(name, _)| *name)).try_map(|given| {
        let choice = choices.iter().find(|(name, _)| *name == given);
        choice.map(|(_, value)| *value).ok_or("unknown value")
    })
}

/// Rounds up, because Marathon's fields have whole seconds.
fn whole_seconds(duration: Duration) -> u32 {
    duration.as_secs_f64().ceil() as u32
}
