//! The instances whose tasks may write to external volumes.
//!
//! This is an index of the stored instances, and has no records of its own. A volume therefore
//! cannot stay claimed by a task that has ended.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, PathId, PluginVolume, VolumeAccess};

use crate::wakeups::Wakeups;
use crate::{Instance, InstanceId};

/// The role, the driver and the name.
type ExternalVolumeKey = (String, String, String);

/// A task that must end before an app's next instance can start.
#[derive(Clone)]
pub(crate) struct Writer {
    pub instance: InstanceId,
    pub volume: String,
}

#[derive(Default)]
pub(crate) struct VolumeWriters {
    /// Sole writers sort first.
    by_volume: BTreeMap<ExternalVolumeKey, BTreeSet<(VolumeAccess, InstanceId)>>,
    /// The apps that would launch an instance but for a writer.
    waiting: BTreeMap<PathId, InstanceId>,
}

impl VolumeWriters {
    /// Adds an instance that has a task.
    pub fn add(&mut self, instance: &Instance) {
        for (key, access) in written_by(&instance.app) {
            self.by_volume.entry(key).or_default().insert((access, instance.id.clone()));
        }
    }

    /// Removes an instance, and wakes the apps that wait for it.
    pub fn remove(&mut self, instance: &Instance, wakeups: &mut Wakeups) {
        for (key, access) in written_by(&instance.app) {
            let Some(writers) = self.by_volume.get_mut(&key) else { continue };
            writers.remove(&(access, instance.id.clone()));
            if writers.is_empty() {
                self.by_volume.remove(&key);
            }
            let woken = self.waiting.extract_if(.., |_, awaited| *awaited == instance.id);
            wakeups.apps.extend(woken.map(|(app, _)| app));
        }
    }

    pub fn has_writer(&self, role: &str, driver: &str, name: &str) -> bool {
        self.by_volume.contains_key(&(role.to_owned(), driver.to_owned(), name.to_owned()))
    }

    /// Returns a writer beside which `app` must not start. Writers of other apps come first.
    pub fn conflict(&self, app: &App) -> Option<Writer> {
        let mut own = None;
        for (key, access) in written_by(app) {
            let (_, _, volume) = &key;
            for (other_access, instance) in self.by_volume.get(&key).into_iter().flatten() {
                if access.min(*other_access) != VolumeAccess::SoleWriter {
                    break;
                }

                let writer = || Writer { instance: instance.clone(), volume: volume.clone() };
                if instance.app != app.id {
                    return Some(writer());
                }
                own.get_or_insert_with(writer);
            }
        }
        own
    }

    /// Starts or ends the wait of an app.
    pub fn set_awaited(&mut self, app: &PathId, writer: Option<&Writer>) {
        match writer {
            Some(writer) => self.waiting.insert(app.clone(), writer.instance.clone()),
            None => self.waiting.remove(app),
        };
    }
}

fn written_by(app: &App) -> impl Iterator<Item = (ExternalVolumeKey, VolumeAccess)> {
    let written =
        app.plugin_volumes().into_iter().filter(|volume| volume.access != VolumeAccess::Reader);
    written.map(|PluginVolume { driver, name, access }| ((app.role.clone(), driver, name), access))
}
