//! Requests to the app scheduler about the images that the cluster has built.

use std::time::Instant;

use hyper::Method;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::built::{ImageLookup, KeepImage, KeptImage, SourceQuery};
use mezzo_builds::BuiltImage;
use serde_json::json;
use tokio::time::sleep;

use super::client::{Client, RequestError};
use super::domains::percent_encoded;
use super::progress::{RECONNECT_INTERVAL, RECONNECT_TIMEOUT};
use crate::output::failure::note;

impl Client {
    /// Returns the images of all roles that the caller may view.
    pub(crate) async fn built_images(&self) -> Result<Vec<KeptImage>, RequestError> {
        self.get(&format!("{PREFIX}/images")).await
    }

    /// Returns the images that no other active agent has.
    pub(super) async fn images_only_on(
        &self,
        agent_id: &str,
    ) -> Result<Vec<KeptImage>, RequestError> {
        self.get(&format!("{PREFIX}/images/only-on/{}", percent_encoded(agent_id))).await
    }

    /// Returns an image with its holders, the best first.
    pub(crate) async fn built_image(&self, image: &BuiltImage) -> Result<KeptImage, RequestError> {
        self.get(&format!("{PREFIX}/image?{}", query_of(image))).await
    }

    /// Asks whether the sources need a build.
    pub(crate) async fn find_built_image(
        &self,
        SourceQuery { role, name, source_hash, app }: &SourceQuery,
    ) -> Result<ImageLookup, RequestError> {
        let [role, name, hash] = [role, name, source_hash].map(|text| percent_encoded(text));
        let mut path = format!("{PREFIX}/images/lookup?role={role}&name={name}&sourceHash={hash}");
        if let Some(app) = app {
            path += &format!("&app={}", percent_encoded(app.as_str()));
        }
        self.get(&path).await
    }

    /// Asks agents to keep the image of a build task, and waits until the image has enough copies.
    /// Survives a failover of the scheduler.
    pub(crate) async fn keep_image(&self, request: &KeepImage) -> Result<KeptImage, RequestError> {
        let path = format!("{PREFIX}/images");
        let mut lost_at = None;
        let mut is_announced = false;

        loop {
            let error = match self.call(Method::POST, &path, Some(json!(request))).await {
                Ok(Some(image)) => return Ok(image),
                // The agents are still at work. The next request waits for the same work.
                Ok(None) => {
                    if !std::mem::replace(&mut is_announced, true) {
                        note(&format!("agents are still storing and copying {}", request.name));
                    }
                    lost_at = None;
                    continue;
                }
                Err(error) => error,
            };

            let lost_for = lost_at.get_or_insert_with(Instant::now).elapsed();
            if !error.is_temporary() || lost_for >= RECONNECT_TIMEOUT {
                return Err(error);
            }
            sleep(RECONNECT_INTERVAL).await;
            self.relocate().await;
        }
    }

    /// Keeps an image until another image of its name is pinned, or a user removes the image.
    pub(crate) async fn pin_image(&self, image: &BuiltImage) -> Result<KeptImage, RequestError> {
        self.call(Method::POST, &format!("{PREFIX}/image/pin?{}", query_of(image)), None).await
    }

    /// Removes an image that no app uses. `force` also removes an image that a rollback needs.
    pub(crate) async fn remove_built_image(
        &self,
        image: &BuiltImage,
        force: bool,
    ) -> Result<(), RequestError> {
        let path = format!("{PREFIX}/image?{}&force={force}", query_of(image));
        self.call(Method::DELETE, &path, None).await
    }
}

fn query_of(image: &BuiltImage) -> String {
    format!("name={}", percent_encoded(&image.to_string()))
}
