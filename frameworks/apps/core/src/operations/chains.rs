//! The scheduler's memory of the backups of each project, or app with persistent volumes.
//!
//! A record outlives the volumes, because a restore needs it most after their deletion.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::backup::DataSet;
use mezzo_apps_model::{PathId, Timestamp};
use mezzo_apps_volumes::Volumes;
use mezzo_backups::{Record, Sample, SnapshotId, Writer};
use serde::{Deserialize, Serialize};

use super::set_work::BackupSettings;
use super::storages::record_name;
use super::{Parts, View};
use crate::store::{Snapshot, Store, Table};
use crate::{VolumePhase, VolumeRecord};

/// Number of a role's records beyond which those without volumes go. Their restores then take the
/// end of the chain.
const ROLE_RECORDS_MAX: usize = 1000;

#[derive(Serialize, Deserialize)]
struct StoredChain {
    owner: PathId,
    role: String,
    record: Record,
    /// The [request](BackupSettings::requested_at) of the record's head, unless a move has made it.
    request: Option<Timestamp>,
    /// Number of backups that have read a sample.
    samples: u32,
}

impl StoredChain {
    fn new(role: &str, owner: &PathId) -> StoredChain {
        let record = Record::default();
        StoredChain {
            owner: owner.clone(),
            role: role.to_owned(),
            record,
            request: None,
            samples: 0,
        }
    }

    fn name(&self) -> String {
        format!("{}@{}", self.owner, record_name(&self.role))
    }

    fn save(&self, store: &mut Store) {
        store.put(Table::BackupChains, self.name(), self);
    }

    fn is_extended_by(&self, backup: Option<&BackupSettings>) -> bool {
        backup.is_some_and(|settings| self.request == Some(settings.requested_at))
    }

    /// Only the first set of a backup reads a sample.
    fn sample(&self, backup: Option<&BackupSettings>) -> Option<Sample> {
        if self.is_extended_by(backup) {
            return None;
        }
        let count = backup?.sample_count;
        Some(Sample { number: self.samples.checked_rem(count)? + 1, count })
    }
}

/// The records by role and owner.
#[derive(Default)]
pub(super) struct Chains {
    by_role: BTreeMap<String, BTreeMap<PathId, StoredChain>>,
}

impl Chains {
    pub fn restore(snapshot: &mut Snapshot, volumes: &Volumes, store: &mut Store) -> Chains {
        let mut chains = Chains::default();
        for chain in snapshot.read::<StoredChain>(Table::BackupChains) {
            let of_role = chains.by_role.entry(chain.role.clone()).or_default();
            of_role.insert(chain.owner.clone(), chain);
        }

        // Mezzo 0.3 has recorded only the last backup of each volume.
        let mut unrecorded = Vec::new();
        for volume in volumes.within(&PathId::root()).filter(|volume| volume.is_current()) {
            if let Some(backup) = &volume.history().last_backup
                && chains.get(volume.role(), &volume.key().project).is_none()
            {
                unrecorded.push((volume, &backup.id));
            }
        }

        for (volume, id) in unrecorded {
            let chain = chains.entry(volume.role(), &volume.key().project);
            chain.record.note_bare_snapshot(id, &[volume.key().to_string()]);
            chain.save(store);
        }
        chains
    }

    fn entry(&mut self, role: &str, owner: &PathId) -> &mut StoredChain {
        let of_role = self.by_role.entry(role.to_owned()).or_default();
        of_role.entry(owner.clone()).or_insert_with(|| StoredChain::new(role, owner))
    }

    fn get(&self, role: &str, owner: &PathId) -> Option<&StoredChain> {
        self.by_role.get(role)?.get(owner)
    }

    pub fn record(&self, role: &str, owner: &PathId) -> Record {
        self.get(role, owner).map(|chain| chain.record.clone()).unwrap_or_default()
    }

