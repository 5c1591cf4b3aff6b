//! The steps.
//!
//! Numeric owners, modes, modification times, links, named pipes, extended attributes and holes
//! survive. Sockets and SELinux labels do not. A backup mounts the volumes read-only.
//!
//! In the pause, restic examines the metadata of each file, and reads each changed file completely.
//! It uploads pieces of 0.5 to 8 MiB, so small writes all over a file upload most of that file. On
//! other file systems than ext4, XFS, Btrfs and F2FS, both passes read all files.

use std::env;
use std::io::{self, Write};
use std::path::Path;

use jiff::Timestamp;
use mezzo_backups::{
    Action, Chain, ErrorKind, Keep, Listing, Manifest, Origin, Pass, Report, Repository, Snapshot,
    SnapshotId, Step, StepError, Volume, Writer, expired, printable,
};
use mezzo_restic::{Client, Overwrite, Restic, Summary, io_failure};

use crate::base::SyncPoint;
use crate::inventory::{Committed, Inventory};
use crate::label::{Commit, Label};
use crate::mount::Mount;
use crate::prefill;

const DEFINITIONS_FILE: &str = "definitions.json";
const CATALOG_FILE: &str = "repository";
/// Normally a commit cleans up. With this many obsolete snapshots an upload does, so that backups
/// which keep failing do not fill the storage.
const OBSOLETE_MAX: usize = 12;

/// Runs steps on one repository.
pub struct Worker<'a> {
    repository: Repository,
    writer: Option<Writer>,
    client: Client<'a>,
    catalog: Client<'a>,
}

