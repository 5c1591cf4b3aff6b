//! The images that the cluster has built: which images must stay, and which agents keep them.
//!
//! The calls to agents are not stored, so their disks may differ from the [`ImageRecords`] after a
//! failover. Each leader therefore lists the images of each agent once, and again after a restart
//! of that agent or a failed call.
//!
//! An input only marks the images that it concerns. [`BuiltImages::review`] then compares each
//! marked image with the wanted state.
//!
//! An image stays while a stored version names it, while a removed app could return with it, or
//! while it is the latest `mezzo images build` of its name. Tasks of `mezzo run` keep no image.
//! Only the scheduler with the default name keeps images.
//!
//! A drained holder serves each copy until three active agents have the image. A silent holder's
//! copies are replaced when it becomes unreachable. A surplus copy goes only after three active
//! holders have listed or copied the image under this leader.
//!
//! The first list of an agent removes nothing, because its images may be those of a cluster whose
//! masters were lost. After a restore, no copy is removed while any app is held, or while the
//! masters wait for their agents.
//!
//! An image is *lost* while no agent that answers has a copy. New instances then start only on
//! agents that have it unpacked, and a failed release cannot return to it.

mod calls;
mod checks;
mod copies;
mod directory;
mod error;
mod expendables;
mod keeps;
mod records;
mod uses;
mod view;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_apps_model::built::{BuildTaskId, HolderState, KeepImage, KeptImage};
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_builds::{BuiltImage, EXPENDABLE_IMAGES_MAX, image_share};
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, Now, PRIMARY_ZONE};

use calls::Calls;
pub use calls::{ImageAnswer, ImageCall, ImageWork, StoredImage};
use checks::HolderChecks;
use copies::ImageCopies;
use directory::AgentDirectory;
pub use directory::ImageAgents;
pub use error::ImageError;
use expendables::Expendables;
use keeps::Keeps;
use records::{ImageRecord, ImageRecords};
pub(crate) use uses::Use;
use uses::Uses;
pub(crate) use view::ImageView;

use crate::Config;
use crate::store::{Snapshot, Store, Table};
use crate::timers::Timers;

/// Number of copies that an image should have. It survives the loss of an agent during the drain of
/// another agent.
const COPIES: usize = 3;
/// Number of copies with which a build succeeds.
const COPIES_MIN: usize = 2;
/// Number of an app's or a project's last working releases whose images never give way.
pub(crate) const PROTECTED_RELEASES: usize = 3;
/// Time for which an image waits for its first app.
const GRACE: Duration = Duration::from_secs(3600);
/// The same for an image that was taken over. The apps of a rebuilt cluster return one by one.
const TAKEOVER_GRACE: Duration = Duration::from_secs(24 * 3600);

/// The [effects](crate::Effect) of the same names.
pub(crate) enum ImageEffect {
    ListAgents,
    CallAgent(ImageCall),
    ImageKept(BuildTaskId, Result<KeptImage, ImageError>),
}

/// The extent to which the records may lack images, or the apps that need them.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Doubt {
    None,
    /// An agent may bring images that are newer than the records, so unknown images are taken over.
    Agents,
    /// Any image may be needed, so no copy is removed either.
    Apps,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ImageTimer {
    /// The end of the time for which an image waits for its first app.
    Expiry(BuiltImage),
    /// The end of a pause after failed copies.
    Retry(BuiltImage),
}

pub(crate) struct BuiltImages {
    records: ImageRecords,
    uses: Uses,
    directory: AgentDirectory,
    calls: Calls,
    checks: HolderChecks,
    copies: ImageCopies,
    keeps: Keeps,
    expendables: Expendables,
    /// The operator's limit for the images of a team. The default is a share of the disks.
    bytes_max: Option<usize>,
    /// False for a further app scheduler, which would remove the first scheduler's images.
    is_primary: bool,
    doubt: Doubt,
    has_unreadable_records: bool,
    /// The images to review.
    changed: BTreeSet<BuiltImage>,
    /// The images with copies whose removal waits for the end of a doubt.
    spared: BTreeSet<BuiltImage>,
    /// The images with fewer than [`COPIES`] active holders, and the used images without a record.
    short: BTreeSet<BuiltImage>,
    /// The apps whose lost image is back.
    rescued: BTreeSet<PathId>,
    timers: Timers<ImageTimer>,
    effects: VecDeque<ImageEffect>,
}

