//! The agents' stores of built images, and the shell's calls to them. They check the scheduler's
//! promises about those images from the real copies.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_core::{
    Change, ImageAgents, ImageAnswer, ImageCall, ImageError, ImageWork, Input, Pull, Scheduler,
    StoredImage,
};
use mezzo_apps_model::PathId;
use mezzo_apps_model::built::{BuildTaskId, KeptImage, built_image};
use mezzo_builds::{BuiltImage, EXPENDABLE_LEASE};
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{Image, TaskState};
use mezzo_types::{AgentId, Now};

use crate::cluster::{Cluster, ROLE};

const SURVEY_INTERVAL_MS: u64 = 10_000;
const CALL_MS: u64 = 50;
const COPY_MS: u64 = 1000;

struct RunningCall {
    end_ms: u64,
    call: ImageCall,
    /// False if the leader that has made the call is gone.
    is_awaited: bool,
}

/// Agents are named by their positions, because a disk outlives the id of its agent.
#[derive(Default)]
pub struct ImageStores {
    /// The images that builds have left in sandboxes, by task.
    pub layouts: BTreeMap<String, StoredImage>,
    /// The agents that have no room for a copy.
    pub full: BTreeSet<usize>,
    /// The size of each agent's disk; 0 if the agents do not report it.
    pub disk_bytes: u64,
    /// True if old images give way to the limit of their role.
    pub has_role_limit: bool,
    /// The images that a user has removed by force.
    pub given_up: BTreeSet<BuiltImage>,
    pub outcomes: BTreeMap<BuildTaskId, Result<KeptImage, ImageError>>,
    /// Number of calls so far.
    pub call_count: usize,
    kept: BTreeMap<(usize, BuiltImage), StoredImage>,
    unpacked: BTreeSet<(usize, BuiltImage)>,
    /// Number of copies of each image that faults have destroyed.
    destroyed: BTreeMap<BuiltImage, usize>,
    /// The images that each agent may remove, and the time at which it got that list.
    expendable: BTreeMap<usize, (Vec<BuiltImage>, u64)>,
    running: Vec<RunningCall>,
    next_survey_ms: Option<u64>,
}

impl ImageStores {
    /// Returns the agents that have a copy.
    pub fn holders(&self, image: &BuiltImage) -> Vec<usize> {
        self.kept.keys().filter(|(_, kept)| kept == image).map(|(agent, _)| *agent).collect()
    }

    pub fn all(&self) -> BTreeSet<BuiltImage> {
        self.kept.keys().map(|(_, image)| image.clone()).collect()
    }

    /// Destroys all images of an agent, without a word to the scheduler.
    pub fn wipe(&mut self, agent: usize) {
        for ((_, image), _) in self.kept.extract_if(.., |(own, _), _| *own == agent) {
            *self.destroyed.entry(image).or_default() += 1;
        }
        self.unpacked.retain(|(own, _)| *own != agent);
    }

    /// Lets other work take the space of up to `count` expendable images on an agent.
    pub fn give_way(&mut self, agent: usize, count: usize, cluster: &Cluster) {
        let Some((images, since_ms)) = self.expendable.get_mut(&agent) else { return };
        if cluster.now_ms - *since_ms >= EXPENDABLE_LEASE.as_millis() as u64 {
            return;
        }

        for image in images.drain(..count.min(images.len())) {
            if self.kept.remove(&(agent, image.clone())).is_some() {
                *self.destroyed.entry(image).or_default() += 1;
            }
        }
    }

    /// Lets the shell's periodic survey of the agents run at this time.
    pub fn survey_at(&mut self, time_ms: u64) {
        self.next_survey_ms = Some(time_ms);
    }

    pub fn forget_leader(&mut self) {
        for running in &mut self.running {
            running.is_awaited = false;
        }
    }

