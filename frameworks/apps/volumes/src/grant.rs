//! The decision whether a use of volumes is safe, for both kinds of volume.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, InstanceId, PathId, Timestamp, VolumeKey};
use mezzo_instances::Holds;
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_toolkit::AgentProfile;

use crate::{
    Attachment, InstanceVolumes, Selector, VolumeId, VolumePhase, VolumeRecord, VolumeRefusal,
    Volumes,
};

/// The scheduler's knowledge about the gaps in its records.
#[derive(Clone, Copy)]
pub struct VolumeFacts<'a> {
    pub holds: &'a Holds<PathId>,
    /// The time of the last restore of the masters, while an agent has not returned since.
    pub open_restore: Option<Timestamp>,
}

/// The apps that need a view.
pub struct ViewUsers {
    /// Their definitions mount it.
    pub defined: Vec<PathId>,
    /// They have a task beside it whose mounts are unknown.
    pub adopted: Vec<PathId>,
}

/// Proof that a use of volumes is safe in the current round.
#[must_use]
pub struct Grant<Use> {
    pub(crate) of: Use,
}

/// A task starts.
pub struct Launching {
    mounts: BTreeMap<String, String>,
    agent: Option<AgentProfile>,
}

/// An operation reads the current volumes of some names, or fills their successors.
pub struct Copying {
    pub(crate) selector: Selector,
}

/// Volumes lose their names, and other volumes may get them. No data is deleted.
pub struct Replacing {
    pub(crate) selector: Selector,
    pub(crate) losers: Vec<VolumeId>,
    /// The volumes that a user has chosen.
    pub(crate) chosen: Vec<VolumeId>,
}

/// Volumes are destroyed with their data.
pub struct Deleting {
    pub(crate) ids: Vec<VolumeId>,
}

impl Grant<Launching> {
    /// Returns the persistence id of each mounted view, by name.
    pub fn mounts(&self) -> &BTreeMap<String, String> {
        &self.of.mounts
    }

    /// Returns the agent of those views.
    pub fn agent(&self) -> Option<&AgentProfile> {
        self.of.agent.as_ref()
    }
}

impl Grant<Replacing> {
    pub fn selector(&self) -> &Selector {
        &self.of.selector
    }

    /// Returns the volumes that lose their names.
    pub fn losers(&self) -> &[VolumeId] {
        &self.of.losers
    }

    pub fn chosen(&self) -> &[VolumeId] {
        &self.of.chosen
    }
}

impl Grant<Deleting> {
    pub fn ids(&self) -> &[VolumeId] {
        &self.of.ids
    }
}

/// The only source of [`Grant`]s.
#[derive(Clone, Copy)]
pub struct Grants<'a> {
    pub(crate) volumes: &'a Volumes,
    pub(crate) facts: VolumeFacts<'a>,
}

impl<'a> Grants<'a> {
    /// Asks for the task of `app` with this index. `instance` is to get the task, if that instance
    /// exists. An update asks before it stops a task, so that the replacement need not wait.
    pub fn for_launch(
        self,
        app: &App,
        index: u32,
        instance: Option<&InstanceId>,
    ) -> Result<Grant<Launching>, VolumeRefusal> {
        let agent = self.volumes.agent_for(app, index)?;
        if let Some(agent) = agent {
            self.check_unknown_users(app, index, agent)?;
        }

        let volumes = self.volumes_of_task(app, index, instance);
        if !is_on(Bug::GrantsDoubtfulVolumes) {
            if let Some(conflict) = volumes.iter().find_map(|volume| self.volumes.conflict(volume))
            {
                return Err(conflict.refusal());
            }
            self.check_up_to_date(&volumes)?;
        }
        for volume in volumes.iter().filter(|volume| !volume.is_view()) {
            self.volumes.locks().check(Attachment::Resource, &volume.key, true)?;
        }

        let views = volumes.iter().filter(|volume| volume.is_view());
        let mounts = views.map(|volume| (volume.key.name.clone(), volume.id.to_string())).collect();
        Ok(Grant { of: Launching { mounts, agent: agent.cloned() } })
    }