impl BuiltImages {
    pub fn new(config: &Config, now: Now) -> BuiltImages {
        let mut records = ImageRecords::new();
        records.set_bytes_max(config.image_bytes_max.unwrap_or(usize::MAX));

        BuiltImages {
            records,
            uses: Uses::default(),
            directory: AgentDirectory::default(),
            calls: Calls::default(),
            checks: HolderChecks::new(now),
            copies: ImageCopies::default(),
            keeps: Keeps::new(),
            expendables: Expendables::default(),
            bytes_max: config.image_bytes_max,
            is_primary: config.framework_name == PRIMARY_ZONE,
            doubt: Doubt::Apps,
            has_unreadable_records: false,
            changed: BTreeSet::new(),
            spared: BTreeSet::new(),
            short: BTreeSet::new(),
            rescued: BTreeSet::new(),
            timers: Timers::default(),
            effects: VecDeque::new(),
        }
    }

    /// Reads the records. `was_restored` says that the masters once returned to a backup, which may
    /// be older than the first build.
    pub fn restore(
        &mut self,
        now: Now,
        snapshot: &mut Snapshot,
        was_restored: bool,
        store: &mut Store,
    ) {
        self.records.restore(snapshot, store);
        self.has_unreadable_records =
            snapshot.unreadable.iter().any(|record| record.table == Table::Images);

        for record in self.records.iter() {
            // The previous leader's clock may have been ahead.
            let grace = record.expires_at.map(|time| time.since(now.into()).min(TAKEOVER_GRACE));
            let deadline = grace.map(|grace| now.plus(grace));
            self.timers.set(ImageTimer::Expiry(record.image.clone()), deadline);
            self.changed.insert(record.image.clone());
        }

        let has_built = self.checks.restore(snapshot) || !self.changed.is_empty();
        if self.is_primary && (has_built || was_restored) {
            self.checks.activate(now, &self.directory);
        }
    }

