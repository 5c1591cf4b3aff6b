//! The requests to keep an image whose clients wait for an answer.

use std::collections::BTreeMap;

use mezzo_apps_model::built::{BuildTaskId, KeepImage};
use mezzo_builds::BuiltImage;
use mezzo_limits::Budget;
use mezzo_types::top_level_role;

use super::ImageError;

/// Number of requests that a top-level role may have at once. Each request may put an image on an
/// agent before the role's bytes are checked.
const KEEPS_MAX: usize = 16;
/// Maximum length of a source hash. It suffices for the name of an algorithm and 384 bits.
const SOURCE_HASH_BYTES_MAX: usize = 128;

pub(super) struct Keeps {
    /// Each request, with its image once the build's agent has answered.
    by_task: BTreeMap<BuildTaskId, (KeepImage, Option<BuiltImage>)>,
    counts: Budget<String>,
}

impl Keeps {
    pub fn new() -> Keeps {
        Keeps { by_task: BTreeMap::new(), counts: Budget::per_holder(KEEPS_MAX) }
    }

    /// Returns whether the same request is waiting. Fails if its task has another request.
    pub fn contains(&self, request: &KeepImage) -> Result<bool, ImageError> {
        match self.by_task.get(&request.task) {
            Some((waiting, _)) if waiting != request => Err(ImageError::OtherRequest),
            waiting => Ok(waiting.is_some()),
        }
    }

    /// Validates and adds a request.
    pub fn add(&mut self, request: KeepImage, image: Option<BuiltImage>) -> Result<(), ImageError> {
        BuiltImage::check_name(&request.role, &request.name)?;
        let hash = &request.source_hash;
        let is_valid = (1..=SOURCE_HASH_BYTES_MAX).contains(&hash.len())
            && hash.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b':');
        if !is_valid {
            return Err(ImageError::InvalidSourceHash(SOURCE_HASH_BYTES_MAX));
        }

        let role = top_level_role(&request.role).to_owned();
        if !self.counts.try_take(&role, 1) {
            return Err(ImageError::TooManyBuilds { role, count_max: KEEPS_MAX });
        }
        self.by_task.insert(request.task.clone(), (request, image));
        Ok(())
    }

    pub fn set_image(&mut self, task: &BuildTaskId, image: BuiltImage) {
        if let Some((_, kept)) = self.by_task.get_mut(task) {
            *kept = Some(image);
        }
    }

    /// Returns the images whose clients wait for copies.
    pub fn images(&self) -> impl Iterator<Item = &BuiltImage> {
        self.by_task.values().filter_map(|(_, image)| image.as_ref())
    }

    pub fn awaits(&self, image: &BuiltImage) -> bool {
        self.images().any(|other| other == image)
    }

    pub fn remove(&mut self, task: &BuildTaskId) -> Option<KeepImage> {
        let (request, _) = self.by_task.remove(task)?;
        self.counts.release(&top_level_role(&request.role).to_owned(), 1);
        Some(request)
    }

    /// Removes and returns the requests that wait for the copies of an image.
    pub fn take(&mut self, image: &BuiltImage) -> Vec<KeepImage> {
        let waiting = self.by_task.iter().filter(|(_, (_, kept))| kept.as_ref() == Some(image));
        let tasks = Vec::from_iter(waiting.map(|(task, _)| task.clone()));
        tasks.iter().filter_map(|task| self.remove(task)).collect()
    }
}
