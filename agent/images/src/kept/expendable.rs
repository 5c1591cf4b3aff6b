//! The kept images that only old releases need.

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