    pub fn start(&mut self, call: ImageCall, cluster: &Cluster, scheduler: &Scheduler, now: Now) {
        if let ImageWork::Remove(image) = &call.work
            && named_images(scheduler).contains(image)
            && !self.given_up.contains(image)
            && !(self.has_role_limit && !protected_images(scheduler, now).contains(image))
        {
            let own = position(&call.agent, cluster);
            let others = self.holders(image).into_iter().filter(|agent| Some(*agent) != own);
            let count = others.count() + self.destroyed_copies(image);
            assert!(count >= 3, "needed-stays: {image} would have {count} copies");
        }

        if let ImageWork::SetExpendable(images) = &call.work {
            let protected = protected_images(scheduler, now);
            assert!(!images.iter().any(|it| protected.contains(it)), "recent-stays: {images:?}");
        }

        let duration_ms = match call.work {
            ImageWork::Copy { .. } => COPY_MS + 100 * (self.call_count % 7) as u64,
            _ => CALL_MS,
        };
        self.call_count += 1;
        self.running.push(RunningCall {
            end_ms: cluster.now_ms + duration_ms,
            call,
            is_awaited: true,
        });
    }

    pub fn end_build(&mut self, task: BuildTaskId, result: Result<KeptImage, ImageError>) {
        if let Ok(KeptImage { image, wanted_copies, .. }) = &result {
            let count = self.holders(image).len() + self.destroyed_copies(image);
            assert!(count >= (*wanted_copies).clamp(1, 2) as usize, "two-copies: {image}");
        }
        self.outcomes.insert(task, result);
    }

    fn destroyed_copies(&self, image: &BuiltImage) -> usize {
        self.destroyed.get(image).copied().unwrap_or(0)
    }

    pub fn deadline_ms(&self) -> Option<u64> {
        self.running.iter().map(|running| running.end_ms).chain(self.next_survey_ms).min()
    }

    /// Returns the next input that is due.
    pub fn poll(&mut self, cluster: &Cluster, scheduler: &Scheduler) -> Option<Input> {
        while let Some(due) = self.running.iter().position(|call| call.end_ms <= cluster.now_ms) {
            let RunningCall { call, is_awaited, .. } = self.running.remove(due);
            let result = self.carry_out(&call, cluster);
            if is_awaited {
                return Some(Input::AgentAnswered(call, result));
            }
        }

        self.next_survey_ms.take_if(|time_ms| *time_ms <= cluster.now_ms)?;
        self.survey_at(cluster.now_ms + SURVEY_INTERVAL_MS);
        changed_agents(cluster, scheduler)
    }

    fn carry_out(&mut self, call: &ImageCall, cluster: &Cluster) -> Result<ImageAnswer, String> {
        let agent = position(&call.agent, cluster).filter(|own| !cluster.agents[*own].is_silent());
        let agent = agent.ok_or("no answer")?;

        let added = match &call.work {
            ImageWork::Keep { .. } | ImageWork::Copy { .. } if self.full.contains(&agent) => {
                return Err("the disk is full".to_owned());
            }
            ImageWork::Keep { request, .. } => self.layouts[&request.task.task_id].clone(),
            ImageWork::Copy { image, holders } => self.download(agent, image, holders, cluster)?,
            ImageWork::Remove(image) => {
                self.kept.remove(&(agent, image.clone()));
                return Ok(ImageAnswer::Done);
            }
            ImageWork::List => {
                let own = self.kept.iter().filter(|((own, _), _)| *own == agent);
                let images = own.map(|(_, stored)| stored.clone()).collect();
                return Ok(ImageAnswer::Listed { images, disk_bytes: self.disk_bytes });
            }
            ImageWork::SetExpendable(images) => {
                self.expendable.insert(agent, (images.clone(), cluster.now_ms));
                let keeps_all =
                    images.iter().all(|it| self.kept.contains_key(&(agent, it.clone())));
                return Ok(if keeps_all { ImageAnswer::Done } else { ImageAnswer::Lacking });
            }
        };
        self.kept.insert((agent, added.image.clone()), added.clone());
        Ok(ImageAnswer::Kept(added))
    }

