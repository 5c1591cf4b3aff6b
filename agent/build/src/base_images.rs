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
use crate::{implied_directories, registries};

const LOGINS_FILE: &str = "/run/logins.json";
/// Marks an image whose [`implied_directories`] are correct.
const CORRECTED_FILE: &str = "corrected";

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

    /// Ends all pulls. The logins are then gone even for a command that gets out of its container.
    pub fn close(self) -> io::Result<LoginsHidden> {
        fs::remove_file(LOGINS_FILE)?;
        mount_tmpfs(Path::new(BuildTask::LOGINS_PATH), "mode=0")?;
        Ok(LoginsHidden(()))
    }

    fn find(&self, name: &str, architecture: &str) -> io::Result<Option<(Digest, Image)>> {
        // An outdated image must not be protected: it loses its name, and should give way.
        if self.is_refreshing {
            return Ok(None);
        }

        let Some(id) = self.cache.find_image(name)? else { return Ok(None) };
        let image = self.cache.storage().config(id)?;
        Ok((image.architecture == architecture).then_some((id, image)))
    }

    /// Corrects the layers of an image once, even if the build that has pulled it was killed.
    fn correct(&self, image: Digest) -> io::Result<()> {
        let storage = self.cache.storage();
        let mark = storage.image_dir(image).join(CORRECTED_FILE);
        if !mark.exists() {
            implied_directories::correct(&storage.layers_of(image)?)?;
            fs::write(mark, "")?;
            self.cache.use_image(image)?;
        }
        Ok(())
    }

    fn download(&self, name: &str, architecture: &str) -> Result<(Digest, Image), BuildFailure> {
        println!("Pulling {name}");
        let source = format!("docker://{name}");
        let options = ["--quiet", "--retry=1", "--policy=always", "--authfile", LOGINS_FILE];
        let arguments = [&options[..], &["--arch", architecture, &source]].concat();

        let _lock = self.cache.protect_base_images().map_err(io_failure("lock the cache"))?;
        let id = self.buildah.pull(&arguments)?;
        self.cache.use_image(id).map_err(io_failure("write the cache"))?;
        Ok((id, self.cache.storage().config(id).map_err(io_failure("read a base image"))?))
    }
}

impl Registries for BaseImages<'_> {
    fn pull(&mut self, name: &str, architecture: &str) -> Result<(Digest, Image), BuildFailure> {
        let (id, image) =
            match self.find(name, architecture).map_err(io_failure("read the cache"))? {
                Some(found) => found,
                None => self.download(name, architecture)?,
            };

        self.correct(id).map_err(io_failure("prepare a base image"))?;
        Ok((id, image))
    }
}
