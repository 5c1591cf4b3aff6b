//! All changes of the records.

use std::collections::BTreeSet;
use std::ops::Deref;

use mezzo_apps_model::backup::OperationKind;
use mezzo_apps_model::{App, InstanceId, PathId, Timestamp, VolumeKey};
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_toolkit::{AgentProfile, OwnedVolume};
use mezzo_types::{AgentId, TaskId};

use crate::locks::Locks;
use crate::{
    Attachment, Copying, Deleting, FormerInstance, Grant, Grants, InstanceDisks, Launching,
    RecordChange, Replacing, Selector, Strays, VolumeCreation, VolumeFacts, VolumeHistory,
    VolumeId, VolumePhase, VolumeRecord, VolumeRefusal, VolumeTable,
};

/// A volume of the scheduler in an offer, or in the master's list of agents.
pub struct FoundVolume {
    pub id: VolumeId,
    pub role: String,
    pub disk: OwnedVolume,
}

/// Proof that the data of a view, or of an instance's volumes, may be destroyed. Their records are
/// gone.
#[must_use]
pub struct Destruction {
    first: VolumeRecord,
}

impl Destruction {
    /// Returns the view, or the first of the instance's volumes.
    pub fn volume(&self) -> &VolumeRecord {
        &self.first
    }
}

/// The owners whose waits a change may have ended.
#[derive(Default)]
pub struct VolumeWakeups {
    pub projects: BTreeSet<PathId>,
    pub apps: BTreeSet<PathId>,
    /// The roles that may now have a use for declined offers.
    pub roles: BTreeSet<String>,
}

/// The volumes of the app scheduler. They can be read as a [`VolumeTable`].
#[derive(Default)]
pub struct Volumes {
    table: VolumeTable,
    locks: Locks,
    strays: Strays,
    wakeups: VolumeWakeups,
}

impl Deref for Volumes {
    type Target = VolumeTable;

    fn deref(&self) -> &VolumeTable {
        &self.table
    }
}

