//! Pulls base images. Only this part of a build has the role's registry logins.

use std::path::Path;
use std::{fs, io};

use mezzo_builds::{BuildFailure, BuildTask};

use crate::buildah::{Buildah, mount_tmpfs};
use crate::cache::Cache;
use crate::diagnosis::io_failure;
use crate::digest::Digest;
use crate::dockerfile::Registries;
use crate::image::Image;
use crate::{layout, registries};

const LOGINS_FILE: &str = "/run/logins.json";
const LAYOUT_DIR: &str = "/run/layout";
const STRIPPED_REPOSITORY: &str = "localhost/mezzo-base";

pub struct BaseImages<'a> {
    buildah: &'a Buildah,
    cache: &'a Cache,
    /// True to ask the registry even for a name that the cache has.
    is_refreshing: bool,
}

/// Proof that no process of the task can read the registry logins any more.
pub struct LoginsHidden(());

impl<'a> BaseImages<'a> {
    pub fn open(buildah: &'a Buildah, cache: &'a Cache, is_refreshing: bool) -> io::Result<Self> {
        fs::write(LOGINS_FILE, registries::merge_logins(Path::new(BuildTask::LOGINS_PATH))?)?;
        Ok(BaseImages { buildah, cache, is_refreshing })
    }

    /// Ends all pulls. A `RUN` can leave its chroot, but lacks the capability to remove a mount, or
    /// to look into the processes above it.
    pub fn close(self) -> io::Result<LoginsHidden> {
        fs::remove_file(LOGINS_FILE)?;
        mount_tmpfs(Path::new(BuildTask::LOGINS_PATH), "mode=0")?;
        Ok(LoginsHidden(()))
    }

    fn find(&self, name: &str, architecture: &str) -> io::Result<Option<Image>> {
        // An outdated image must not be protected: it loses its name, and should give way.
        if self.is_refreshing {
            return Ok(None);
        }

        let Some(id) = self.cache.find(name)? else { return Ok(None) };
        let image = self.cache.storage().config(id)?;
        Ok((image.architecture == architecture).then_some(image))
    }

    fn download(&self, name: &str, architecture: &str) -> Result<Image, BuildFailure> {
        println!("Pulling {name}");
        let source = format!("docker://{name}");
        let options = ["--quiet", "--retry=1", "--policy=always", "--authfile", LOGINS_FILE];
        let arguments = [&options[..], &["--arch", architecture, &source]].concat();

        let _lock = self.cache.protect_base_images().map_err(io_failure("lock the cache"))?;
        let id = self.buildah.call_for_image("pull", &arguments)?;
        self.cache.note_use(id).map_err(io_failure("write the cache"))?;
        self.cache.storage().config(id).map_err(io_failure("read a base image"))
    }

    /// Returns an image with the layers of `image`, and no settings. Buildah would run the triggers
    /// of `ONBUILD` by its own rules, and discard what a `RUN` writes into a `VOLUME`.
    fn strip(&self, image: &Image) -> Result<Digest, BuildFailure> {
        let bare = Image { rootfs: image.rootfs.clone(), ..Image::empty(&image.architecture) };
        let storage = self.cache.storage();
        let id = layout::describe_stored(&storage, &bare, Path::new(LAYOUT_DIR));
        let id = id.map_err(io_failure("describe a base image"))?;

        // Buildah would remove an image without a name together with its last step.
        let name = format!("{STRIPPED_REPOSITORY}:{}", id.hex());
        if self.cache.find(&name).map_err(io_failure("read the cache"))?.is_none() {
            self.buildah.call_for_image("pull", &["--quiet", &format!("oci:{LAYOUT_DIR}")])?;
            self.cache.note_use(id).map_err(io_failure("write the cache"))?;
            self.buildah.call("tag", [id.hex(), name])?;
        }
        Ok(id)
    }
}

impl Registries for BaseImages<'_> {
    fn pull(&mut self, name: &str, architecture: &str) -> Result<(Digest, Image), BuildFailure> {
        let image = match self.find(name, architecture).map_err(io_failure("read the cache"))? {
            Some(found) => found,
            None => self.download(name, architecture)?,
        };
        Ok((self.strip(&image)?, image))
    }
}