    fn download(
        &self,
        agent: usize,
        image: &BuiltImage,
        holders: &[String],
        cluster: &Cluster,
    ) -> Result<StoredImage, String> {
        let is_source = |other: &usize| {
            let source = &cluster.agents[*other];
            *other == agent || (!source.is_silent() && holders.contains(&address(&source.hostname)))
        };
        let source = self.holders(image).into_iter().find(is_source);
        let source = source.ok_or_else(|| format!("no holder has {image}"))?;
        Ok(self.kept[&(source, image.clone())].clone())
    }

    fn unpack(&mut self, agent: usize, image: &Image, cluster: &Cluster) -> Result<(), String> {
        let Some(name) = built(image) else { return Ok(()) };
        assert!(name.role() == ROLE, "own-role: {ROLE} asks for {name}");

        let key = (agent, name);
        if !self.unpacked.contains(&key) {
            self.download(agent, &key.1, &image.holders, cluster)?;
            self.unpacked.insert(key);
        }
        Ok(())
    }

    pub fn pull(&mut self, pull: &Pull, cluster: &Cluster) -> Result<(), String> {
        let Some(agent) = position(&pull.agent, cluster) else { return Ok(()) };
        for image in &pull.images {
            self.unpack(agent, image, cluster)?;
        }
        Ok(())
    }

    /// Gives the new tasks their built images, or lets them fail.
    pub fn provision(&mut self, cluster: &mut Cluster) {
        let launches = cluster.tasks.values_mut().filter_map(|task| {
            let image = task.image.take_if(|image| built(image).is_some())?;
            task.env.insert("IMAGE".to_owned(), built(&image)?.to_string());
            Some((task.id.clone(), task.agent, image))
        });

        for (task, agent, image) in Vec::from_iter(launches) {
            let Err(message) = self.unpack(agent, &image, cluster) else { continue };
            let status = &mut cluster.tasks.get_mut(&task).unwrap().status;
            status.set_reason(Reason::ContainerLaunchFailed);
            status.message = Some(message);
            cluster.report(&task, TaskState::TaskFailed);
        }
    }
}

/// Returns the name of a built image.
pub fn built(image: &Image) -> Option<BuiltImage> {
    built_image(&image.docker.as_ref()?.name)
}

/// Returns the list of agents, unless the scheduler has it already.
pub fn changed_agents(cluster: &Cluster, scheduler: &Scheduler) -> Option<Input> {
    let listed = cluster.listed_agents();
    let agents = ImageAgents::new(&listed, |agent| vec![address(&agent.agent_info.hostname)]);
    (scheduler.image_agents() != Some(&agents)).then_some(Input::ImageAgents(agents))
}

/// Returns the images of all versions to which the current apps can return.
pub fn named_images(scheduler: &Scheduler) -> BTreeSet<BuiltImage> {
    let catalog = scheduler.catalog();
    let mut images = BTreeSet::new();
    for app in catalog.apps(&PathId::root()) {
        for version in catalog.versions(&app.id) {
            images.extend(catalog.app_version(&app.id, version).unwrap().built_images());
        }
    }
    images
}

/// Returns the images of each app's definition, and of the release that a rollback would restore.
fn protected_images(scheduler: &Scheduler, now: Now) -> BTreeSet<BuiltImage> {
    let mut images = BTreeSet::new();
    for app in scheduler.catalog().apps(&PathId::root()) {
        images.extend(app.built_images());

        let plan = scheduler.plan(now, Change::RollBackApp(app.id.clone(), None)).ok();
        let target = plan.and_then(|plan| plan.apps.get(&app.id)?.new.clone());
        images.extend(target.iter().flat_map(|target| target.built_images()));
    }
    images
}

fn address(host: &str) -> String {
    format!("{host}:5051")
}

fn position(id: &AgentId, cluster: &Cluster) -> Option<usize> {
    cluster.agents.iter().position(|agent| agent.id.value == id.as_str())
}
