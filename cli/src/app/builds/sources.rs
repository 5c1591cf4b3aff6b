//! A build whose files have been hashed, and the search for its image.
//!
//! The hash covers the files, the Dockerfile, the target, the arguments, the labels, the platforms
//! and the ids of secrets. It omits the base images and the values of secrets.

use std::io;
use std::sync::Arc;

use mezzo_apps_compose::ImageEntry;
use mezzo_apps_model::PathId;
use mezzo_apps_model::built::{ImageLookup, SourceQuery};
use mezzo_builds::{Build, BuiltImage};
use tokio::task::spawn_blocking;

use super::archive::Summary;
use super::build_input::{BuildInput, SourceError};
use super::builder::{Builder, BuilderFlags};
use crate::app::client::Client;
use crate::output::failure::{Failure, note};

/// A build whose local files have been read once.
#[derive(Debug)]
pub(in crate::app) struct Sources {
    name: String,
    input: Arc<BuildInput>,
    summary: Summary,
    app: Option<PathId>,
}

impl Sources {
    /// Reads and hashes the local files of `build`.
    pub(in crate::app) async fn read(build: Build) -> Result<Sources, Failure> {
        Sources::new(build.name.clone(), move || BuildInput::read(build)).await
    }

    /// Reads and hashes the files of an image that has only `entries`.
    pub(in crate::app) async fn configuration(
        name: String,
        entries: Vec<ImageEntry>,
    ) -> Result<Sources, Failure> {
        Sources::new(name, move || Ok(BuildInput::configuration(entries))).await
    }

    async fn new(
        name: String,
        read: impl FnOnce() -> Result<BuildInput, SourceError> + Send + 'static,
    ) -> Result<Sources, Failure> {
        let hashing = spawn_blocking(move || {
            let input = read()?;
            let summary = input.write(io::sink())?;
            Ok::<_, SourceError>((Arc::new(input), summary))
        });

        match hashing.await.map_err(|error| Failure::of(&error))? {
            Ok((input, summary)) => Ok(Sources { name, input, summary, app: None }),
            Err(error) => Err(Failure::from(error).context(&format!("could not build {name}"))),
        }
    }

    /// Lets `app` keep its image while these sources are unchanged, even if they have since given
    /// another image.
    pub(in crate::app) fn for_app(self, app: &PathId) -> Sources {
        Sources { app: Some(app.clone()), ..self }
    }

    pub(in crate::app) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn input(&self) -> &Arc<BuildInput> {
        &self.input
    }

    pub(super) fn summary(&self) -> &Summary {
        &self.summary
    }

    /// Returns the image that [`build`](Self::build) would return without a build.
    pub(in crate::app) async fn find(
        &self,
        client: &Client,
        role: &str,
    ) -> Result<Option<BuiltImage>, Failure> {
        Ok(self.look_up(client, role).await?.image)
    }

    /// Returns the role's image of these sources, and builds it if necessary. Prints the progress
    /// on stderr.
    pub(in crate::app) async fn build(
        &self,
        client: &Client,
        role: &str,
    ) -> Result<BuiltImage, Failure> {
        self.build_with(client, role, &BuilderFlags::default()).await
    }

    pub(super) async fn build_with(
        &self,
        client: &Client,
        role: &str,
        flags: &BuilderFlags,
    ) -> Result<BuiltImage, Failure> {
        let lookup = self.look_up(client, role).await?;
        if let Some(image) = lookup.image {
            note(&format!("{} is up to date: its sources have not changed", self.name));
            return Ok(image);
        }

        // Boxed, so that the futures of all commands do not have the size of a framework.
        Box::pin(Builder::new(client, role, self, flags).run(lookup.builder)).await
    }

    async fn look_up(&self, client: &Client, role: &str) -> Result<ImageLookup, Failure> {
        let action = format!("could not build {}", self.name);
        BuiltImage::check_name(role, &self.name)
            .map_err(|error| Failure::of(&error).context(&action))?;

        let query = SourceQuery {
            role: role.to_owned(),
            name: self.name.clone(),
            source_hash: self.summary.hash.clone(),
            app: self.app.clone(),
        };
        let lookup = client.find_built_image(&query).await;
        let mut lookup = lookup.map_err(|error| Failure::from(error).context(&action))?;

        if self.input.request().no_cache || self.input.request().pull {
            lookup.image = None;
        }
        Ok(lookup)
    }
}
