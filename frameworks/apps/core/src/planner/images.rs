//! Chooses the digests of images for the definitions of a plan.
//!
//! A new digest is a new release, so a plan depends on the registries' answers. The shell
//! authorizes a first plan, answers its query, and plans again. The settings of the chosen images
//! take a further round.
//!
//! A denied login or a missing tag refuses the change. A silent registry fails only a pull, and a
//! gang with a new name. For other new names without an answer, and for `/v2`, one task starts
//! first, and its digest is written into the existing versions, so that clients see no change. A
//! new name takes the digest that another service of the file already has.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::built::built_image;
use mezzo_apps_model::{App, DeclaredImage, ImageDigests, Invalid, PathId, is_unbuilt_image};
use mezzo_proto::v1::master::ImageDetails;

use super::{Draft, MountError};
use crate::built_images::ImageView;
use crate::workload::Workload;
use crate::workloads::Workloads;
use crate::{Error, FoundImage, ImageQuery, ImageQuestion, Request, Source};

/// Maximum number of an app's agents that a query names.
const PREFERRED_AGENTS_MAX: usize = 3;

/// The treatment of one image of one definition.
enum Rule {
    /// The entry stays as it is.
    Keep,
    /// The digest stays, and the author learns whether the tag has moved.
    Compare(String),
    /// The definition takes the tag's digest, if the registry answers.
    Resolve,
    /// The same, but the change fails without an answer.
    Pull,
    /// The release's first task decides.
    Await,
    Unpin,
}

/// The choice of digests for one draft.
pub(crate) struct ImageChoice<'a> {
    request: &'a Request,
    /// The first image that prevents the change, or all such images if the apps must start.
    refusal: Option<Error>,
    pub query: ImageQuery,
    pub warnings: Vec<String>,
}

impl<'a> ImageChoice<'a> {
    /// Writes the digests into the definitions that were parsed, or that restart.
    pub fn make(
        draft: &mut Draft,
        request: &'a Request,
        pruned: &BTreeSet<PathId>,
        workloads: &Workloads,
    ) -> Result<ImageChoice<'a>, Error> {
        let mut choice =
            ImageChoice { request, refusal: None, query: ImageQuery::new(), warnings: Vec::new() };
        for name in request.pull.iter().flatten() {
            let count = draft.apps.keys().filter(|id| id.has_name(name)).count();
            if count != 1 {
                return Err(Error::PullTarget { name: name.clone(), count });
            }
        }

        let mut project_digests = ImageDigests::new();
        for stored in draft.apps.keys().filter_map(|id| draft.catalog.app(id)) {
            project_digests.extend(stored.image_digests.clone());
        }

        if !request.allows_unbuilt_images {
            for app in draft.apps.values().flatten() {
                let names = app.image().into_iter().chain(app.volume_images());
                for name in names.filter(|name| is_unbuilt_image(name)) {
                    choice.refuse(app, name, "it is not built yet, so only a dry run can name it");
                }
            }
        }

        let mut chosen = Vec::new();
        for app in draft.apps.values_mut().flatten() {
            let restarts = draft.restarts.contains(&app.id);
            let is_parsed = app.version_info.is_none();
            let may_change = is_parsed || restarts || request.pull.is_some();
            if !may_change || pruned.contains(&app.id) || app.image_names().next().is_none() {
                continue;
            }

            let workload = workloads.get(&app.id).filter(|known| !known.is_removed());
            let is_new_release = restarts || !keep_known_release(app, workload);
            if is_new_release && request.source == Source::File {
                share_digests(app, workload, &project_digests);
            }
            choice.pin(app, workload, is_new_release);
            chosen.push((app, workload));
        }
        if choice.query.is_empty() && choice.refusal.is_none() {
            for (app, workload) in chosen {
                choice.apply_settings(app, workload)?;
            }
        }