    /// Returns the existing volumes that [such a task](Self::for_launch) would get.
    pub fn volumes_of_task(
        self,
        app: &App,
        index: u32,
        instance: Option<&InstanceId>,
    ) -> Vec<&'a VolumeRecord> {
        if app.has_mounts() {
            return self.volumes.mounted(app, index).collect();
        }
        let own = instance.and_then(|id| self.volumes.of_instance(id));
        own.map(|volumes| volumes.records().to_vec()).unwrap_or_default()
    }

    /// No task holds a view, so only the master's list of tasks shows its unknown users.
    fn check_unknown_users(
        self,
        app: &App,
        index: u32,
        agent: &AgentProfile,
    ) -> Result<(), VolumeRefusal> {
        let is_excluded = self.volumes.strays().exclude(app, &agent.id);
        if is_excluded.unwrap_or(self.facts.open_restore.is_some()) {
            return Err(VolumeRefusal::Stray);
        }
        if self.volumes.mounted(app, index).any(VolumeRecord::awaits_inventory) {
            return Err(VolumeRefusal::Inventory);
        }
        Ok(())
    }

    /// Fails if a missing agent may have a volume that has taken the place of one of `volumes`.
    pub fn check_up_to_date(self, volumes: &[&VolumeRecord]) -> Result<(), VolumeRefusal> {
        let doubted = Vec::from_iter(volumes.iter().filter(|volume| self.may_be_outdated(volume)));
        let Some(first) = doubted.first() else { return Ok(()) };

        // One id chooses all volumes of a reservation.
        let named = if first.is_view() { &doubted[..] } else { &doubted[..1] };
        let ids = Vec::from_iter(named.iter().map(|volume| volume.id.short())).join(" ");
        Err(VolumeRefusal::MayBeOutdated { key: first.key.clone(), ids })
    }

    /// Returns whether a missing agent may have a volume that has taken this volume's place.
    fn may_be_outdated(self, volume: &VolumeRecord) -> bool {
        self.facts.open_restore.is_some() && volume.history.current_after != self.facts.open_restore
    }

    /// Asks for the next step of an operation.
    pub fn for_copy(self, selector: &Selector) -> Result<Grant<Copying>, VolumeRefusal> {
        self.check_holds(selector.attachment, &selector.owner, &BTreeSet::new())?;
        self.volumes.check_certainty(selector)?;
        Ok(Grant { of: Copying { selector: selector.clone() } })
    }

    /// Asks for the start of an operation, which also needs volumes that no client is reading or
    /// filling.
    pub fn for_new_copy(self, selector: &Selector) -> Result<Grant<Copying>, VolumeRefusal> {
        let grant = self.for_copy(selector)?;
        self.check_all_transfers(selector)?;
        Ok(grant)
    }

    fn check_all_transfers(self, selector: &Selector) -> Result<(), VolumeRefusal> {
        for key in &selector.keys {
            self.check_transfers(selector.attachment, key)?;
        }
        Ok(())
    }

    fn check_transfers(self, attachment: Attachment, key: &VolumeKey) -> Result<(), VolumeRefusal> {
        match self.volumes.locks().holder(attachment, key) {
            Some(kind) if kind.is_transfer() => {
                Err(VolumeRefusal::Locked { key: key.clone(), kind })
            }
            _ => Ok(()),
        }
    }

    /// Fails if a selected volume may not exist yet, or may still have a task that was given up.
    pub fn check_readable(self, selector: &Selector) -> Result<(), VolumeRefusal> {
        for volume in self.volumes.selected(selector) {
            volume.check_confirmed()?;
            if volume.awaits_inventory() {
                return Err(VolumeRefusal::Inventory);
            }
        }
        Ok(())
    }

    /// Asks to give the selected names to the volumes that an operation has filled.
    pub fn for_switch(self, selector: &Selector) -> Result<Grant<Replacing>, VolumeRefusal> {
        let Copying { selector } = self.for_copy(selector)?.of;
        let losers = self.volumes.selected(&selector).map(|volume| volume.id.clone()).collect();
        Ok(Grant { of: Replacing { selector, losers, chosen: Vec::new() } })
    }

    /// Asks to leave the selected names without volumes, so that the apps of `role` start empty.
    /// Only a user may want that.
    pub fn for_replacement(
        self,
        selector: &Selector,
        role: &str,
    ) -> Result<Grant<Replacing>, VolumeRefusal> {
        self.check_holds(selector.attachment, &selector.owner, &BTreeSet::new())?;
        self.check_all_transfers(selector)?;

        let mut losers = Vec::new();
        if selector.has_views() {
            losers.extend(selector.keys.iter().flat_map(|key| self.volumes.named(key)));
        } else {
            let current = self.volumes.selected(selector);
            losers.extend(current.flat_map(|volume| self.volumes.alternatives(volume)));
        }
        losers.retain(|volume| volume.claims_name());
        if let Some(foreign) = losers.iter().find(|volume| volume.role != role) {
            return Err(VolumeRefusal::OtherRole(foreign.key.clone()));
        }

        let losers = losers.into_iter().map(|volume| volume.id.clone()).collect();
        Ok(Grant { of: Replacing { selector: selector.clone(), losers, chosen: Vec::new() } })
    }

    /// Asks to take the names from the volumes of one instance, because the running task of another
    /// instance has its index.
    pub fn for_retirement(self, old: &InstanceVolumes) -> Result<Grant<Replacing>, VolumeRefusal> {
        let selector = old.selector();
        self.check_holds(selector.attachment, &selector.owner, &BTreeSet::new())?;
        Ok(Grant { of: Replacing { selector, losers: old.ids(), chosen: Vec::new() } })
    }

    /// Asks to make the volumes current that a user has chosen. Each grant covers a view, or the
    /// volumes of an instance.
    pub fn for_choices(self, ids: &[VolumeId]) -> Result<Vec<Grant<Replacing>>, VolumeRefusal> {
        let mut grants: Vec<Grant<Replacing>> = Vec::new();
        for id in ids {
            let volume = self.existing(id)?;
            if !volume.is_view() && grants.iter().any(|grant| grant.chosen().contains(id)) {
                continue;
            }

            let choice = self.choose(volume)?;
            self.check_all_transfers(&choice.selector)?;
            if grants.iter().any(|grant| grant.of.selector.overlaps(&choice.selector)) {
                return Err(VolumeRefusal::ChosenTwice(volume.key.clone()));
            }
            grants.push(Grant { of: choice });
        }
        Ok(grants)
    }

    fn choose(self, volume: &'a VolumeRecord) -> Result<Replacing, VolumeRefusal> {
        let VolumeRecord { attachment, key, role, .. } = volume;
        // The tasks of a held app may show which volumes are current.
        self.check_holds(*attachment, &key.project, &BTreeSet::new())?;

        let chosen = self.volumes.companions(volume);
        let is_candidate = match volume.phase {
            _ if self.volumes.conflict(volume).is_some() => true,
            VolumePhase::Current => chosen.iter().any(|own| self.may_be_outdated(own)),
            VolumePhase::Kept | VolumePhase::Replaced => !volume.has_instance(),
            VolumePhase::Incoming | VolumePhase::Deleted => false,
        };
        if !is_candidate {
            return Err(VolumeRefusal::NoCandidate(key.clone()));
        }

        let mut losers = Vec::from_iter(chosen.iter().flat_map(|own| self.volumes.claimants(own)));
        losers.retain(|other| chosen.iter().all(|own| own.id != other.id));
        if losers.iter().any(|other| other.is_current() && other.role != *role) {
            return Err(VolumeRefusal::OtherRole(key.clone()));
        }

        let keys = chosen.iter().map(|own| own.key.clone()).collect();
        let selector = Selector { attachment: *attachment, owner: key.project.clone(), keys };
        let [losers, chosen] =
            [losers, chosen].map(|all| all.into_iter().map(|own| own.id.clone()).collect());
        Ok(Replacing { selector, losers, chosen })
    }

    /// Asks to delete a volume that no app needs. `leaving` are the apps that the same request
    /// removes, together with their unknown tasks.
    pub fn for_deletion(
        self,
        id: &VolumeId,
        users: impl Fn(&VolumeRecord) -> ViewUsers,
        leaving: &BTreeSet<PathId>,
    ) -> Result<Grant<Deleting>, VolumeRefusal> {
        let volume = self.existing(id)?;
        self.check_holds(volume.attachment, &volume.key.project, leaving)?;
        if volume.is_current() {
            self.check_transfers(volume.attachment, &volume.key)?;
        }

        let key = volume.key.clone();
        if volume.is_view() {
            let ViewUsers { defined, adopted } = users(volume);
            let stays = |user: &PathId| !leaving.contains(user);
            if let Some(user) = defined.into_iter().find(stays) {
                return Err(VolumeRefusal::Mounted { key, user });
            }
            if let Some(user) = adopted.into_iter().find(stays) {
                return Err(VolumeRefusal::MayBeMounted { key, user });
            }
        } else if volume.has_instance() {
            return Err(VolumeRefusal::Mounted { user: key.project.clone(), key });
        }

        let ids = self.volumes.companions(volume).into_iter().map(|own| own.id.clone()).collect();
        Ok(Grant { of: Deleting { ids } })
    }

    /// Asks to delete the volumes of an instance together with that instance, as Marathon's calls
    /// do. Replaced volumes stay. `has_task` is true if the master has reported a live task.
    pub fn for_wipe(
        self,
        instance: &InstanceId,
        has_task: bool,
    ) -> Result<Grant<Deleting>, VolumeRefusal> {
        let own = self.volumes.of_instance(instance);
        let own = own.filter(|volumes| volumes.first().phase != VolumePhase::Replaced);

        // Only a task shows that the records of a held app name the right volumes.
        if own.is_some() && !has_task {
            self.check_holds(Attachment::Resource, &instance.app, &BTreeSet::new())?;
        }
        Ok(Grant { of: Deleting { ids: own.map(|volumes| volumes.ids()).unwrap_or_default() } })
    }

    fn existing(self, id: &VolumeId) -> Result<&'a VolumeRecord, VolumeRefusal> {
        let volume = self.volumes.get(id).filter(|volume| volume.phase != VolumePhase::Deleted);
        volume.ok_or_else(|| VolumeRefusal::Unknown(id.clone()))
    }

    /// Fails if a task that the records lack may have volumes of `owner`.
    fn check_holds(
        self,
        attachment: Attachment,
        owner: &PathId,
        leaving: &BTreeSet<PathId>,
    ) -> Result<(), VolumeRefusal> {
        let mut held = self.facts.holds.iter().map(|(app, _)| app);
        let user = held.find(|app| {
            let may_mount = match attachment {
                Attachment::View => app.parent().as_ref() == Some(owner),
                Attachment::Resource => *app == owner,
            };
            may_mount && !leaving.contains(*app)
        });
        user.map_or(Ok(()), |app| Err(VolumeRefusal::Held(app.clone())))
    }
}
