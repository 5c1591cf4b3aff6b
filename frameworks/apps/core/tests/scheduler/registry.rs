//! An image registry, and the agents' stores of images.

use std::collections::BTreeMap;

use mezzo_apps_core::{FoundImage, ImageQuestion, Pull};
use mezzo_proto::v1::container_status::ResolvedImage;
use mezzo_proto::v1::master::{ImageDetails, ImageHealthCheck};
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{Image, TaskState};
use mezzo_tests_scripted_master::Task;

use crate::cluster::Cluster;
use crate::image_stores::built;

/// Each tag but `missing` exists, and begins with the digest `sha256:0`.
#[derive(Default)]
pub struct Registry {
    pub is_down: bool,
    /// The `VOLUME`s of all images.
    pub volumes: Vec<String>,
    /// The `HEALTHCHECK` of all images.
    pub health_check: Option<ImageHealthCheck>,
    pushes: BTreeMap<String, u32>,
    /// Digests by agent, and by the names under which they can be launched.
    stores: BTreeMap<(String, String), String>,
}

impl Registry {
    pub fn push(&mut self, tag: &str) {
        *self.pushes.entry(tag.to_owned()).or_default() += 1;
    }

    pub fn empty_stores(&mut self) {
        self.stores.clear();
    }

    pub fn answer(&self, question: &ImageQuestion) -> FoundImage {
        match self.resolve(&question.name) {
            FoundImage::Digest(_) if question.inspects => FoundImage::Details(ImageDetails {
                volumes: self.volumes.clone(),
                tcp_ports: vec![80],
                health_check: self.health_check.clone(),
            }),
            found => found,
        }
    }

    pub fn resolve(&self, tag: &str) -> FoundImage {
        match tag {
            _ if self.is_down => FoundImage::NoAnswer("the registry is down".to_owned()),
            "missing" => FoundImage::Refused("no such tag".to_owned()),
            _ => FoundImage::Digest(format!("sha256:{}", self.pushes.get(tag).unwrap_or(&0))),
        }
    }

    pub fn pull(&mut self, Pull { agent, images, .. }: &Pull) -> Result<(), String> {
        for image in images.iter().filter(|image| built(image).is_none()) {
            self.download(agent.as_str(), image)?;
        }
        Ok(())
    }

    /// Gives the new tasks their images, or lets them fail.
    pub fn provision(&mut self, cluster: &mut Cluster) {
        let mut failed = Vec::new();
        for task in cluster.tasks.values_mut() {
            let Some(image) = task.image.take() else { continue };
            let status = &mut task.status;
            match self.download(&status.agent_id.as_ref().unwrap().value, &image) {
                Ok(digest) => {
                    let image =
                        ResolvedImage { name: Some("docker.io/app".into()), digest: Some(digest) };
                    status.container_status.get_or_insert_default().image = Some(image);
                }
                Err(message) => {
                    status.set_reason(Reason::ContainerLaunchFailed);
                    status.message = Some(message);
                    failed.push(task.id.clone());
                }
            }
        }

        for task in failed {
            cluster.report(&task, TaskState::TaskFailed);
        }
    }

    fn download(&mut self, agent: &str, image: &Image) -> Result<String, String> {
        let name = &image.docker.as_ref().unwrap().name;
        let key = (agent.to_owned(), name.clone());
        if image.cached()
            && let Some(digest) = self.stores.get(&key)
        {
            return Ok(digest.clone());
        }

        let FoundImage::Digest(latest) = self.resolve(name) else {
            return Err(format!("could not pull {name}"));
        };
        let (tag, digest) = name.split_once('@').unwrap_or((name, &latest));
        self.stores.insert((agent.to_owned(), format!("{tag}@{digest}")), digest.to_owned());
        self.stores.insert(key, digest.to_owned());
        Ok(digest.to_owned())
    }
}

/// Returns the number of the push that a task runs.
pub fn push_of(task: Task) -> u32 {
    let image = task.status.container_status.unwrap().image.unwrap();
    image.digest().strip_prefix("sha256:").unwrap().parse().unwrap()
}