    pub fn view(&self) -> ImageView<'_> {
        let BuiltImages { records, uses, directory, copies, expendables, short, .. } = self;
        ImageView { records, uses, directory, copies, expendables, short }
    }

    /// Replaces the images that an app needs.
    pub fn set_uses(&mut self, app: &PathId, images: BTreeMap<&BuiltImage, Use>) {
        self.changed.extend(self.uses.set(app, images));
    }

    /// Takes the master's list of agents.
    pub fn set_agents(&mut self, now: Now, agents: ImageAgents, store: &mut Store) {
        let mut has_new_target = false;
        for change in self.directory.replace(agents) {
            self.checks.note_change(now, &change);
            has_new_target |= self.directory.state(&change.agent) == HolderState::Active;

            // A drain must not wait for the pause after an earlier failure.
            for image in self.records.on_agent(&change.agent) {
                self.copies.forget(image);
                self.changed.insert(image.clone());
            }
        }

        self.checks.forget_gone_agents(&self.directory, store);
        self.update_limit();

        // Each agent counts for the number of copies that a build must wait for.
        self.changed.extend(self.keeps.images().cloned());
        if has_new_target {
            for image in &self.short {
                self.copies.forget(image);
                self.changed.insert(image.clone());
            }
        }
    }

    /// Asks for the master's list soon if the new condition of an agent matters for an image. The
    /// shell's survey reports all other changes.
    pub fn note_agent(&mut self, agent: &AgentId) {
        if self.records.on_agent(agent).next().is_some() || self.calls.concern(agent) {
            self.checks.ask_for_agents();
        }
    }

    /// Lists the holders of an app's images again, because an agent could not download an image.
    pub fn note_failed_pull(&mut self, now: Now, app: &App) {
        for image in app.built_images() {
            self.check_holders(now, &image);
        }
    }

    /// Asks a build's agent to keep the image, unless that work is already running.
    /// [`ImageEffect::ImageKept`] follows.
    pub fn keep(&mut self, now: Now, request: KeepImage) -> Result<(), ImageError> {
        if !self.is_primary {
            return Err(ImageError::OtherScheduler);
        }
        if self.keeps.contains(&request)? {
            return Ok(());
        }

        // The client repeats its request after a failover.
        let is_of_task = |record: &&ImageRecord| record.task.as_ref() == Some(&request.task);
        let known = self.records.of_name(&request.role, &request.name).find(is_of_task);
        if let Some(image) = known.map(|record| record.image.clone()) {
            self.keeps.add(request, Some(image.clone()))?;
            self.copies.forget(&image);
            self.changed.insert(image);
            return Ok(());
        }

        let agent = AgentId::from(request.task.agent_id.as_str());
        if self.directory.get(&agent).is_none_or(|builder| builder.architecture.is_none()) {
            return Err(ImageError::UnknownAgent(agent));
        }
        self.keeps.add(request.clone(), None)?;

        self.checks.activate(now, &self.directory);
        let bytes_max = self.records.usage(&request.role).bytes_max;
        self.calls.add(agent, ImageWork::Keep { request, bytes_max });
        Ok(())
    }

    /// Keeps an image without an app, instead of the other images of its name.
    pub fn pin(&mut self, image: &BuiltImage, store: &mut Store) -> Result<KeptImage, ImageError> {
        self.records.require(image)?;

        let pinned = self.records.of_name(image.role(), image.name()).filter(|other| other.pinned);
        for other in Vec::from_iter(pinned.map(|other| other.image.clone())) {
            self.records.edit(&other, store, |record| record.pinned = other == *image);
            self.changed.insert(other);
        }
        self.records.edit(image, store, |record| record.pinned = true);
        self.changed.insert(image.clone());

        Ok(self.view().describe(self.records.require(image)?))
    }

    /// Removes an image on a user's request. `force` gives up the rollbacks that need the image.
    pub fn remove(
        &mut self,
        image: &BuiltImage,
        force: bool,
        store: &mut Store,
    ) -> Result<(), ImageError> {
        self.records.require(image)?;
        if let Some(app) = self.uses.apps(image, Use::Current).next() {
            return Err(ImageError::InUse { image: image.clone(), app: app.clone() });
        }
        if !force && let Some(app) = self.uses.rollbacks(image).next() {
            return Err(ImageError::NeededForRollback { image: image.clone(), app: app.clone() });
        }
        if self.doubt == Doubt::Apps {
            return Err(ImageError::Recovering);
        }

        self.delete(image, store);
        self.changed.insert(image.clone());
        Ok(())
    }

    /// Takes the end of a call.
    pub fn answer(
        &mut self,
        now: Now,
        call: ImageCall,
        result: Result<ImageAnswer, String>,
        store: &mut Store,
    ) {
        self.calls.finish(&call);
        self.checks.note_answer(now, &call, &result);

        let ImageCall { agent, work } = call;
        // Other images may have given way to this call.
        let is_addition = matches!(work, ImageWork::Keep { .. } | ImageWork::Copy { .. });
        if is_addition && self.has_expendable(&agent) {
            self.expendables.renew(now, agent.clone());
        }

        match (work, result) {
            (ImageWork::Keep { request, .. }, result) => {
                match self.add_build(now, &agent, &request, result, store) {
                    Ok(image) => self.keeps.set_image(&request.task, image),
                    Err(error) => {
                        self.keeps.remove(&request.task);
                        self.effects.push_back(ImageEffect::ImageKept(request.task, Err(error)));
                    }
                }
            }
            (ImageWork::Copy { image, .. }, result) => {
                self.end_copy(now, agent, image, result.map(drop), store);
            }
            (ImageWork::List, Ok(ImageAnswer::Listed { images, disk_bytes })) => {
                self.directory.set_disk(&agent, disk_bytes);
                self.update_limit();
                self.reconcile(now, &agent, images, store);
            }
            (ImageWork::SetExpendable(_), result) => {
                self.expendables.end_call(now, agent, result.is_err(), &self.records);
            }
            (ImageWork::List | ImageWork::Remove(_), _) => {}
        }
    }

    /// Fires the timers, and reviews the changed images.
    pub fn review(&mut self, now: Now, doubt: Doubt, store: &mut Store) {
        if std::mem::replace(&mut self.doubt, doubt) != doubt {
            let images = Vec::from_iter(self.expendables.iter().cloned());
            for agent in
                images.iter().filter_map(|it| self.records.get(it)).flat_map(ImageRecord::agents)
            {
                self.expendables.renew(now, agent);
            }
        }
        self.fire_timers(now, store);
        if self.directory.listed().is_none() {
            return;
        }

        if doubt != Doubt::Apps {
            self.changed.append(&mut self.spared);
        }
        while let Some(image) = self.changed.pop_first() {
            self.review_image(now, &image, store);
        }
        while let Some(image) = self.copies.pop_waiting() {
            self.start_copies(now, &image);
        }
        while let Some(agent) = self.expendables.pop_due(now) {
            self.send_expendables(agent);
        }
    }

    /// Returns an app whose lost image is back.
    pub fn pop_rescued(&mut self) -> Option<PathId> {
        self.rescued.pop_first()
    }

    pub fn poll_timeout(&self) -> Option<u64> {
        let deadlines = [
            self.timers.next_deadline(),
            self.checks.poll_timeout(),
            self.expendables.poll_timeout(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the next effect. The round's writes must come first.
    pub fn poll_effect(&mut self) -> Option<ImageEffect> {
        self.effects.pop_front().or_else(|| self.calls.poll().map(ImageEffect::CallAgent))
    }

    fn update_limit(&mut self) {
        if self.bytes_max.is_none()
            && let Some(bytes) = self.directory.capacity_bytes(COPIES)
        {
            self.records.set_bytes_max(image_share(bytes).try_into().unwrap_or(usize::MAX));
        }
    }

    fn has_expendable(&self, agent: &AgentId) -> bool {
        self.records.on_agent(agent).any(|image| self.expendables.contains(image))
    }

    fn send_expendables(&mut self, agent: AgentId) {
        let mut records =
            self.expendables.oldest_first(&self.records, self.records.on_agent(&agent));
        records.truncate(if self.doubt == Doubt::Apps { 0 } else { EXPENDABLE_IMAGES_MAX });

        let work = ImageWork::SetExpendable(records.iter().map(|it| it.image.clone()).collect());
        self.effects.push_back(ImageEffect::CallAgent(ImageCall { agent, work }));
    }

    fn check_holders(&mut self, now: Now, image: &BuiltImage) {
        for agent in self.records.get(image).into_iter().flat_map(ImageRecord::agents) {
            self.checks.check_at_once(now, agent);
        }
    }

    fn fire_timers(&mut self, now: Now, store: &mut Store) {
        while let Some(timer) = self.timers.pop_due(now) {
            if let ImageTimer::Expiry(image) = &timer {
                self.records.edit(image, store, |record| record.expires_at = None);
            }
            let (ImageTimer::Expiry(image) | ImageTimer::Retry(image)) = timer;
            self.changed.insert(image);
        }

        self.checks.start_due_lists(now, &self.directory, &mut self.calls);
        if self.checks.take_due_listing(now) {
            self.effects.push_back(ImageEffect::ListAgents);
        }
    }

    /// Records the image that a build's agent has kept, if its role has room.
    fn add_build(
        &mut self,
        now: Now,
        agent: &AgentId,
        request: &KeepImage,
        result: Result<ImageAnswer, String>,
        store: &mut Store,
    ) -> Result<BuiltImage, ImageError> {
        let not_kept = |cause| ImageError::NotKept { agent: self.directory.name(agent), cause };
        let stored = match result.map_err(not_kept)? {
            ImageAnswer::Kept(stored)
                if stored.image.role() == request.role && stored.image.name() == request.name =>
            {
                stored
            }
            _ => return Err(not_kept("its answer names another image".to_owned())),
        };

        let image = stored.image.clone();
        let mut record = match self.records.get(&image) {
            Some(known) => known.clone(),
            None => ImageRecord::new(stored, now.into()),
        };
        if let Err(error) = self.make_room(&record, store) {
            self.calls.remove(agent.clone(), image);
            return Err(error);
        }

        record.task = Some(request.task.clone());
        record.built_at = now.into();
        self.insert(now, record, GRACE, store);
        self.add_holder(&image, agent, store);
        self.copies.forget(&image);

        // The earlier builds that still wait for an app may give way now.
        let namesakes = self.records.of_name(image.role(), image.name());
        let waiting = namesakes.filter(|other| other.expires_at.is_some());
        self.changed.extend(waiting.map(|other| other.image.clone()));
        Ok(image)
    }

    /// Removes the oldest expendable images of a team until its limits allow `record`. Removes
    /// nothing for an image that would still be too large.
    fn make_room(&mut self, record: &ImageRecord, store: &mut Store) -> Result<(), ImageError> {
        let role = record.image.role();
        loop {
            let room = self.records.check_bytes(record);
            let Err(error) = room.and_then(|()| self.records.check_count(record, store)) else {
                return Ok(());
            };

            let expendable = self.view().expendable_of(role);
            let can_help = match &error {
                ImageError::OverLimit { added_bytes, used_bytes, bytes_max, .. } => {
                    let freed_bytes = self.records.own_bytes(&expendable, Some(record));
                    used_bytes + added_bytes - freed_bytes <= *bytes_max
                }
                error => matches!(error, ImageError::TooManyImages { .. }),
            };
            let oldest = expendable.iter().find(|other| other.image != record.image);
            match oldest.map(|other| other.image.clone()) {
                Some(image) if can_help && self.doubt != Doubt::Apps => {
                    self.delete(&image, store);
                    self.changed.insert(image);
                }
                _ => return Err(error),
            }
        }
    }

    /// Stores a record, and gives its image time to get an app.
    fn insert(&mut self, now: Now, mut record: ImageRecord, grace: Duration, store: &mut Store) {
        let image = record.image.clone();
        record.expires_at = Some(Timestamp::from(now).plus(grace));
        self.records.put(record, store);

        self.timers.set(ImageTimer::Expiry(image.clone()), Some(now.plus(grace)));
        self.changed.insert(image);
    }

    fn add_holder(&mut self, image: &BuiltImage, agent: &AgentId, store: &mut Store) {
        self.calls.cancel_removal(agent, image);
        self.changed.insert(image.clone());

        let Some(holder) = self.directory.holder(agent) else { return };
        if !self.view().is_available(image) {
            self.rescued.extend(self.uses.apps(image, Use::Current).cloned());
        }
        self.records.edit(image, store, |record| record.set_holder(holder));
    }

    fn end_copy(
        &mut self,
        now: Now,
        agent: AgentId,
        image: BuiltImage,
        result: Result<(), String>,
        store: &mut Store,
    ) {
        self.copies.end(&image, &agent);
        self.changed.insert(image.clone());

        match result {
            Ok(()) if self.records.get(&image).is_some() => {
                self.add_holder(&image, &agent, store);
                if self.expendables.contains(&image) {
                    self.expendables.renew(now, agent);
                }
            }
            Ok(()) => self.calls.remove(agent, image),
            Err(cause) => {
                let error = format!("{}: {cause}", self.directory.name(&agent));
                self.copies.fail(now, &image, agent, error);
                // The fault may lie in a source.
                self.check_holders(now, &image);
            }
        }
    }

    /// Makes the records agree with the images that an agent has listed, and removes its orphans.
    fn reconcile(
        &mut self,
        now: Now,
        agent: &AgentId,
        images: Vec<StoredImage>,
        store: &mut Store,
    ) {
        if self.directory.get(agent).is_none() {
            return;
        }

        let has_images = !images.is_empty();
        let was_checked = self.checks.is_checked(agent);

        // The images in an agent's first list may be those of a cluster whose masters were lost.
        let is_first_list = self.checks.note_list(agent, store);
        let takes_over = is_first_list || self.doubt != Doubt::None || self.has_unreadable_records;

        let mut missing = BTreeSet::from_iter(self.records.on_agent(agent).cloned());
        for stored in images {
            let image = stored.image.clone();
            missing.remove(&image);
            if self.records.get(&image).is_none() {
                if takes_over || self.uses.is_current(&image) {
                    self.take_over(now, stored, store);
                } else if self.checks.is_settled(now) && !is_on(Bug::KeepsOrphanedImages) {
                    self.calls.remove(agent.clone(), stored.image);
                }
            }
            if self.records.get(&image).is_some() {
                self.add_holder(&image, agent, store);
            }
        }

        for image in missing {
            self.records.edit(&image, store, |record| record.remove_holder(agent));
            self.expendables.note_loss(&image);
            self.changed.insert(image);
        }

        // The agent may have a list of the previous leader, or may have restarted.
        if has_images && !was_checked {
            self.expendables.correct(now, agent.clone());
        } else if self.has_expendable(agent) {
            self.expendables.renew(now, agent.clone());
        }
    }

    /// Gives a listed image a record, if its role has room for that.
    fn take_over(&mut self, now: Now, stored: StoredImage, store: &mut Store) {
        let record = ImageRecord::new(stored, now.into());
        if self.records.check_count(&record, store).is_ok() {
            self.insert(now, record, TAKEOVER_GRACE, store);
        }
    }

    fn review_image(&mut self, now: Now, image: &BuiltImage, store: &mut Store) {
        // The agents of a rebuilt cluster may still have the images of its restored apps.
        if self.is_primary && self.uses.is_current(image) {
            self.checks.activate(now, &self.directory);
        }

        self.update_record(image, store);
        if let Some(record) = self.records.get(image) {
            self.expendables.set(now, record, self.is_expendable(record));
        }
        let is_unneeded = self.records.get(image).is_some_and(|record| !self.is_needed(record));
        if is_unneeded && self.may_remove(image) {
            self.delete(image, store);
        }
        self.remove_surplus(image, store);

        let record = self.records.get(image);
        let count = |state| record.map_or(0, |record| self.view().count_holders(record, state));
        let active = count(HolderState::Active);
        let sources = active + count(HolderState::Draining);
        let is_short = active < self.view().full_copies(image);

        if record.is_none() || active >= self.view().wanted_copies(image) {
            self.copies.forget(image);
        }
        if is_short && (record.is_some() || self.uses.is_current(image)) {
            self.short.insert(image.clone());
        } else {
            self.short.remove(image);
        }

        // A client that waits does not queue behind the copies that replace lost copies.
        if self.keeps.awaits(image) {
            self.start_copies(now, image);
            self.end_keeps(image, store);
        } else if is_short && sources > 0 {
            self.copies.enqueue(image.clone(), sources);
        }
    }

    /// Ends the grace of an image that has got an app, and follows the changes of its holders.
    fn update_record(&mut self, image: &BuiltImage, store: &mut Store) {
        let is_used = self.uses.is_current(image);
        if is_used {
            self.timers.set(ImageTimer::Expiry(image.clone()), None);
        }

        self.records.edit(image, store, |record| {
            if is_used {
                record.expires_at = None;
            }
            for agent in Vec::from_iter(record.agents()) {
                match self.directory.holder(&agent) {
                    None => record.remove_holder(&agent),
                    // The master lists no addresses of an absent agent.
                    Some(holder) if holder.addresses.is_empty() => {}
                    Some(holder) => record.set_holder(holder),
                }
            }
        });
    }

    /// Returns whether an image may give way: only old releases name it, or it has waited for its
    /// first app until the next build of its name.
    fn is_expendable(&self, record: &ImageRecord) -> bool {
        let image = &record.image;
        let is_replaced = || {
            let mut namesakes = self.records.of_name(image.role(), image.name());
            record.task.is_some() && namesakes.any(|other| other.built_at > record.built_at)
        };

        let is_dispensable = if is_on(Bug::GivesUpRecentImages) {
            !self.uses.is_current(image)
        } else {
            self.uses.is_dispensable(image)
        };
        is_dispensable
            && !record.pinned
            && !self.keeps.awaits(image)
            && (record.expires_at.is_none() || is_replaced())
    }

    fn is_needed(&self, record: &ImageRecord) -> bool {
        let image = &record.image;
        if self.expendables.contains(image) && record.holders().is_empty() {
            return false;
        }

        let is_used = if is_on(Bug::RemovesImagesOfRollbacks) {
            self.uses.is_current(image)
        } else {
            self.uses.contains(image)
        };
        is_used || record.pinned || record.expires_at.is_some() || self.keeps.awaits(image)
    }

    /// Returns whether copies of an image may be removed now. Otherwise reviews the image later.
    fn may_remove(&mut self, image: &BuiltImage) -> bool {
        if self.doubt == Doubt::Apps {
            self.spared.insert(image.clone());
        }
        self.doubt != Doubt::Apps
    }

    /// Removes the other copies of an image that has its copies on active agents.
    fn remove_surplus(&mut self, image: &BuiltImage, store: &mut Store) {
        let Some(record) = self.records.get(image) else { return };
        let is_reliable = |agent: &AgentId| {
            self.checks.is_checked(agent) && self.directory.state(agent) == HolderState::Active
        };
        let staying = self.directory.spread(record.agents().filter(is_reliable), COPIES);
        let surplus = Vec::from_iter(record.agents().filter(|agent| !staying.contains(agent)));
        if staying.len() < COPIES || surplus.is_empty() || !self.may_remove(image) {
            return;
        }

        for agent in surplus {
            self.records.edit(image, store, |record| record.remove_holder(&agent));
            self.remove_copy(agent, image);
        }
    }

    fn delete(&mut self, image: &BuiltImage, store: &mut Store) {
        let Some(record) = self.records.remove(image, store) else { return };
        self.timers.set(ImageTimer::Expiry(image.clone()), None);
        self.expendables.forget(image);
        for agent in record.agents() {
            self.remove_copy(agent, image);
        }
    }

    /// The copy of an absent agent is found again when that agent returns.
    fn remove_copy(&mut self, agent: AgentId, image: &BuiltImage) {
        if self.directory.state(&agent).serves() {
            self.calls.remove(agent, image.clone());
        }
    }

    /// Starts the copies that an image lacks, as far as agents can take them.
    fn start_copies(&mut self, now: Now, image: &BuiltImage) {
        let Some(record) = self.records.get(image) else { return };
        let view = self.view();
        if !view.is_served(record) {
            return;
        }
        let holders = view.addresses(image);
        let full_copies = view.full_copies(image);
        let preferred = view.holders_of_predecessor(record);

        // A silent agent usually returns, but a build must not wait for that.
        let counts = |agent: &AgentId| match self.directory.state(agent) {
            HolderState::Active => true,
            HolderState::Draining => is_on(Bug::ReliesOnDrainedHolders),
            HolderState::Silent => !self.keeps.awaits(image),
            HolderState::Unreachable => false,
        };
        let agents = record.agents().chain(self.copies.targets(image).cloned());
        let mut counted = Vec::from_iter(agents.filter(counts));

        while counted.len() < full_copies && self.copies.pause(now, image).is_none() {
            let is_excluded =
                |agent: &AgentId| record.has_holder(agent) || self.copies.has_tried(image, agent);
            let Some(target) = self.directory.choose(&counted, &preferred, is_excluded) else {
                self.copies.end_round(now, image);
                break;
            };

            self.copies.start(image, target.clone());
            counted.push(target.clone());
            let work = ImageWork::Copy { image: image.clone(), holders: holders.clone() };
            self.calls.add(target, work);
        }
        self.timers.set(ImageTimer::Retry(image.clone()), self.copies.pause(now, image));
    }

    /// Answers the clients that wait for an image, unless its first copies are still on their way.
    fn end_keeps(&mut self, image: &BuiltImage, store: &mut Store) {
        let Some(result) = self.view().outcome_of_build(image) else { return };

        for request in self.keeps.take(image) {
            // Until now, a lookup must not let another client skip the wait for the copies.
            if result.is_ok() {
                self.records.add_source(image, request.source_hash, store);
            }
            self.effects.push_back(ImageEffect::ImageKept(request.task, result.clone()));
        }
        self.changed.insert(image.clone());
    }
}
