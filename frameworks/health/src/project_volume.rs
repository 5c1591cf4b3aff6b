//! The warning about a project's volume that is almost full, or whose growth is about to end.
//!
//! The warning begins at two thirds of the size that a volume can grow to, and comes again at 85 %.
//! A volume with a fixed size gets only the second warning.

use mezzo_apps_model::api::Volume;
use mezzo_journal::{Subject, SubjectKind};
use mezzo_text::bytes;

/// A project's volume, as the app scheduler lists it.
#[derive(Debug)]
pub(crate) struct ProjectVolume(pub(crate) Volume);

impl ProjectVolume {
    /// Returns the size at which the volume is full. A volume without users cannot fill up, and a
    /// new leader needs a few seconds to learn how far a volume can grow.
    pub(crate) fn capacity_mb(&self) -> Option<u64> {
        let Volume { max_size_mb, grows, size_mb, users, .. } = &self.0;
        let capacity_mb = max_size_mb.or((!grows).then_some(*size_mb))?;
        (!users.is_empty()).then_some(capacity_mb as u64)
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.0.growth_refusal.is_some() && !self.0.users.is_empty()
    }

    pub(crate) fn subject(&self) -> Subject {
        Subject::new(SubjectKind::Project, self.0.app.as_str(), &self.0.role)
    }

    /// Returns the command that lists the project's volumes.
    pub(crate) fn list_command(&self) -> String {
        format!("mezzo app volumes ls {}", self.0.app)
    }

    pub(crate) fn message(&self, machine: &str, used_bytes: u64) -> String {
        let Volume { app, name, per_replica, index, grows, growth_refusal, .. } = &self.0;
        let index = if *per_replica { format!(" (index {index})") } else { String::new() };
        let capacity = bytes(self.capacity_mb().unwrap_or_default().saturating_mul(1 << 20));

        let limit = match (grows, growth_refusal) {
            (true, Some(reason)) => format!(", and cannot grow beyond {capacity}: {reason}"),
            (true, None) => format!(", and cannot grow beyond {capacity}"),
            (false, Some(reason)) => {
                format!(" of {capacity}, and cannot get its new size: {reason}")
            }
            (false, None) => format!(" of its fixed size of {capacity}"),
        };
        format!(
            "the volume '{name}'{index} of {app} on {machine} uses {}{limit}",
            bytes(used_bytes)
        )
    }

    pub(crate) fn remedy(&self) -> String {
        let make_room = format!(
            "remove unused volumes (`{}`), or ask an operator for more room",
            self.list_command()
        );
        match (self.0.grows, self.is_refused()) {
            (true, _) => format!("delete files, {make_room}"),
            (false, true) => format!("ask for a smaller size, {make_room}"),
            (false, false) => "delete files, or raise or remove the volume's size \
                               (`x-mezzo.size` in a Compose file)"
                .to_owned(),
        }
    }
}
