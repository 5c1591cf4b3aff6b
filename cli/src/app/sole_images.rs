//! The built images that only one agent has, which a drain or a removal of that agent endangers.

use std::collections::BTreeSet;

use mezzo_access::SchedulerKind;
use mezzo_apps_model::built::{HolderState, ImageState, KeptImage};
use mezzo_health::images::short_name;
use mezzo_sdk::Master;

use super::client::{Client, RequestError};
use super::progress::watch;
use crate::arguments::Global;
use crate::client::scheduler::candidates;
use crate::output::failure::{Failure, note, warn};
use crate::output::findings::in_time;
use crate::output::machines::Machines;

/// The needed images of which one agent has the only copies, as far as the caller may see them.
pub(crate) struct SoleImages {
    client: Client,
    agent_id: String,
    name: String,
    images: Vec<KeptImage>,
}

impl SoleImages {
    /// Returns `None` if there are no such images. Only warns if the scheduler fails, because a
    /// broken scheduler must not prevent a drain.
    pub(crate) async fn find(global: &Global, master: &Master, agent_id: &str) -> Option<Self> {
        let request = async {
            if candidates(SchedulerKind::APPS, &master.frameworks().await?).is_empty() {
                return Ok(None);
            }

            let client = Client::new(global, SchedulerKind::APPS, None).await?;
            let images = needed_images(&client, agent_id).await?;
            if images.is_empty() {
                return Ok(None);
            }
            let name = Machines::fetch(global).await.of_agent(agent_id).to_owned();
            Ok(Some(SoleImages { client, agent_id: agent_id.to_owned(), name, images }))
        };

        in_time("the app scheduler", request).await.unwrap_or_else(|failure| {
            warn(&format!(
                "could not find out whether other agents have this agent's images: {}",
                failure.without_hint()
            ));
            None
        })
    }

    /// Names the images, for a dry run.
    pub(crate) fn preview(&self) {
        note(&format!("dry run: no other active agent has {} yet", names_of(&self.images)));
    }

    /// Waits until another agent has each image. Fails as soon as no copy of an image is under way.
    pub(crate) async fn wait(&self) -> Result<(), Failure> {
        note(&format!("waiting until another agent has {}", names_of(&self.images)));

        let verdict = watch(&self.client, async |client| {
            let images = needed_images(client, &self.agent_id).await?;
            if let Some(reason) = images.iter().find_map(obstacle) {
                return Ok(Some(Err(Failure::new(format!(
                    "agent {} has the only copies of {}: {reason}",
                    self.name,
                    names_of(&images)
                )))));
            }
            Ok(images.is_empty().then_some(Ok(())))
        });
        verdict.await?
    }
}

async fn needed_images(client: &Client, agent_id: &str) -> Result<Vec<KeptImage>, RequestError> {
    let mut images = client.images_only_on(agent_id).await?;
    images.retain(|image| image.expires_at.is_none());
    Ok(images)
}

/// Returns the reason why no further copy of `image` is under way.
fn obstacle(image: &KeptImage) -> Option<String> {
    let active = image.holders.iter().filter(|holder| holder.state == HolderState::Active);
    if image.state == ImageState::Lost {
        Some("the agent does not answer".to_owned())
    } else if active.count() >= image.wanted_copies as usize {
        Some("no other active agent can keep images".to_owned())
    } else {
        image.copy_error.clone()
    }
}

fn names_of(images: &[KeptImage]) -> String {
    let names = BTreeSet::from_iter(images.iter().map(short_name));
    Vec::from_iter(names).join(", ")
}