        match choice.refusal.take() {
            Some(error) => Err(error),
            None => Ok(choice),
        }
    }

    fn pin(&mut self, app: &mut App, workload: Option<&Workload>, is_new_release: bool) {
        let old = workload.map(|workload| &**workload.app());
        // A new release also gets the latest version of its `pullConfig`.
        let unpinned = App {
            image_digests: ImageDigests::new(),
            secret_versions: BTreeMap::new(),
            ..app.clone()
        };
        for (name, image) in unpinned.task_images() {
            let key = ImageQuestion { role: app.role.clone(), name: name.clone(), inspects: false };
            match (self.rule(app, &name, old, is_new_release), self.request.images.get(&key)) {
                (Rule::Keep, _) => {}
                (Rule::Await, _) => _ = app.image_digests.entry(name).or_default(),
                (Rule::Unpin, _) => _ = app.image_digests.remove(&name),
                (_, None) => {
                    let instances = workload.into_iter().flat_map(Workload::instances);
                    let agents = instances.map(|instance| instance.agent.id.clone());
                    self.query.insert(key, (image, agents.take(PREFERRED_AGENTS_MAX).collect()));
                }
                (Rule::Compare(digest), Some(found)) => self.compare(app, &name, &digest, found),
                (Rule::Pull, Some(FoundImage::NoAnswer(cause))) => {
                    self.refuse(app, &name, &format!("{cause}; try again, or leave out --pull"));
                }
                (Rule::Resolve, Some(FoundImage::Refused(cause))) if app.may_fetch_login() => {
                    self.take(app, name, &FoundImage::NoAnswer(cause.clone()));
                }
                (Rule::Pull | Rule::Resolve, Some(found)) => self.take(app, name, found),
            }
        }
    }

    /// Applies the `VOLUME`s and the `HEALTHCHECK` of the chosen image, if the definition asks for
    /// that.
    fn apply_settings(&mut self, app: &mut App, workload: Option<&Workload>) -> Result<(), Error> {
        let Some(mut settings) = app.mezzo.image_volumes.clone() else { return Ok(()) };
        let Some(name) = app.image().map(|name| app.pinned_image(name)) else { return Ok(()) };
        let is_file = self.request.source == Source::File;
        let old = workload.map(|workload| &**workload.app());
        let is_unchanged = old.is_some_and(|old| {
            app.same_release(old) && app.mezzo.image_volumes == old.mezzo.image_volumes
        });
        // Scaling and restarts must not depend on a registry.
        if is_unchanged && !is_file {
            return Ok(());
        }

        // A name without a digest may stand for another image by now.
        let is_known = settings.declared.as_ref().is_some_and(|known| known.image == name)
            && (is_unchanged || name.contains('@'));
        // Until the build, the settings of the previous image are the best estimate.
        if !is_known && !is_unbuilt_image(&name) {
            let declared = self.saved_settings(&name).or_else(|| {
                let details = self.inspect(app, &name, workload)?;
                Some(DeclaredImage::new(name, details))
            });
            let Some(declared) = declared else { return Ok(()) };
            settings.declared = Some(declared);
            app.mezzo.image_volumes = Some(settings);
        }
        app.derive_health_check();
        app.mount_image_volumes(old);
        app.follow_defaults(old);
        self.check_unkept_paths(app, old)?;

        let added = app.mounts().iter().filter(|mount| mount.from_image);
        let paths = Vec::from_iter(added.map(|mount| mount.path.as_str())).join(", ");
        if !paths.is_empty() && app.mezzo.overlap_writers {
            self.warnings.push(format!(
                "{} stops before its replacement starts, because each replica has its own volume at {paths}; if those files need not last, pass --temporary PATH, or list the path in a Compose file's x-mezzo.temporary",
                app.id
            ));
        }
        if !paths.is_empty()
            && let Err(cause) = app.validate()
        {
            return Err(MountError::ImageVolume { app: app.id.clone(), paths, cause }.into());
        }
        Ok(())
    }

    /// Refuses a new `VOLUME` that the app cannot keep. An app that has lost those files before,
    /// also in a backup, only gets a warning.
    fn check_unkept_paths(&mut self, app: &App, old: Option<&App>) -> Result<(), MountError> {
        let paths = app.unkept_paths();
        if paths.is_empty() {
            return Ok(());
        }

        let is_known = |old: &App| {
            let earlier = old.unkept_paths();
            old.declared_image().is_none() || paths.iter().all(|path| earlier.contains(path))
        };
        let error = if app.mezzo.instances.is_some() {
            MountError::EveryAgent { app: app.id.clone(), paths: paths.join(", ") }
        } else {
            MountError::Scratch { app: app.id.clone(), paths: paths.join(", ") }
        };
        if !old.is_some_and(is_known) && self.request.saved_images.is_none() {
            return Err(error);
        }
        self.warnings.push(error.to_string());
        Ok(())
    }

    /// Returns the settings that a backup has saved for a built image.
    fn saved_settings(&self, name: &str) -> Option<DeclaredImage> {
        built_image(name)?;
        self.request.saved_images.iter().flatten().find(|saved| saved.image == name).cloned()
    }

    /// Asks the holders of built images first, and tells the other agents where those images are.
    pub fn add_holders(&mut self, images: ImageView) {
        for (question, (image, agents)) in &mut self.query {
            let Some(built) = built_image(&question.name) else { continue };
            images.add_holders(image);
            *agents = [images.inspectors(&built), std::mem::take(agents)].concat();
        }
    }

    /// Returns the settings of an app's image, or else notes the question or the refusal.
    fn inspect(
        &mut self,
        app: &App,
        name: &str,
        workload: Option<&Workload>,
    ) -> Option<&'a ImageDetails> {
        let key = ImageQuestion { role: app.role.clone(), name: name.to_owned(), inspects: true };
        match self.request.images.get(&key) {
            Some(FoundImage::Details(details)) => return Some(details),
            Some(FoundImage::Refused(cause)) => self.refuse(app, name, cause),
            Some(FoundImage::NoAnswer(cause)) => {
                let cause = format!(
                    "{cause}; only the image shows which paths need volumes, so try again when it is available"
                );
                self.refuse(app, name, &cause);
            }
            Some(FoundImage::Digest(_) | FoundImage::Local) | None => {
                let with_latest_login = App { secret_versions: BTreeMap::new(), ..app.clone() };
                let (_, image) = with_latest_login.task_images().pop_first()?;
                let (_, agents) = self.query.entry(key).or_insert((image, Vec::new()));
                let instances = workload.into_iter().flat_map(Workload::instances);
                agents.extend(BTreeSet::from_iter(
                    instances.map(|instance| instance.agent.id.clone()),
                ));
            }
        }
        None
    }

    fn rule(&self, app: &App, name: &str, old: Option<&App>, is_new_release: bool) -> Rule {
        let Request { source, pull, .. } = self.request;
        let is_file = *source == Source::File;
        let forces_pull = app.image_names().any(|(image, forces)| image == name && forces);
        let is_unpinned = !app.image_digests.contains_key(name)
            && old.is_some_and(|old| old.image_names().any(|(image, _)| image == name));
        let is_named = pull.iter().flatten().any(|name| app.id.has_name(name));
        let is_pulled = is_named || (pull.is_some() && !app.has_data());

        if name.contains('@') {
            return Rule::Keep;
        }
        // A gang has no first task, and its tasks must not follow a tag one by one.
        let is_gang = app.gang().is_some();
        if *source == Source::Marathon && !is_gang {
            return match (is_new_release, forces_pull) {
                (false, _) => Rule::Keep,
                (true, true) => Rule::Unpin,
                (true, false) => Rule::Await,
            };
        }

        match app.digest(name) {
            // An app from `/v2` follows its tag until a file takes the app over.
            None if is_unpinned && forces_pull && !is_file => Rule::Keep,
            _ if is_pulled => Rule::Pull,
            Some(_) if !is_new_release && !is_file => Rule::Keep,
            Some(_) if forces_pull => Rule::Resolve,
            Some(digest) => Rule::Compare(digest.to_owned()),
            None if !is_new_release => Rule::Keep,
            // The tag may have moved since the agents stored the image that now runs.
            None if is_unpinned && !forces_pull && !is_gang => Rule::Await,
            None => Rule::Resolve,
        }
    }

    fn compare(&mut self, app: &App, name: &str, digest: &str, found: &FoundImage) {
        let id = &app.id;
        self.warnings.push(match found {
            FoundImage::Digest(latest) if latest != digest && app.has_data() => format!(
                "the tag {name} has moved; {id} has data, and keeps its image unless you pass --pull={id}"
            ),
            FoundImage::Digest(latest) if latest != digest => {
                format!("the tag {name} has moved; {id} keeps its image unless you pass --pull")
            }
            FoundImage::Refused(cause) | FoundImage::NoAnswer(cause) => {
                format!("could not check the tag {name}, so {id} keeps its image: {cause}")
            }
            FoundImage::Digest(_) | FoundImage::Details(_) | FoundImage::Local => return,
        });
    }

    fn take(&mut self, app: &mut App, name: String, found: &FoundImage) {
        match (found, app.digest(&name)) {
            (FoundImage::Digest(digest), _) => {
                app.image_digests.insert(name, Some(digest.clone()));
            }
            (FoundImage::Local | FoundImage::Details(_), _) => _ = app.image_digests.remove(&name),
            (FoundImage::Refused(cause), _) => self.refuse(app, &name, cause),
            (FoundImage::NoAnswer(_), Some(digest)) => self.compare(app, &name, digest, found),
            (FoundImage::NoAnswer(cause), None) if app.gang().is_some() => {
                let cause = format!(
                    "{cause}; the tasks of a gang need one digest before they start, so try again, or write {name}@DIGEST"
                );
                self.refuse(app, &name, &cause);
            }
            (FoundImage::NoAnswer(cause), None) => {
                self.warnings.push(format!(
                    "could not check the tag {name}, so {} keeps the image of its first instance: {cause}",
                    app.id
                ));
                app.image_digests.insert(name, None);
            }
        }
    }

    fn refuse(&mut self, app: &App, name: &str, cause: &str) {
        if self.request.must_start
            && let Error::Invalid(invalid) =
                self.refusal.get_or_insert_with(|| Invalid::default().into())
        {
            let message = format!("cannot get the image {name}: {cause}");
            invalid.add_for_app(&app.id, "/container/docker/image", message);
            return;
        }

        let error =
            Error::NoImage { app: app.id.clone(), image: name.to_owned(), cause: cause.to_owned() };
        self.refusal.get_or_insert(error);
    }
}

