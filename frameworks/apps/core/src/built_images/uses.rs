//! The built images that each app needs.

use std::collections::BTreeMap;

use mezzo_apps_model::PathId;
use mezzo_builds::BuiltImage;

/// The reason why an app needs an image, from the strongest to the weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Use {
    /// The app's newest release names the image, or a release that may stand in for it.
    Current,
    /// One of the last working releases names the image.
    Rollback,
    /// Only an older or a failed release names the image, which may give way to new work.
    History,
}

#[derive(Default)]
pub(super) struct Uses {
    by_app: BTreeMap<PathId, BTreeMap<BuiltImage, Use>>,
    by_image: BTreeMap<BuiltImage, BTreeMap<PathId, Use>>,
}

impl Uses {
    /// Replaces the images of an app. Returns the images whose use has changed.
    pub fn set(&mut self, app: &PathId, images: BTreeMap<&BuiltImage, Use>) -> Vec<BuiltImage> {
        let known = self.by_app.get(app).into_iter().flatten();
        if known.eq(images.iter().map(|(image, reason)| (*image, reason))) {
            return Vec::new();
        }

        let mut old = self.by_app.remove(app).unwrap_or_default();
        let mut changed = Vec::new();
        for (image, reason) in images {
            self.by_app.entry(app.clone()).or_default().insert(image.clone(), reason);
            if old.remove(image) != Some(reason) {
                self.by_image.entry(image.clone()).or_default().insert(app.clone(), reason);
                changed.push(image.clone());
            }
        }

        for image in old.into_keys() {
            let apps = self.by_image.entry(image.clone()).or_default();
            apps.remove(app);
            if apps.is_empty() {
                self.by_image.remove(&image);
            }
            changed.push(image);
        }
        changed
    }

    /// Returns whether any app needs an image.
    pub fn contains(&self, image: &BuiltImage) -> bool {
        self.by_image.contains_key(image)
    }

    pub fn is_current(&self, image: &BuiltImage) -> bool {
        self.apps(image, Use::Current).next().is_some()
    }

    /// Returns whether no app has a stronger reason for an image than [`Use::History`].
    pub fn is_dispensable(&self, image: &BuiltImage) -> bool {
        self.by_image.get(image).into_iter().flatten().all(|(_, reason)| *reason == Use::History)
    }

    /// Returns the apps that need an image only for a rollback, however far back.
    pub fn rollbacks(&self, image: &BuiltImage) -> impl Iterator<Item = &PathId> + use<'_> {
        self.apps(image, Use::Rollback).chain(self.apps(image, Use::History))
    }

    pub fn get(&self, app: &PathId, image: &BuiltImage) -> Option<Use> {
        self.by_app.get(app)?.get(image).copied()
    }

    /// Returns the apps that need an image for this reason.
    pub fn apps(&self, image: &BuiltImage, reason: Use) -> impl Iterator<Item = &PathId> + use<'_> {
        let apps = self.by_image.get(image).into_iter().flatten();
        apps.filter(move |(_, own)| **own == reason).map(|(app, _)| app)
    }

    /// Returns the apps below a group that need any image.
    pub fn apps_within(&self, group: &PathId) -> impl Iterator<Item = &PathId> + use<'_> {
        let group = group.clone();
        let apps = self.by_app.range(group.clone()..).map(|(app, _)| app);
        apps.take_while(move |app| app.is_within(&group))
    }
}
