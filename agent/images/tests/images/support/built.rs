//! Builds and holders of built images.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use mezzo_agent_images::{KeepRequest, KeptImage, KeptImages, Layout, PullRequest};

use super::image::{TestImage, digest};
use super::registry::Registry;
use super::{Agent, describe, request};

/// A layout in a plain directory.
struct Directory(PathBuf);

impl Layout for Directory {
    fn open_index(&self) -> io::Result<File> {
        File::open(self.0.join("index.json"))
    }

    fn open_blob(&self, hex: &str) -> io::Result<File> {
        File::open(self.0.join("blobs/sha256").join(hex))
    }
}

pub fn kept(agent: &Agent) -> KeptImages {
    KeptImages::new(agent.images.clone())
}

/// Asks the agent to keep `image` as `web` of `role`, from a layout with the image's blobs.
pub async fn keep(agent: &Agent, role: &str, image: &TestImage) -> Result<KeptImage, String> {
    keep_within(agent, role, image, u64::MAX).await
}

pub async fn keep_within(
    agent: &Agent,
    role: &str,
    image: &TestImage,
    max_bytes: u64,
) -> Result<KeptImage, String> {
    let directory = tempfile::tempdir().unwrap();
    image.write_layout(directory.path());

    let request = KeepRequest { role: role.to_owned(), name: "web".to_owned(), max_bytes };
    let result = kept(agent).keep(request, Directory(directory.path().to_owned())).await;
    result.map_err(|error| describe(&error))
}

/// Returns the name that [`keep`] gives to `image`.
pub fn name(role: &str, image: &TestImage) -> String {
    format!("mezzo://{role}/web@{}", image.digest())
}

pub fn request_as(role: &str, name: &str, holders: &[String]) -> PullRequest {
    PullRequest { role: role.to_owned(), holders: holders.to_vec(), ..request(name) }
}

/// Starts a server that answers like an agent that keeps `image` for `role`.
pub fn holder(role: &str, image: &TestImage) -> Registry {
    let holder = Registry::start();
    holder.push(digest(role).trim_start_matches("sha256:"), image);
    holder
}