/// Gives the names that are new to an app the digests that the other apps of its file have.
fn share_digests(app: &mut App, workload: Option<&Workload>, project_digests: &ImageDigests) {
    for name in Vec::from_iter(app.image_names().map(|(name, _)| name.clone())) {
        let mut known = workload.into_iter().flat_map(|old| old.app().image_names());
        if !known.any(|(image, _)| *image == name)
            && let Some(digest) = project_digests.get(&name)
        {
            app.image_digests.entry(name).or_insert_with(|| digest.clone());
        }
    }
}

/// Returns whether `app` needs no new instances, because it has the newest or the stable release.
/// It then gets the digests of that release.
fn keep_known_release(app: &mut App, workload: Option<&Workload>) -> bool {
    let Some(releases) = workload.map(Workload::releases) else { return false };
    if app.keeps_tasks_of(releases.newest()) || app.can_resize(releases.newest()) {
        return true;
    }
    let Some(stable) = releases.stable() else { return false };

    let reverted = App {
        image_digests: stable.image_digests.clone(),
        secret_versions: stable.secret_versions.clone(),
        ..app.clone()
    };
    if reverted.same_release(stable) {
        app.image_digests = reverted.image_digests;
        return true;
    }

    // An unfinished release with another tag must not make the app forget the stable image.
    for (name, digest) in app.digests_in(stable) {
        app.image_digests.entry(name).or_insert(digest);
    }
    false
}
