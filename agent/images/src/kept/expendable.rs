//! The kept images that only old releases need.
//!
//! Before a build or a pull fails, these data give way, in this order and the oldest first: the
//! steps of the build caches, the unpacked images that no task uses and no definition names, the
//! built images of old releases, and at last the other idle caches and unused unpacked images.
//! Volumes never give way. The agent refuses an image that would take space of `--disk-reserve`.

use std::collections::VecDeque;
use std::time::Instant;

use mezzo_builds::{BuiltImage, EXPENDABLE_LEASE};

use crate::reference::Reference;

/// The images that the app scheduler has lately allowed the agent to remove, oldest first.
#[derive(Default)]
pub(super) struct Expendable {
    images: VecDeque<BuiltImage>,
    /// The images of current definitions, which outlast those of old releases.
    needed: Vec<Reference>,
    lapses_at: Option<Instant>,
}

impl Expendable {
    pub(super) fn new(images: Vec<BuiltImage>, needed: Vec<Reference>, now: Instant) -> Expendable {
        Expendable { images: images.into(), needed, lapses_at: Some(now + EXPENDABLE_LEASE) }
    }

    pub(super) fn oldest(&self, now: Instant) -> Option<&BuiltImage> {
        if self.is_valid(now) { self.images.front() } else { None }
    }

    pub(super) fn needed(&self, now: Instant) -> &[Reference] {
        if self.is_valid(now) { &self.needed } else { &[] }
    }

    fn is_valid(&self, now: Instant) -> bool {
        self.lapses_at.is_some_and(|time| now < time)
    }

    pub(super) fn withdraw(&mut self, image: &BuiltImage) {
        self.images.retain(|other| other != image);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permission_lapses_without_a_renewal() {
        let image = BuiltImage::new("shop", "web", &format!("sha256:{:064}", 1)).unwrap();
        let start = Instant::now();

        let expendable = Expendable::new(vec![image.clone()], Vec::new(), start);

        assert_eq!(expendable.oldest(start), Some(&image));
        assert_eq!(expendable.oldest(start + EXPENDABLE_LEASE), None);
    }
}