    /// Returns the input of the steps that write to the repository of `set`. `backup` is `None` for
    /// a move or a removal.
    pub fn writer(&self, set: &DataSet, backup: Option<&BackupSettings>, view: View) -> Writer {
        let DataSet { role, owner, .. } = set;
        let first = StoredChain::new(role, owner);
        let chain = self.get(role, owner).unwrap_or(&first);

        Writer {
            cluster: cluster_id(view),
            record: chain.record.clone(),
            volumes: labels(role, owner, view.volumes),
            extends_head: chain.is_extended_by(backup),
            takes_over: backup.is_some_and(|settings| settings.takes_over),
            sample: chain.sample(backup),
        }
    }

    /// Notes that the snapshot `id` of `set` was committed. `number` is that of its manifest.
    pub fn note_commit(
        &mut self,
        set: &DataSet,
        (id, number): (&SnapshotId, Option<u64>),
        backup: Option<&BackupSettings>,
        parts: &mut Parts,
    ) {
        let existing = labels(&set.role, &set.owner, parts.volumes);
        self.edit(&set.role, &set.owner, parts, |chain| {
            if number.is_none() {
                return chain.record.note_bare_snapshot(id, &set.volumes);
            }
            chain.record.note_manifest(id, &set.volumes);
            chain.record.retain(&existing);
            chain.samples = chain.samples.wrapping_add(chain.sample(backup).is_some().into());
            chain.request = backup.map(|settings| settings.requested_at);
        });
    }

    /// Notes that the volumes with these labels have returned to the snapshot `id`.
    pub fn pin(
        &mut self,
        (role, owner): (&str, &PathId),
        id: &SnapshotId,
        labels: &[String],
        parts: &mut Parts,
    ) {
        self.edit(role, owner, parts, |chain| chain.record.pin(id, labels));
    }

    pub fn note_removal(&mut self, set: &DataSet, ids: &[SnapshotId], parts: &mut Parts) {
        self.edit(&set.role, &set.owner, parts, |chain| chain.record.note_removal(ids));
    }

    /// Forgets the backups of a role that has got another storage.
    pub fn forget(&mut self, role: &str, store: &mut Store) {
        for chain in self.by_role.remove(role).unwrap_or_default().values() {
            store.delete(Table::BackupChains, chain.name());
        }
    }

    /// Notes that the records come from a backup of the masters.
    pub fn distrust(&mut self, store: &mut Store) {
        for chain in self.by_role.values_mut().flat_map(BTreeMap::values_mut) {
            chain.record.distrust();
            chain.save(store);
        }
    }

    fn edit(
        &mut self,
        role: &str,
        owner: &PathId,
        parts: &mut Parts,
        edit: impl FnOnce(&mut StoredChain),
    ) {
        let of_role = self.by_role.entry(role.to_owned()).or_default();
        if of_role.len() >= ROLE_RECORDS_MAX && !of_role.contains_key(owner) {
            let is_unused = |other: &PathId, _: &mut StoredChain| {
                volumes_of(role, other, parts.volumes).next().is_none()
            };
            for (_, unused) in Vec::from_iter(of_role.extract_if(.., is_unused)) {
                parts.round.store.delete(Table::BackupChains, unused.name());
            }
        }

        let chain = self.entry(role, owner);
        edit(chain);
        chain.save(&mut parts.round.store);
    }
}

/// Returns the name of this cluster in manifests. A restore of the masters keeps it.
pub(super) fn cluster_id(view: View) -> String {
    view.cluster.engine.first_framework_id().map(ToString::to_string).unwrap_or_default()
}

/// Returns the volumes of a project without its subgroups, or of an app.
pub(super) fn volumes_of<'a>(
    role: &str,
    owner: &PathId,
    volumes: &'a Volumes,
) -> impl Iterator<Item = &'a VolumeRecord> {
    volumes
        .within(owner)
        .filter(move |volume| volume.key().project == *owner && volume.role() == role)
}

/// A replaced volume counts too, so that its backup stays in the manifest until its successor has
/// one.
fn labels(role: &str, owner: &PathId, volumes: &Volumes) -> BTreeSet<String> {
    let existing =
        volumes_of(role, owner, volumes).filter(|own| own.phase() != VolumePhase::Deleted);
    existing.map(|volume| volume.key().to_string()).collect()
}
