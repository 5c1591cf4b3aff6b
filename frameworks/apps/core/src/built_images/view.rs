//! Read access to the built images, for the API, plans and launches.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_apps_model::built::{
    HolderState, ImageHolder, ImageLookup, ImageState, ImageUsage, KeptImage, LostImage,
    SourceQuery, built_image, holder_addresses,
};
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_builds::BuiltImage;
use mezzo_proto::v1;
use mezzo_toolkit::{AgentProfile, Mismatch};
use mezzo_types::{AgentId, top_level_role};

use super::copies::ImageCopies;
use super::directory::AgentDirectory;
use super::expendables::Expendables;
use super::records::{CopyHolder, ImageRecord, ImageRecords};
use super::uses::{Use, Uses};
use super::{COPIES, COPIES_MIN, ImageAgents, ImageError};

/// Time for which the image that a lookup finds must still be kept. The client may build further
/// images before it deploys.
const LOOKUP_MARGIN: Duration = Duration::from_secs(1800);

#[derive(Clone, Copy)]
pub(crate) struct ImageView<'a> {
    pub(super) records: &'a ImageRecords,
    pub(super) uses: &'a Uses,
    pub(super) directory: &'a AgentDirectory,
    pub(super) copies: &'a ImageCopies,
    pub(super) expendables: &'a Expendables,
    pub(super) short: &'a BTreeSet<BuiltImage>,
}

impl<'a> ImageView<'a> {
    // The API