impl<'a> Worker<'a> {
    pub fn new(restic: &'a Restic, repository: Repository, writer: Option<Writer>) -> Worker<'a> {
        let client = restic.open(&repository);
        Worker { repository, writer, client, catalog: restic.open(&Repository::catalog()) }
    }

    pub fn run(&self, action: Action) -> Result<Report, StepError> {
        match action {
            Action::Check => self.catalog.check_access().map(|()| Report::default()),
            Action::List => self.list(),
            Action::Definitions { id } => self.print_definitions(&id),
            Action::Upload { id, volumes } => self.upload(id, volumes),
            Action::Snapshot { id, volumes, upload } => self.snapshot(id, &volumes, upload),
            Action::Commit { id, volumes, pass, origin, keep, keep_since_ms } => {
                self.commit(id, &volumes, pass, origin, keep, keep_since_ms)
            }
            Action::Prefill { volumes, upload } => {
                self.fill(&upload.restic_id, &volumes, Overwrite::ByContent)?;
                Ok(Report::default())
            }
            Action::Restore { id, volumes, prefill } => self.restore(&id, &volumes, prefill),
            Action::Forget { ids } => self.forget(&ids),
        }
    }

    fn list(&self) -> Result<Report, StepError> {
        let catalog = inventory_if_exists(&self.catalog)?.unwrap_or_default();
        let inventory = inventory_if_exists(&self.client)?.unwrap_or_default();

        let repositories = catalog.repositories().into_iter().cloned().collect();
        let listing = Listing { repositories, ..inventory.listing() };

        print_json(&listing).map_err(io_failure("write to", Path::new("standard output")))?;
        Ok(Report::default())
    }

    fn print_definitions(&self, id: &SnapshotId) -> Result<Report, StepError> {
        let inventory = self.inventory()?;
        let Committed { restic_id, .. } = inventory.find(id)?;

        let mut stdout = io::stdout();
        self.client.read_file(restic_id, DEFINITIONS_FILE, &mut stdout)?;
        stdout.flush().map_err(io_failure("write to", Path::new("standard output")))?;
        Ok(Report::default())
    }

    fn upload(&self, id: SnapshotId, volumes: Vec<Volume>) -> Result<Report, StepError> {
        let mounts = Mount::all(&volumes)?;
        let existing = inventory_if_exists(&self.client)?;
        if let Some(writer) = &self.writer {
            let listing = existing.as_ref().map(Inventory::listing).unwrap_or_default();
            Chain::new(&listing).check_successor(writer)?;
        }
        let inventory = match existing {
            Some(inventory) => inventory,
            None => self.create_repository()?,
        };

        // Running writers can make files unreadable for a moment, so this pass may be incomplete.
        let sync_point = SyncPoint::create(&mounts)?;
        let parent = inventory.base(&volumes);
        let live = self.copy(&mounts, parent, &Label::Live { id, volumes: volumes.clone() })?;
        let base_id = match sync_point {
            Some(point) => point.derive_base(&self.client, &live.snapshot_id)?,
            None => None,
        };

        // The inventory is older than this pass, so the pass itself stays.
        let obsolete = inventory.obsolete(&[], &volumes, Timestamp::now()).unwrap_or_default();
        let mut warning = None;
        if obsolete.len() >= OBSOLETE_MAX {
            warning = self.client.forget(&obsolete).err().as_ref().map(cleanup_warning);
        }

        let pass = Pass { restic_id: live.snapshot_id, base_id, added_bytes: live.added_bytes };
        Ok(Report { pass: Some(pass), warning, ..Report::default() })
    }

    /// Adds the name to the catalog first. That proves the password, and hides no repository if the
    /// step is killed.
    fn create_repository(&self) -> Result<Inventory, StepError> {
        let catalog = inventory_if_exists(&self.catalog)?;
        if catalog.is_none() {
            self.catalog.init()?;
        }

        if !catalog.unwrap_or_default().repositories().contains(&self.repository) {
            let tags = Label::Repository(self.repository.clone()).to_tags()?;
            self.catalog.save_bytes(CATALOG_FILE, self.repository.as_str().as_bytes(), &tags)?;
        }

        self.client.init()?;
        Ok(Inventory::default())
    }

    /// The writers wait for this step, so it runs restic only once.
    fn snapshot(
        &self,
        id: SnapshotId,
        volumes: &[Volume],
        upload: Pass,
    ) -> Result<Report, StepError> {
        let mounts = Mount::all(volumes)?;
        let volumes = mounts.iter().map(Mount::measure).collect::<Result<_, _>>()?;

        let label = Label::Paused { id, volumes };
        let paused = self.copy(&mounts, upload.base_id.as_deref(), &label)?;
        if let Some(error) = paused.incomplete {
            return Err(error);
        }

        let added_bytes = upload.added_bytes.saturating_add(paused.added_bytes);
        let pass = Pass { restic_id: paused.snapshot_id, base_id: upload.base_id, added_bytes };
        Ok(Report { pass: Some(pass), ..Report::default() })
    }

    fn copy(
        &self,
        mounts: &[Mount],
        parent: Option<&str>,
        label: &Label,
    ) -> Result<Summary, StepError> {
        let paths: Vec<String> = mounts.iter().map(Mount::path).collect();
        let excluded: Vec<String> = mounts.iter().filter_map(Mount::excluded).collect();
        self.client.back_up(&paths, &excluded, parent, &label.to_tags()?)
    }

    fn commit(
        &self,
        id: SnapshotId,
        volumes: &[Volume],
        pass: Pass,
        origin: Origin,
        keep: Option<Keep>,
        keep_since_ms: u64,
    ) -> Result<Report, StepError> {
        let mut inventory = self.inventory()?;
        let Pass { restic_id: data_id, base_id, added_bytes } = pass;
        let saved = inventory.paused(&id, &data_id)?.to_vec();
        let snapshot = Snapshot { id, origin, volumes: saved, added_bytes };

        let earlier = inventory.find(&snapshot.id).ok().map(|known| known.commit.clone());
        let commit = match earlier.filter(|commit| commit.data_id == data_id) {
            Some(repeated) => repeated,
            None => {
                let revision = inventory.next_revision(&snapshot.id);
                let manifest = self.manifest(&inventory, &snapshot)?;
                self.store(
                    &mut inventory,
                    Commit { snapshot, revision, data_id, base_id, manifest },
                )?
            }
        };

        let Commit { snapshot, manifest, .. } = &commit;
        let number = manifest.as_ref().map(|manifest| manifest.number);
        let mut report =
            Report { bytes: snapshot.bytes(), added_bytes, number, ..Report::default() };
        let Some(keep) = keep else { return Ok(report) };

        // No snapshot expires while the new snapshot may be damaged.
        if inventory.is_complete() {
            report.warning = self.verify()?;
        }
        match self.expire(&inventory, snapshot, keep, keep_since_ms, volumes) {
            Ok(removed) => report.removed = removed,
            // The prune has found that data is missing, which the new snapshot may share.
            Err(error) if error.kind == ErrorKind::Damaged && inventory.is_complete() => {
                return Err(error);
            }
            Err(error) => report.warning = Some(cleanup_warning(&error)),
        }
        Ok(report)
    }

    /// Another cluster may have taken the repository over since the upload.
    fn manifest(
        &self,
        inventory: &Inventory,
        snapshot: &Snapshot,
    ) -> Result<Option<Manifest>, StepError> {
        let Some(writer) = &self.writer else { return Ok(None) };
        let listing = inventory.listing();
        let chain = Chain::new(&listing);

        chain.check_successor(writer)?;
        Ok(Some(chain.next(writer, snapshot)))
    }

    fn store(&self, inventory: &mut Inventory, commit: Commit) -> Result<Commit, StepError> {
        let label = Label::Commit(Box::new(commit.clone()));
        let stored = self.client.save_bytes(DEFINITIONS_FILE, &definitions(), &label.to_tags()?)?;
        inventory.add(stored.snapshot_id, Timestamp::now(), label);
        Ok(commit)
    }

    /// Reads the writer's sample. Only damage is an error; another failure gives a warning.
    fn verify(&self) -> Result<Option<String>, StepError> {
        let sample = self.writer.as_ref().and_then(|writer| writer.sample);
        match sample.map_or(Ok(()), |sample| self.client.verify(sample)) {
            Ok(()) => Ok(None),
            Err(error) if error.kind == ErrorKind::Damaged => Err(error),
            Err(error) => Ok(Some(printable(&format!("could not check the stored data: {error}")))),
        }
    }

    fn forget(&self, ids: &[SnapshotId]) -> Result<Report, StepError> {
        let inventory = self.inventory()?;
        if let Some(writer) = &self.writer {
            Chain::new(&inventory.listing()).check_writer(writer)?;
        }

        let removed = self.remove(&inventory, &Vec::from_iter(ids), &[])?;
        Ok(Report { removed, ..Report::default() })
    }

    fn expire(
        &self,
        inventory: &Inventory,
        newest: &Snapshot,
        keep: Keep,
        keep_since_ms: u64,
        volumes: &[Volume],
    ) -> Result<u32, StepError> {
        let all = inventory.listing().snapshots;
        self.remove(inventory, &expired(&all, newest, keep, keep_since_ms), volumes)
    }

    /// Removes the backups `ids`, and all remains. Returns the number of the removed backups.
    fn remove(
        &self,
        inventory: &Inventory,
        ids: &[&SnapshotId],
        idle: &[Volume],
    ) -> Result<u32, StepError> {
        self.client.forget(&inventory.obsolete(ids, idle, Timestamp::now())?)?;

        let restorable = inventory.restorable().into_iter();
        let removed = restorable.filter(|known| ids.contains(&&known.commit.snapshot.id)).count();
        Ok(removed.try_into().unwrap_or(u32::MAX))
    }

    fn restore(
        &self,
        id: &SnapshotId,
        volumes: &[Volume],
        prefill: Option<Pass>,
    ) -> Result<Report, StepError> {
        let inventory = self.inventory()?;
        let Committed { commit, .. } = inventory.find(id)?;

        let mut bytes: u64 = 0;
        for volume in volumes {
            let directory = volume.directory();
            let mut all = commit.snapshot.volumes.iter();
            let Some(saved) = all.find(|saved| saved.volume.directory() == directory) else {
                let reason = format!("snapshot {id} has no volume {}", volume.name);
                return Err(ErrorKind::NoSnapshot.because(reason));
            };
            bytes = bytes.saturating_add(saved.bytes);
        }

        let overwrite = match prefill {
            Some(pass) => prefill::mark_changes(&self.client, &pass.restic_id, &commit.data_id),
            None => Overwrite::ByContent,
        };
        self.fill(&commit.data_id, volumes, overwrite)?;
        Ok(Report { bytes, ..Report::default() })
    }

    fn fill(
        &self,
        restic_id: &str,
        volumes: &[Volume],
        overwrite: Overwrite,
    ) -> Result<(), StepError> {
        let mounts = Mount::all(volumes)?;
        let names: Vec<String> = volumes.iter().map(Volume::directory).collect();
        let restore = |overwrite| self.client.restore(restic_id, Volume::PARENT, &names, overwrite);

        match restore(overwrite) {
            // A restore has no lock, so a prune may have moved the data to other packs meanwhile.
            Err(error) if error.kind == ErrorKind::Damaged => restore(Overwrite::ByContent)?,
            result => result?,
        }

        for mount in &mounts {
            mount.sync()?;
        }
        Ok(())
    }

    fn inventory(&self) -> Result<Inventory, StepError> {
        self.client.snapshots().map(Inventory::new)
    }
}

fn inventory_if_exists(client: &Client<'_>) -> Result<Option<Inventory>, StepError> {
    match client.snapshots() {
        Err(error) if error.kind == ErrorKind::NoRepository => Ok(None),
        list => Ok(Some(Inventory::new(list?))),
    }
}

/// Returns JSON's `null` if the task has no definitions, because restic refuses an empty input.
fn definitions() -> Vec<u8> {
    let json = Step::join_definitions(|name| env::var(name).ok());
    if json.is_empty() { b"null".to_vec() } else { json.into_bytes() }
}

fn print_json(listing: &Listing) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(listing)?)
}

fn cleanup_warning(error: &StepError) -> String {
    printable(&format!("could not remove old snapshots: {error}"))
}
