//! The names whose volumes no new task may get, because an operation needs them unused.
//!
//! Locks are not stored. Each operation takes its lock again under a new leader.

use std::collections::BTreeMap;

use mezzo_apps_model::backup::OperationKind;
use mezzo_apps_model::{App, VolumeKey};

use crate::{Attachment, Selector, VolumeRefusal};

#[derive(Default)]
pub(crate) struct Locks {
    by_name: BTreeMap<(Attachment, VolumeKey), OperationKind>,
}

impl Locks {
    /// Takes the lock of an operation. `None` ends it.
    pub fn set(&mut self, selector: &Selector, operation: Option<OperationKind>) {
        for key in &selector.keys {
            let name = (selector.attachment, key.clone());
            match operation {
                Some(kind) => self.by_name.insert(name, kind),
                None => self.by_name.remove(&name),
            };
        }
    }

    pub fn holder(&self, attachment: Attachment, key: &VolumeKey) -> Option<OperationKind> {
        if self.by_name.is_empty() {
            return None;
        }
        self.by_name.get(&(attachment, key.clone())).copied()
    }

    /// Fails if a task must not get a volume. An export admits readers.
    pub fn check(
        &self,
        attachment: Attachment,
        key: &VolumeKey,
        writes: bool,
    ) -> Result<(), VolumeRefusal> {
        match self.holder(attachment, key) {
            Some(kind) if writes || kind != OperationKind::Export => {
                Err(VolumeRefusal::Locked { key: key.clone(), kind })
            }
            _ => Ok(()),
        }
    }

    /// Returns whether a lock keeps any instance of `app` from starting.
    pub fn exclude(&self, app: &App) -> bool {
        self.by_name.keys().any(|(attachment, key)| match attachment {
            Attachment::Resource => key.project == app.id,
            Attachment::View => app.mounts().iter().any(|mount| {
                app.volume_key(mount, key.index.unwrap_or(0)) == *key
                    && self.check(Attachment::View, key, !mount.read_only).is_err()
            }),
        })
    }
}