impl Volumes {
    /// Continues from the stored records, and the names of those that are unreadable.
    pub fn restore<'a>(
        records: Vec<VolumeRecord>,
        unreadable: impl Iterator<Item = &'a str>,
    ) -> Volumes {
        Volumes { table: VolumeTable::restore(records, unreadable), ..Volumes::default() }
    }

    /// Returns the changes to store at the end of a round.
    pub fn take_changes(&mut self) -> impl Iterator<Item = RecordChange<'_>> {
        self.table.take_changes()
    }

    pub fn take_wakeups(&mut self) -> VolumeWakeups {
        let projects = self.table.take_changed_projects();
        VolumeWakeups { projects, ..std::mem::take(&mut self.wakeups) }
    }

    // Questions that also depend on locks and strays

    pub fn grants<'a>(&'a self, facts: VolumeFacts<'a>) -> Grants<'a> {
        Grants { volumes: self, facts }
    }

    /// Returns the only agent on which the instance of `app` with this index can start; `None` if
    /// the app mounts no view.
    pub fn agent_for(&self, app: &App, index: u32) -> Result<Option<&AgentProfile>, VolumeRefusal> {
        let mut first: Option<&VolumeRecord> = None;
        for mount in app.mounts() {
            self.locks.check(Attachment::View, &app.volume_key(mount, index), !mount.read_only)?;

            let volume = self.resolve(app, mount, index)?;
            volume.check_confirmed()?;

            let first = first.get_or_insert(volume);
            if first.agent.id != volume.agent.id {
                return Err(VolumeRefusal::Split(first.key.clone(), volume.key.clone()));
            }
        }
        Ok(first.map(|volume| &volume.agent))
    }

    /// Returns whether `agent` is [that agent](Self::agent_for).
    pub fn are_on(&self, app: &App, index: u32, agent: &AgentId) -> bool {
        matches!(self.agent_for(app, index), Ok(Some(own)) if own.id == *agent)
    }

    /// Fails if a name must not get an empty view, nor its neighbours.
    pub fn check_creation(&self, key: &VolumeKey) -> Result<(), VolumeRefusal> {
        self.check_view(key)?;
        self.locks.check(Attachment::View, key, false)
    }

    /// Returns whether an operation keeps an instance of `app` from starting.
    pub fn locks_out(&self, app: &App) -> bool {
        self.locks.exclude(app)
    }

    /// Returns whether a launch may wait for the master's list of tasks.
    pub fn needs_inventory(&self) -> bool {
        !self.strays.is_empty()
            || self.views_within(&PathId::root()).any(VolumeRecord::awaits_inventory)
    }

    pub(crate) fn locks(&self) -> &Locks {
        &self.locks
    }

    pub(crate) fn strays(&self) -> &Strays {
        &self.strays
    }

    // The master's reports

    /// Compares the records with volumes of an agent. Records the unknown volumes that `may_lack`.
    ///
    /// An agent that joins again keeps its volumes, but gets a new id.
    pub fn observe(
        &mut self,
        agent: &AgentProfile,
        found: &[FoundVolume],
        may_lack: impl Fn(&VolumeId) -> bool,
    ) {
        for FoundVolume { id, role, disk } in found {
            match self.get(id) {
                // The tasks of an instance report on its volumes.
                Some(volume) if volume.has_instance() => {}
                Some(_) => self.confirm(id, agent, disk),
                None if may_lack(id) => self.record_found(id, role, agent, disk),
                None => {}
            }
        }
    }

    fn confirm(&mut self, id: &VolumeId, agent: &AgentProfile, disk: &OwnedVolume) {
        let Some(volume) = self.get(id) else { return };
        // Only offers have an agent's address, so the address alone is no change.
        let has_moved = volume.agent != AgentProfile { ip: volume.agent.ip, ..agent.clone() };
        let is_resized = (volume.size_mb, &volume.root) != (disk.size_mb as u64, &disk.root);

        if volume.is_unconfirmed() || has_moved {
            self.table.edit(id, |volume| {
                volume.agent = agent.clone();
                volume.missing_since_ns = None;
                volume.creation = volume.creation.max(VolumeCreation::Created);
            });
        }
        if is_resized && let Some(volume) = self.table.detail(id, true) {
            volume.size_mb = disk.size_mb as u64;
            volume.root.clone_from(&disk.root);
        }
    }

    fn record_found(
        &mut self,
        id: &VolumeId,
        role: &str,
        agent: &AgentProfile,
        disk: &OwnedVolume,
    ) {
        if let Some(instance) = &id.instance() {
            let index = instance.first_index().unwrap_or(0);
            let disks = std::slice::from_ref(disk);
            for volume in (InstanceDisks { instance, index, role, agent, disks }).records() {
                self.table.insert(volume);
            }
            self.treat_as_found(id);
        } else if let Some(key) = id.key()
            && self.has_room_for(&key.project, 1)
        {
            let size_mb = disk.size_mb as u64;
            self.add_view(VolumeRecord::new(
                id.clone(),
                Attachment::View,
                key,
                role,
                agent,
                size_mb,
            ));
        }
    }

    /// Keeps a resource whose instance the records lack, so that its app does not start empty.
    fn treat_as_found(&mut self, id: &VolumeId) {
        self.table.edit(id, |volume| {
            volume.phase = VolumePhase::Kept;
            volume.is_doubtful = true;
            volume.creation = VolumeCreation::Used;
            volume.former = Some(FormerInstance::default());
        });
        self.wakeups.apps.extend(id.instance().map(|instance| instance.app));
    }

    /// Records an existing view. If its name has a volume already, a user must choose.
    fn add_view(&mut self, volume: VolumeRecord) {
        let id = volume.id.clone();
        let is_taken = self.current(&volume.key).is_some() || self.check_view(&volume.key).is_err();
        self.table.insert(volume);

        // Only the lost record could tell whether an import was complete.
        if is_taken || id.is_of_import() {
            self.doubt(&id);
        }
    }

    /// Notes that a volume may have become current. The name of a view then has no current volume,
    /// while an instance keeps its resources.
    fn doubt(&mut self, id: &VolumeId) {
        let Some(volume) = self.get(id) else { return };
        if !volume.is_view() {
            return self.table.edit(id, |volume| volume.is_doubtful = true);
        }

        for id in ids(self.claimants(volume).chain([volume])) {
            self.table.edit(&id, |volume| {
                volume.phase = VolumePhase::Kept;
                volume.is_doubtful = true;
            });
        }
    }

    /// Distrusts the records of a backup. Each volume may have got data since, each operation may
    /// have succeeded, and a user may have returned to each replaced volume.
    pub fn distrust(&mut self) {
        for volume in Vec::from_iter(self.within(&PathId::root()).cloned()) {
            let VolumeRecord { id, phase, creation, .. } = &volume;
            // If such a volume exists, its id brings it back.
            if *creation == VolumeCreation::Requested && !volume.has_instance() {
                self.table.remove(id);
                continue;
            }

            self.table.edit(id, |own| {
                // An instance may create its volumes again, unless its task has run.
                own.creation = if own.has_instance() {
                    own.creation.max(VolumeCreation::Created)
                } else {
                    VolumeCreation::Used
                };
                own.phase = match own.phase {
                    VolumePhase::Deleted if own.has_instance() => VolumePhase::Kept,
                    VolumePhase::Incoming => VolumePhase::Replaced,
                    other => other,
                };
            });
            if *phase == VolumePhase::Incoming {
                self.doubt(id);
            }
        }

        // A resource without a competitor would contest the next instance of its index.
        let root = PathId::root();
        let replaced = self.within(&root).filter(|volume| volume.phase == VolumePhase::Replaced);
        let doubted = replaced.filter(|old| old.is_view() || self.claimants(old).next().is_some());
        for id in ids(doubted) {
            self.doubt(&id);
        }
    }

    /// Takes the strays from the master's list of tasks. Returns true if they have changed.
    pub fn set_strays(&mut self, strays: Strays) -> bool {
        let has_changed = self.strays != strays;
        self.strays = strays;
        has_changed
    }

    /// Notes that a stray has become an instance.
    pub fn remove_stray(&mut self, agent: &AgentId, task: &TaskId) {
        self.strays.remove(agent, task);
    }

    /// Lets tasks start on an agent's reinstated views, except in the projects of `given_up`: the
    /// replaced and unknown instances that still run there.
    pub fn note_inventory(&mut self, agent: &AgentId, given_up: &[InstanceId]) {
        let free = self.views_on(agent).filter(|volume| {
            let is_of_project =
                |id: &InstanceId| id.app.parent().as_ref() == Some(volume.id.project());
            volume.awaits_inventory() && !given_up.iter().any(is_of_project)
        });
        for id in ids(free) {
            self.table.edit(&id, |volume| volume.creation = VolumeCreation::Used);
        }
    }

    /// Notes that an unused view was missing in an offer of its agent.
    pub fn note_absence(&mut self, id: &VolumeId, now_ns: u64) {
        if let Some(volume) = self.table.detail(id, false) {
            volume.missing_since_ns = Some(now_ns);
        }
    }

    /// Notes the id under which the master lists the agent of a volume.
    pub fn note_agent(&mut self, id: &VolumeId, agent: &AgentId) {
        self.table.edit(id, |volume| volume.agent.id = agent.clone());
    }

    /// Notes that the master has removed an agent, which may return with its disk.
    pub fn note_lost_agent(&mut self, agent: &AgentId) {
        if is_on(Bug::ForgetsVolumesOfLostAgents) {
            for id in ids(self.views_on(agent)) {
                self.table.remove(&id);
            }
        }
    }

    // New volumes

    /// Records a [planned](VolumeRecord::planned) view whose creation an ACCEPT requests.
    pub fn request_view(&mut self, volume: VolumeRecord, now_ns: u64) {
        if self.get(&volume.id).is_none() && volume.creation == VolumeCreation::Requested {
            self.table.insert(VolumeRecord { missing_since_ns: Some(now_ns), ..volume });
        }
    }

    /// Records the reservation that an operation fills for an instance which does not exist yet.
    pub fn request_resources(&mut self, new: InstanceDisks) {
        // The number 0 would mean that no record has known the instance.
        let former = Some(FormerInstance { precedence: 0, incarnation: 1 });
        for volume in new.records() {
            if self.get(&volume.id).is_none() {
                let creation = VolumeCreation::Requested;
                let phase = VolumePhase::Incoming;
                self.table.insert(VolumeRecord { phase, creation, former, ..volume });
            }
        }
    }

    /// Deletes a volume on which no app has run: that of a failed operation, or a volume that was
    /// never seen. Changes nothing for any other volume.
    pub fn discard(&mut self, id: &VolumeId) {
        self.table.edit(id, |volume| {
            if volume.phase == VolumePhase::Incoming || volume.creation == VolumeCreation::Requested
            {
                volume.phase = VolumePhase::Deleted;
            }
        });
    }

    /// [Discards](Self::discard) the volumes of an instance.
    pub fn discard_resources(&mut self, instance: &InstanceId) {
        for id in self.ids_of(instance) {
            self.discard(&id);
        }
    }

    // Tasks and instances

    /// Records the resources of a launch. A new instance creates them in the same ACCEPT.
    pub fn note_launch(&mut self, _: &Grant<Launching>, own: InstanceDisks) {
        for volume in own.records() {
            if self.get(&volume.id).is_some() {
                self.advance(&volume.id, VolumeCreation::Created);
            } else {
                self.table.insert(VolumeRecord { creation: VolumeCreation::Requested, ..volume });
            }
        }
    }

    /// Notes that an instance exists with these resources. `is_member` is false while it leaves.
    pub fn attach(&mut self, own: InstanceDisks, is_member: bool) {
        for new in own.records() {
            let id = new.id.clone();
            match self.get(&id) {
                // The task of a volume that has passed to its project may still hold it.
                Some(volume) if volume.is_view() => continue,
                Some(_) => {}
                None => self.table.insert(new.clone()),
            }

            self.table.edit(&id, |volume| {
                let VolumeRecord { key, role, agent, size_mb, root, .. } = new;
                *volume = VolumeRecord { key, role, agent, size_mb, root, ..volume.clone() };
                volume.former = None;
                if is_member {
                    volume.phase = VolumePhase::Current;
                    volume.is_doubtful = false;
                } else if volume.is_current() {
                    volume.phase = VolumePhase::Kept;
                }
            });
        }
    }

    /// Treats the resources as found whose instances were not among the readable records.
    pub fn detach_unknown(&mut self, exists: impl Fn(&InstanceId) -> bool) {
        let root = PathId::root();
        let attached = self.within(&root).filter(|volume| volume.has_instance());
        for id in ids(attached.filter(|own| own.reservation().is_some_and(|id| !exists(&id)))) {
            self.treat_as_found(&id);
        }
    }

    /// Notes how far a task has got, which shows that its instance's volumes exist or have data.
    pub fn note_progress(&mut self, instance: &InstanceId, creation: VolumeCreation) {
        for id in self.ids_of(instance) {
            self.advance(&id, creation);
        }
    }

    fn advance(&mut self, id: &VolumeId, creation: VolumeCreation) {
        if self.get(id).is_some_and(|volume| volume.creation < creation) {
            self.table.edit(id, |volume| {
                volume.creation = creation;
                volume.missing_since_ns = None;
            });
        }
    }

    /// Notes that a task of `app` with this index has run on its views.
    pub fn note_use(&mut self, app: &App, index: u32) {
        let created = |volume: &&VolumeRecord| volume.creation == VolumeCreation::Created;
        for id in ids(self.mounted(app, index).filter(created)) {
            self.advance(&id, VolumeCreation::Used);
        }
    }

    /// Notes that no missing agent has newer volumes than those of a task that runs or starts.
    pub fn note_task(
        &mut self,
        instance: &InstanceId,
        (app, index): (&App, u32),
        agent: &AgentId,
        open_restore: Option<Timestamp>,
    ) {
        if open_restore.is_none() {
            return;
        }

        // The task of a foreign instance may mount other volumes than its assumed definition.
        let mut volumes = ids(self.mounted(app, index).filter(|volume| volume.agent.id == *agent));
        volumes.extend(self.ids_of(instance));
        for id in volumes {
            self.note_current(&id, open_restore);
        }
    }

    fn note_current(&mut self, id: &VolumeId, open_restore: Option<Timestamp>) {
        let is_news = |volume: &VolumeRecord| volume.history.current_after != open_restore;
        if open_restore.is_some()
            && self.get(id).is_some_and(is_news)
            && let Some(volume) = self.table.detail(id, true)
        {
            volume.history.current_after = open_restore;
            self.wakeups.roles.insert(volume.role.clone());
        }
    }

    /// Notes that the volumes of an instance may be newer than those that keep its index.
    pub fn distrust_resources(&mut self, instance: &InstanceId) {
        for id in self.ids_of(instance) {
            self.doubt(&id);
        }
    }

    /// Notes that no user has returned from an instance's volumes to those that they have replaced.
    pub fn trust(&mut self, instance: &InstanceId) {
        let Some(own) = self.of_instance(instance) else { return };
        let others = own.records().iter().flat_map(|volume| self.alternatives(volume));
        for id in ids(others.filter(|other| other.phase == VolumePhase::Replaced)) {
            self.table.edit(&id, |other| other.is_doubtful = false);
        }
    }

    /// Notes that an instance leaves its app. Without a [`Grant`] for more, its volumes are kept.
    pub fn leave(&mut self, instance: &InstanceId) {
        self.change_phase(instance, VolumePhase::Current, VolumePhase::Kept);
    }

    /// Takes back the deletion of volumes whose instance has not ended yet.
    pub fn spare(&mut self, instance: &InstanceId) {
        self.change_phase(instance, VolumePhase::Deleted, VolumePhase::Kept);
    }

    fn change_phase(&mut self, instance: &InstanceId, old: VolumePhase, new: VolumePhase) {
        for id in self.ids_of(instance) {
            if self.get(&id).is_some_and(|volume| volume.phase == old) {
                self.table.edit(&id, |volume| volume.phase = new);
            }
        }
    }

    /// Notes that an instance is gone. Its volumes stay, unless they are deleted.
    pub fn detach(&mut self, instance: &InstanceId, former: FormerInstance) -> Option<Destruction> {
        self.leave(instance);
        let ids = self.ids_of(instance);
        for id in &ids {
            self.table.edit(id, |volume| volume.former = Some(former));
            if is_on(Bug::DeletesIdleVolumes) {
                self.table.edit(id, |volume| volume.phase = VolumePhase::Deleted);
            }
        }

        if self.get(ids.first()?)?.phase == VolumePhase::Deleted {
            self.trust(instance);
        }
        self.destroy(ids.first()?)
    }

    /// Forgets the volumes of an instance if they were never seen, and returns whether they were.
    /// If they exist after all, they may have data, so they are not destroyed.
    pub fn give_up(&mut self, instance: &InstanceId) -> bool {
        if self.creation_of(instance) != VolumeCreation::Requested {
            return false;
        }
        for id in self.ids_of(instance) {
            self.table.remove(&id);
        }
        true
    }

    /// Turns a resource into the view that [`as_view`](VolumeRecord::as_view) has described.
    pub fn pass_to_project(&mut self, view: VolumeRecord) {
        if self.get(&view.id).is_some_and(|old| !old.is_view()) {
            self.add_view(view);
        }
    }

    /// Stores the records of an app's resources again, after their unreadable forms are gone.
    pub fn store_again(&mut self, app: &PathId) {
        for id in Vec::from_iter(self.of_app(app).flat_map(|volumes| volumes.ids())) {
            self.table.detail(&id, true);
        }
    }

    fn ids_of(&self, instance: &InstanceId) -> Vec<VolumeId> {
        self.of_instance(instance).map(|volumes| volumes.ids()).unwrap_or_default()
    }

    // Settings

    /// Lets a view grow towards a size. A volume never shrinks.
    pub fn want_size(&mut self, id: &VolumeId, size_mb: u64) {
        let Some(volume) = self.table.detail(id, false) else { return };
        if volume.wanted_mb() != size_mb.max(volume.size_mb) {
            volume.wanted_mb = size_mb;
            self.table.wake(id.project());
        }
    }

    /// Stores the hard limit of a key's current view.
    pub fn set_fixed_size(&mut self, key: &VolumeKey, fixed_mb: Option<u64>) {
        if let Some(volume) = self.current(key).filter(|volume| volume.fixed_mb != fixed_mb) {
            self.table.edit(&volume.id.clone(), |volume| volume.fixed_mb = fixed_mb);
        }
    }

    /// Stores whether releases deliver files to a key's current view.
    pub fn set_receives_files(&mut self, key: &VolumeKey, receives: bool) {
        if let Some(volume) = self.current(key).filter(|volume| volume.receives_files != receives) {
            self.table.edit(&volume.id.clone(), |volume| volume.receives_files = receives);
        }
    }

    /// Stores a history only if `change` has changed it.
    pub fn edit_history(&mut self, id: &VolumeId, change: impl FnOnce(&mut VolumeHistory)) {
        let Some(volume) = self.get(id) else { return };
        let mut history = volume.history.clone();
        change(&mut history);

        if history != volume.history
            && let Some(volume) = self.table.detail(id, true)
        {
            volume.history = history;
        }
    }

    // Operations, choices and deletions

    /// Keeps new tasks away from the selected names.
    pub fn lock(&mut self, grant: &Grant<Copying>, operation: OperationKind) {
        self.restore_lock(&grant.of.selector, operation);
    }

    /// Takes a lock again that a former leader has stored.
    pub fn restore_lock(&mut self, selector: &Selector, operation: OperationKind) {
        self.locks.set(selector, Some(operation));
        self.wake(selector);
    }

    pub fn unlock(&mut self, selector: &Selector) {
        self.locks.set(selector, None);
        self.wake(selector);
    }

    fn wake(&mut self, selector: &Selector) {
        if selector.has_views() {
            self.table.wake(&selector.owner);
        } else {
            self.wakeups.apps.insert(selector.owner.clone());
        }
    }

    /// Gives the names to the copies that a move has made of `sources`, in the same order. They
    /// continue the histories of their sources.
    pub fn finish_move(&mut self, grant: Grant<Replacing>, sources: &[VolumeId], new: &[VolumeId]) {
        for (old, new) in sources.iter().zip(new) {
            let Some(old) = self.get(old) else { continue };
            let origin = Some(old.lineage().clone());
            let continued = VolumeHistory { origin, ..old.history.clone() };
            self.edit_history(new, |history| *history = continued);
        }
        self.switch(grant, new);
    }

    /// Gives the names to volumes with the data of a snapshot or, unless `is_chosen`, of an import.
    pub fn finish_filling(
        &mut self,
        grant: Grant<Replacing>,
        new: &[VolumeId],
        is_chosen: bool,
        open_restore: Option<Timestamp>,
    ) {
        for id in new {
            self.edit_history(id, |history| history.is_chosen = is_chosen);
            self.note_current(id, open_restore);
        }
        self.switch(grant, new);
    }

    fn switch(&mut self, grant: Grant<Replacing>, new: &[VolumeId]) {
        self.replace(grant, None);
        for id in new {
            self.table.edit(id, |volume| {
                if volume.phase == VolumePhase::Incoming {
                    volume.make_current(VolumeCreation::Used);
                }
            });
        }
    }

    /// Takes the names from the losers, whose data stays, and gives them to the chosen volumes.
    pub fn replace(&mut self, grant: Grant<Replacing>, open_restore: Option<Timestamp>) {
        let Replacing { selector, losers, chosen } = grant.of;
        if selector.has_views() {
            for key in &selector.keys {
                self.table.discard_unreadable(key);
            }
        }
        for id in &losers {
            self.table.edit(id, |volume| {
                volume.phase = VolumePhase::Replaced;
                volume.is_doubtful = false;
            });
        }

        for id in &chosen {
            self.table.edit(id, |volume| {
                let creation =
                    if volume.is_view() { VolumeCreation::Reinstated } else { volume.creation };
                volume.make_current(creation);
                volume.history.is_chosen = true;
            });
            self.note_current(id, open_restore);
        }
    }

    /// Marks volumes as deleted. They are [destroyed](Self::destroy) once their tasks have ended.
    pub fn delete(&mut self, grant: Grant<Deleting>) {
        for id in &grant.of.ids {
            self.table.edit(id, |volume| {
                volume.phase = VolumePhase::Deleted;
                volume.is_doubtful = false;
            });
        }
    }

    /// Forgets a deleted volume that has no instance, and the other volumes of its reservation.
    /// No task may have a view any more.
    pub fn destroy(&mut self, id: &VolumeId) -> Option<Destruction> {
        let first = self.get(id)?.clone();
        let is_deleted = first.phase == VolumePhase::Deleted
            || (first.is_view() && is_on(Bug::DeletesUnmountedVolumes));
        if !is_deleted || first.has_instance() {
            return None;
        }

        for id in ids(self.companions(&first).into_iter()) {
            self.table.remove(&id);
        }
        Some(Destruction { first })
    }

    /// Returns the owner of a volume that breaks a rule, and that rule.
    pub fn check_invariants(&self) -> Result<(), (PathId, &'static str)> {
        if !self.is_indexed() {
            return Err((PathId::root(), "the indexes must match the volumes"));
        }

        for volume in self.within(&PathId::root()) {
            let shared =
                |own: &VolumeRecord| (own.phase, own.is_doubtful, own.former, own.key.index);
            let rule = if volume.is_view() && volume.is_current() {
                (self.claimants(volume).count() > 1)
                    .then_some("a current view must be the only volume with its name")
            } else if volume.is_view() {
                ((volume.phase == VolumePhase::Kept) != volume.is_doubtful)
                    .then_some("a view is kept only for a user's choice")
            } else if volume.is_current() && !volume.has_instance() {
                Some("a current resource must have an instance")
            } else {
                (self.companions(volume).iter().any(|other| shared(other) != shared(volume)))
                    .then_some("the volumes of a reservation must share their fate")
            };
            if let Some(rule) = rule {
                return Err((volume.key.project.clone(), rule));
            }
        }
        Ok(())
    }
}

fn ids<'a>(volumes: impl Iterator<Item = &'a VolumeRecord>) -> Vec<VolumeId> {
    volumes.map(|volume| volume.id.clone()).collect()
}
