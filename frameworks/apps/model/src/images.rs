//! The images of an app, and the digests to which a release pins them.
//!
//! Only images from registries are pinned. A digest stays through restarts and other changes, until
//! a request pulls. Through `/v2`, `forcePullImage` leaves the image unpinned, as in Marathon.

use std::collections::BTreeMap;

use mezzo_builds::BuiltImage;
use mezzo_proto::v1;

use crate::built::built_image;
use crate::{App, Engine, task};

/// Digests such as `sha256:…` by the name of the image. `None` stands for the digest that the
/// release's first task will report. An image without an entry is not pinned.
pub type ImageDigests = BTreeMap<String, Option<String>>;

/// Takes the place of the digest in the name of an image that is not built yet.
const UNBUILT_SUFFIX: &str = "@unbuilt";

/// Returns the text that stands for the image `name` until it is built. Only a dry run accepts it.
pub fn unbuilt_image(name: &str) -> String {
    format!("{name}{UNBUILT_SUFFIX}")
}

/// Returns whether `image` comes from [`unbuilt_image`].
pub fn is_unbuilt_image(image: &str) -> bool {
    image.ends_with(UNBUILT_SUFFIX)
}

impl App {
    /// Returns the names of the images that the app mounts as volumes. Each name has its digest.
    pub fn volume_images(&self) -> impl Iterator<Item = &str> {
        self.volumes().iter().filter_map(|volume| volume.image.as_deref())
    }

    /// Returns the names of the images, each with its `forcePullImage`.
    pub fn image_names(&self) -> impl Iterator<Item = (&String, bool)> {
        let of_app = self.docker().map(|docker| (&docker.image, docker.force_pull_image));
        let of_pod = self.containers.iter().filter_map(|container| container.image.as_ref());
        of_pod.map(|image| (&image.id, image.force_pull == Some(true))).chain(of_app)
    }

    /// Returns the names of the run and the mounted images that begin with `mezzo://`.
    pub fn built_image_names(&self) -> impl Iterator<Item = &str> {
        let names = self.image_names().map(|(name, _)| name.as_str()).chain(self.volume_images());
        names.filter(|name| name.starts_with(BuiltImage::SCHEME))
    }

    /// Returns the images of the valid [`built_image_names`](Self::built_image_names).
    pub fn built_images(&self) -> impl Iterator<Item = BuiltImage> {
        self.built_image_names().filter_map(built_image)
    }

    /// Returns whether the registry's login may be among the files in `fetch`, as is usual with
    /// Marathon. Only a launch has such a login, so a refusal before the launch proves nothing.
    pub fn may_fetch_login(&self) -> bool {
        let is_docker = self.container.as_ref().is_some_and(|own| own.engine == Engine::Docker);
        // The agent reads `.docker/config.json`, which usually comes as `docker.tar.gz`.
        let mut names = self.fetch.iter().flat_map(|file| file.dest_path.iter().chain([&file.uri]));
        is_docker && names.any(|name| name.contains("docker"))
    }

    /// Returns the digest to which an image is pinned.
    pub fn digest(&self, image: &str) -> Option<&str> {
        self.image_digests.get(image)?.as_deref()
    }

    /// Returns whether a task has yet to report the digest of an image.
    pub fn awaits_digest(&self) -> bool {
        self.image_digests.values().any(Option::is_none)
    }

    /// Returns the name under which tasks ask for an image: `NAME@DIGEST` if it is pinned.
    pub fn pinned_image(&self, image: &str) -> String {
        match self.digest(image) {
            Some(digest) => format!("{image}@{digest}"),
            None => image.to_owned(),
        }
    }

    /// Returns the [`pinned_image`](Self::pinned_image) of each container.
    pub fn pinned_images(&self) -> Vec<String> {
        self.image_names().map(|(name, _)| self.pinned_image(name)).collect()
    }

    /// Returns the images as the tasks will request them, by their names in the definition.
    pub fn task_images(&self) -> BTreeMap<String, v1::Image> {
        match self.docker() {
            Some(docker) => [(docker.image.clone(), task::image(self, docker))].into(),
            None => self.container_apps().flat_map(|app| app.task_images()).collect(),
        }
    }

    /// Returns the [`task_images`](Self::task_images) and the mounted images.
    pub fn pulled_images(&self) -> BTreeMap<String, v1::Image> {
        let mounted = self.volume_images().map(|name| (name.to_owned(), task::mounted_image(name)));
        mounted.chain(self.task_images()).collect()
    }

    /// Returns the digests that `other` has for the images of this definition.
    pub fn digests_in(&self, other: &App) -> ImageDigests {
        let mut digests = other.image_digests.clone();
        digests.retain(|image, _| self.image_names().any(|(name, _)| name == image));
        digests
    }
}