    pub fn agents(self) -> Option<&'a ImageAgents> {
        self.directory.listed()
    }

    pub fn get(self, image: &BuiltImage) -> Option<KeptImage> {
        self.records.get(image).map(|record| self.describe(record))
    }

    pub fn all(self) -> impl Iterator<Item = KeptImage> {
        self.records.iter().map(move |record| self.describe(record))
    }

    pub fn incomplete(self) -> impl Iterator<Item = KeptImage> {
        let records = self.short.iter().filter_map(move |image| self.records.get(image));
        let records = records.filter(move |record| self.state(record) != ImageState::Complete);
        records.map(move |record| self.describe(record))
    }

    pub fn lost(self) -> Vec<LostImage> {
        let images = self.short.iter().filter(|image| !self.is_available(image));
        let lost = images.filter(|image| self.uses.is_current(image)).map(|image| LostImage {
            image: image.clone(),
            apps: self.uses.apps(image, Use::Current).cloned().collect(),
            absent_holders: self.holder_names(image),
        });
        lost.collect()
    }

    /// Returns the images that need a copy, and have it on `agent` but on no other active agent.
    pub fn only_on(self, agent: &AgentId) -> Vec<KeptImage> {
        let is_other_active =
            |other: AgentId| other != *agent && self.directory.state(&other) == HolderState::Active;
        let records = self.records.on_agent(agent).filter_map(|image| self.records.get(image));
        let records = records.filter(|record| {
            self.full_copies(&record.image) > 0 && !record.agents().any(is_other_active)
        });
        records.map(|record| self.describe(record)).collect()
    }

    /// Returns the usage of the top-level role of `role`.
    pub fn usage(self, role: &str) -> ImageUsage {
        let expendable_bytes = self.records.own_bytes(&self.expendable_of(role), None);
        ImageUsage { expendable_bytes, ..self.records.usage(role) }
    }

    pub fn usages(self) -> Vec<ImageUsage> {
        self.records.teams().into_iter().map(|team| self.usage(team)).collect()
    }

    /// Returns the expendable images of the top-level role of `role`, oldest first.
    pub(super) fn expendable_of(self, role: &str) -> Vec<&'a ImageRecord> {
        let team = top_level_role(role);
        let images = self.expendables.iter().filter(|image| top_level_role(image.role()) == team);
        self.expendables.oldest_first(self.records, images)
    }

    /// Looks an image up by its sources. Of several images, the image of `deployed` wins, and
    /// otherwise the latest.
    /// `volume_agents` are the agents with the volumes of the `deployed` app.
    pub fn find(
        self,
        time: Timestamp,
        query: &SourceQuery,
        deployed: Option<&App>,
        volume_agents: &[&AgentId],
    ) -> ImageLookup {
        let SourceQuery { role, name, source_hash, .. } = query;
        let stays = |record: &ImageRecord| {
            let has_time = record.expires_at.is_some_and(|end| end.since(time) >= LOOKUP_MARGIN);
            let is_kept = has_time || record.pinned || self.uses.contains(&record.image);
            is_kept && !self.expendables.contains(&record.image)
        };
        let is_deployed = |record: &ImageRecord| {
            deployed.into_iter().flat_map(App::built_images).any(|image| image == record.image)
        };

        // Such an app could start no new image, and its old image may return with its data.
        let is_stranded = !volume_agents.is_empty()
            && volume_agents
                .iter()
                .all(|volume_agent| !self.directory.state(volume_agent).serves());
        let suits =
            |record: &ImageRecord| self.is_served(record) || (is_stranded && is_deployed(record));

        let found =
            self.records.of_name(role, name).filter(|record| record.has_source(source_hash));
        let found = found.filter(|record| suits(record) && stays(record));
        let found = found.max_by_key(|record| (is_deployed(record), record.built_at));

        let builder = self.last_builder(self.records.of_name(role, name));
        ImageLookup {
            image: found.map(|record| record.image.clone()),
            builder: builder.or_else(|| self.last_builder(self.records.of_role(role))),
        }
    }

    fn last_builder<'r>(self, records: impl Iterator<Item = &'r ImageRecord>) -> Option<String> {
        let builds = records.filter_map(|record| Some((record.built_at, record.task.as_ref()?)));
        let builds = builds.filter(|(_, task)| {
            self.directory.state(&task.agent_id.as_str().into()) == HolderState::Active
        });
        builds.max().map(|(_, task)| task.agent_id.clone())
    }

    pub(super) fn describe(self, record: &ImageRecord) -> KeptImage {
        let image = &record.image;
        let state = self.state(record);
        let copy_error = self.copies.lasting_error(image).map(str::to_owned);
        let is_kept_anyway = record.pinned || self.uses.contains(image);

        KeptImage {
            image: image.clone(),
            bytes: record.bytes(),
            architecture: record.architecture.clone(),
            built_at: record.built_at,
            state,
            holders: self.holders(record),
            wanted_copies: self.wanted_copies(image) as u32,
            copy_error: if state == ImageState::Complete { None } else { copy_error },
            used_by: self.uses.apps(image, Use::Current).cloned().collect(),
            kept_for: self.uses.rollbacks(image).cloned().collect(),
            pinned: record.pinned,
            expires_at: if is_kept_anyway { None } else { record.expires_at },
        }
    }

    // Copies

    fn holders(self, record: &ImageRecord) -> Vec<ImageHolder> {
        let holders = record.holders().iter().map(|holder| {
            let CopyHolder { agent_id, name, addresses } = holder.clone();
            ImageHolder { agent_id, name, addresses, state: self.directory.state(&holder.agent()) }
        });
        let mut holders = Vec::from_iter(holders);
        holders.sort_by_key(|holder| holder.state);
        holders
    }

    fn holder_names(self, image: &BuiltImage) -> Vec<String> {
        let holders = self.records.get(image).into_iter().flat_map(ImageRecord::holders);
        holders.map(|holder| holder.name.clone()).collect()
    }

    /// Returns the addresses from which an agent should download an image.
    pub(super) fn addresses(self, image: &BuiltImage) -> Vec<String> {
        let holders = self.records.get(image).map(|record| self.holders(record));
        holder_addresses(&holders.unwrap_or_default())
    }

    pub(super) fn count_holders(self, record: &ImageRecord, state: HolderState) -> usize {
        record.agents().filter(|agent| self.directory.state(agent) == state).count()
    }

    pub(super) fn is_served(self, record: &ImageRecord) -> bool {
        record.agents().any(|agent| self.directory.state(&agent).serves())
    }

    /// Returns the number of copies that an image should have in a large cluster.
    pub(super) fn full_copies(self, image: &BuiltImage) -> usize {
        self.expendables.wanted_copies(image).unwrap_or(COPIES)
    }

    pub(super) fn wanted_copies(self, image: &BuiltImage) -> usize {
        self.directory.active_count().min(self.full_copies(image))
    }

    fn state(self, record: &ImageRecord) -> ImageState {
        if !self.is_served(record) {
            ImageState::Lost
        } else if self.count_holders(record, HolderState::Active)
            < self.wanted_copies(&record.image)
        {
            ImageState::Degraded
        } else {
            ImageState::Complete
        }
    }

    /// Returns the holders of the latest other image of the same name. They have most of the blobs.
    pub(super) fn holders_of_predecessor(self, record: &ImageRecord) -> Vec<AgentId> {
        let image = &record.image;
        let namesakes = self.records.of_name(image.role(), image.name());
        let others = namesakes.filter(|other| other.image != *image);
        others
            .max_by_key(|other| other.built_at)
            .into_iter()
            .flat_map(ImageRecord::agents)
            .collect()
    }

    /// Returns the answer to the client of a build, or `None` while a copy may still change it.
    pub(super) fn outcome_of_build(
        self,
        image: &BuiltImage,
    ) -> Option<Result<KeptImage, ImageError>> {
        let Some(record) = self.records.get(image) else {
            return Some(Err(ImageError::NotCopied("a user has just removed it".to_owned())));
        };
        let active = self.count_holders(record, HolderState::Active);
        let sources = active + self.count_holders(record, HolderState::Draining);
        let is_on_all_agents = sources > 0 && active == self.directory.active_count();
        if sources >= COPIES_MIN || is_on_all_agents {
            return Some(Ok(self.describe(record)));
        }

        let mut targets = self.copies.targets(image);
        if targets.any(|agent| self.directory.state(agent) == HolderState::Active) {
            return None;
        }
        let cause = match self.copies.last_error(image) {
            Some(error) if sources > 0 => error,
            _ => "its builder no longer answers",
        };
        Some(Err(ImageError::NotCopied(cause.to_owned())))
    }

    // Plans

    /// Returns whether an agent that answers has the image.
    pub fn is_available(self, image: &BuiltImage) -> bool {
        self.records.get(image).is_some_and(|record| self.is_served(record))
    }

    /// Returns whether no agent has the image, so that only a new build can bring it back.
    pub fn is_gone(self, image: &BuiltImage) -> bool {
        self.records.get(image).is_none_or(|record| record.holders().is_empty())
    }

    /// Returns whether the instances of an app may already run an image.
    pub fn is_used_by(self, app: &PathId, image: &BuiltImage) -> bool {
        self.uses.get(app, image) == Some(Use::Current)
    }

    /// Returns the apps below a group that need any image.
    pub fn apps_within(self, group: &PathId) -> impl Iterator<Item = &'a PathId> + use<'a> {
        self.uses.apps_within(group)
    }

    /// Returns the reason why an image is not [available](Self::is_available), as a clause.
    pub fn absence(self, image: &BuiltImage) -> String {
        match &self.holder_names(image)[..] {
            [] => "no agent keeps it".to_owned(),
            names => format!("the agents that keep it do not answer ({})", names.join(", ")),
        }
    }

    /// Returns the holders that can inspect an image without a download.
    pub fn inspectors(self, image: &BuiltImage) -> Vec<AgentId> {
        let Some(record) = self.records.get(image) else { return Vec::new() };
        let can_inspect = |agent: &AgentId| {
            self.directory.state(agent).serves()
                && self.architecture_of(agent) == Some(record.architecture.as_str())
        };
        record.agents().filter(can_inspect).collect()
    }

    // Launches

    /// Returns false if a built image of `app` has no record, as after a restore in a new cluster.
    pub fn knows_all(self, app: &App) -> bool {
        app.built_images().all(|image| self.records.get(&image).is_some())
    }

    /// Returns whether all built images of `app` are [available](Self::is_available).
    pub fn serves_all(self, app: &App) -> bool {
        app.built_images().all(|image| self.is_available(&image))
    }

    /// Describes the first image of `app` that is not available, with the remedy.
    pub fn describe_loss(self, app: &App) -> Option<String> {
        let image = app.built_images().find(|image| !self.is_available(image))?;
        let effect = match self.records.get(&image) {
            Some(_) => "new instances fail on the agents that have not run it",
            None => "no instance can start",
        };
        Some(format!(
            "the image {image} is lost, because {}, so {effect}; the next `mezzo app apply` or \
             `mezzo app update --build` builds it again",
            self.absence(&image)
        ))
    }

    /// Checks that an agent can run the built images of `app`.
    pub fn check_agent(self, app: &App, agent: &AgentProfile) -> Option<Mismatch> {
        app.built_images().next()?;

        // The stored profile of an instance may predate the upgrade of its agent.
        match agent.architecture.as_deref().or_else(|| self.architecture_of(&agent.id)) {
            None => Some(Mismatch::Policy("the agent's architecture is unknown")),
            Some(own) if self.architectures(app).any(|needed| needed != own) => {
                Some(Mismatch::Policy("the image was built for another architecture"))
            }
            Some(_) => None,
        }
    }

    /// Returns the known agents that fail [`check_agent`](Self::check_agent).
    pub fn unsuited_agents(self, app: &App) -> impl Iterator<Item = &'a AgentId> + use<'a> {
        let needed = Vec::from_iter(self.architectures(app));
        let suits = move |own: &str| needed.iter().all(|needed| *needed == own);
        let has_images = app.built_images().next().is_some();
        has_images.then(|| self.directory.unsuited(suits)).into_iter().flatten()
    }

    /// Returns the architectures of the images that `app` runs. Mounted images have none.
    fn architectures(self, app: &App) -> impl Iterator<Item = &'a str> {
        let images = app.image_names().filter_map(|(name, _)| built_image(name));
        let records = images.filter_map(move |image| self.records.get(&image));
        records.map(|record| record.architecture.as_str())
    }

    fn architecture_of(self, agent: &AgentId) -> Option<&'a str> {
        self.directory.get(agent)?.architecture.as_deref()
    }

    /// Names the holders of each built image of a task.
    pub fn add_holders_to_task(self, task: &mut v1::TaskInfo) {
        let of_executor = task.executor.iter_mut().flat_map(|executor| &mut executor.container);
        for container in task.container.iter_mut().chain(of_executor) {
            if let Some(docker) = &mut container.docker {
                docker.holders = self.addresses_by_name(&docker.image);
            }

            let root = container.mesos.iter_mut().flat_map(|mesos| &mut mesos.image);
            let mounted = container.volumes.iter_mut().flat_map(mezzo_types::volume_images);
            for image in root.chain(mounted) {
                self.add_holders(image);
            }
        }
    }

    /// Names the holders of an image, if it is a built image.
    pub fn add_holders(self, image: &mut v1::Image) {
        if let Some(docker) = &image.docker {
            image.holders = self.addresses_by_name(&docker.name);
        }
    }

    fn addresses_by_name(self, name: &str) -> Vec<String> {
        built_image(name).map(|image| self.addresses(&image)).unwrap_or_default()
    }
}
