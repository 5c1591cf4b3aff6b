//! Views: mounts of persistent volumes that the task does not hold.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use mezzo_proto::v1;
use mezzo_proto::v1::volume::source::{Type, View, view};

use super::volumes::normalized;
use super::{
    ContainerError, ContainerRequest, FileRequest, ImageRequest, VolumeRequest, VolumeSource,
};
use crate::{format_duration, validate_id};

/// Maximum number of files of a delivery. The agent reads them all to tell whether they have
/// changed.
pub const DELIVERED_FILES_MAX: usize = 256;
/// Maximum number of seeds in all views of a task. The agent pulls their images at the same time.
pub const SEEDS_MAX: usize = 32;
/// Maximum time for which a view can freeze other tasks.
pub const PAUSE_MAX: Duration = Duration::from_mins(10);
/// Permission bits of a delivered file that has no mode.
const DEFAULT_MODE: u32 = 0o644;

/// A validated [`View`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ViewRequest {
    pub persistence_id: String,
    /// A normalized path below the volume's `_data`; empty for that directory itself.
    pub subpath: String,
    pub copy_image: bool,
    pub delivery: Option<DeliveryRequest>,
    pub overdraft: bool,
    /// The view shows the volume's whole directory instead of `_data`.
    pub whole: bool,
    /// Maximum time for which the volume's other writers are frozen.
    pub pause: Option<Duration>,
    /// The name of the task's service, whose image fills the volume once.
    pub user: Option<String>,
    pub seeds: Vec<SeedRequest>,
}

/// A validated [`view::Seed`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SeedRequest {
    pub user: String,
    pub image: ImageRequest,
    /// A normalized absolute path in the image.
    pub path: String,
    /// As in [`ViewRequest`].
    pub subpath: String,
}

/// A validated [`view::Delivery`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeliveryRequest {
    /// The files by their normalized paths below `_data`. No path is below another path.
    pub files: BTreeMap<String, DeliveredFile>,
    pub sent_at: u64,
}

/// A file of a [`DeliveryRequest`].
#[derive(Clone, Debug, PartialEq)]
pub struct DeliveredFile {
    /// A secret of type VALUE. Stored tasks lack the value.
    pub content: v1::Secret,
    pub mode: u32,
}

impl ViewRequest {
    pub(super) fn parse(view: &View) -> Result<Self, ContainerError> {
        let id = &view.persistence_id;
        validate_id(id).map_err(|error| {
            ContainerError::with_value("the persistence id", id, error.to_string())
        })?;
        let subpath = parse_subpath(view.subpath())?;
        let adds_files = view.copy_image() || view.delivery.is_some() || !view.seeds.is_empty();
        if view.whole() && (!subpath.is_empty() || adds_files) {
            let rule = "a whole view cannot have a subpath, copy_image, seeds or a delivery";
            return Err(ContainerError::with_value("the view of", id, rule));
        }

        Ok(ViewRequest {
            persistence_id: id.clone(),
            subpath,
            copy_image: view.copy_image(),
            delivery: view.delivery.as_ref().map(DeliveryRequest::parse).transpose()?,
            overdraft: view.overdraft(),
            whole: view.whole(),
            pause: view.pause.map(|time| parse_pause(id, time)).transpose()?,
            user: view.user.clone(),
            seeds: view.seeds.iter().map(SeedRequest::parse).collect::<Result<_, _>>()?,
        })
    }
}

impl SeedRequest {
    fn parse(seed: &view::Seed) -> Result<Self, ContainerError> {
        const FIELD: &str = "the seed's path";
        if !seed.path.starts_with('/') {
            return Err(ContainerError::with_value(FIELD, &seed.path, "it must be absolute"));
        }

        Ok(SeedRequest {
            user: seed.user.clone(),
            image: ImageRequest::parse(&seed.image)?,
            path: normalized(FIELD, &seed.path)?,
            subpath: parse_subpath(seed.subpath())?,
        })
    }
}

fn parse_subpath(path: &str) -> Result<String, ContainerError> {
    if path.is_empty() { Ok(String::new()) } else { path_in_volume("the subpath", path) }
}

fn parse_pause(id: &str, time: v1::DurationInfo) -> Result<Duration, ContainerError> {
    let pause = u64::try_from(time.nanoseconds).map(Duration::from_nanos).unwrap_or_default();
    if pause.is_zero() || pause > PAUSE_MAX {
        let rule = format!("its pause must be above 0 and at most {}", format_duration(PAUSE_MAX));
        return Err(ContainerError::with_value("the view of", id, rule));
    }
    Ok(pause)
}

impl DeliveryRequest {
    fn parse(delivery: &view::Delivery) -> Result<Self, ContainerError> {
        const FIELD: &str = "the delivered file";
        let invalid = |path: &str, rule: &str| Err(ContainerError::with_value(FIELD, path, rule));
        if let Some(file) = delivery.files.get(DELIVERED_FILES_MAX) {
            let rule = format!("a delivery may have at most {DELIVERED_FILES_MAX} files");
            return invalid(&file.path, &rule);
        }

        let mut files = BTreeMap::new();
        for view::File { path, content, mode } in &delivery.files {
            let mode = mode.unwrap_or(DEFAULT_MODE);
            if mode > FileRequest::MODE_MAX {
                return invalid(path, "its mode must be at most 0777 (decimal 511)");
            }
            if content.r#type() != v1::secret::Type::Value {
                return invalid(path, "its content must be a secret of type VALUE");
            }
            let file = DeliveredFile { content: content.clone(), mode };
            if files.insert(path_in_volume(FIELD, path)?, file).is_some() {
                return invalid(path, "another file has the same path");
            }
        }

        for path in files.keys() {
            let mut parents = Path::new(path).ancestors().skip(1).filter_map(Path::to_str);
            if parents.any(|parent| files.contains_key(parent)) {
                return invalid(path, "another file has the path of its directory");
            }
        }
        Ok(DeliveryRequest { files, sent_at: delivery.sent_at() })
    }
}

fn path_in_volume(field: &str, path: &str) -> Result<String, ContainerError> {
    if path.starts_with('/') {
        return Err(ContainerError::with_value(field, path, "it must be relative to the volume"));
    }
    normalized(field, path)
}

/// Returns the persistence ids of a container's views, without validating the container.
pub fn viewed_volume_ids(container: Option<&v1::ContainerInfo>) -> impl Iterator<Item = &str> {
    let volumes = container.into_iter().flat_map(|container| &container.volumes);
    volumes
        .filter_map(|volume| volume.source.as_ref())
        .filter(|source| source.r#type() == Type::View)
        .filter_map(|source| Some(source.view.as_ref()?.persistence_id.as_str()))
}

impl ContainerRequest {
    /// Returns the views, in the order of the request.
    pub fn views(&self) -> impl Iterator<Item = (&VolumeRequest, &ViewRequest)> {
        self.volumes.iter().filter_map(|volume| match &volume.source {
            VolumeSource::View(view) => Some((volume, view)),
            _ => None,
        })
    }

    /// Returns the seeds of all views, each with its view.
    pub fn seeds(&self) -> impl Iterator<Item = (&ViewRequest, &SeedRequest)> {
        self.views().flat_map(|(_, view)| view.seeds.iter().map(move |seed| (view, seed)))
    }

    pub(super) fn check_seeds(&self) -> Result<(), ContainerError> {
        let Some((_, seed)) = self.seeds().nth(SEEDS_MAX) else { return Ok(()) };
        let rule = format!("a task may have at most {SEEDS_MAX} seeds");
        Err(ContainerError::with_value("the seed of", &seed.user, rule))
    }

    /// Validates the request for any container but that of a command task outside a pod.
    ///
    /// # Errors
    /// Names the first view.
    pub fn check_no_views(&self) -> Result<(), ContainerError> {
        let Some((volume, _)) = self.views().next() else { return Ok(()) };
        let rule = "only a command task outside a pod can have a view; give the persistent volume \
                    to the pod or executor as a resource";
        Err(ContainerError::with_value("the volume at", &volume.target, rule))
    }

    pub(super) fn check_deliveries(&self) -> Result<(), ContainerError> {
        let mut deliveries = BTreeMap::new();
        for (volume, view) in self.views() {
            if let Some(delivery) = &view.delivery
                && *deliveries.entry(&view.persistence_id).or_insert(delivery) != delivery
            {
                let rule = "another view of that volume has a different delivery; list all files \
                            in one delivery";
                return Err(ContainerError::with_value("the volume at", &volume.target, rule));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HasSecrets;

    fn view(id: &str, subpath: &str, paths: &[&str]) -> View {
        let file = |path: &&str| view::File {
            path: (*path).to_owned(),
            content: v1::Secret {
                r#type: Some(v1::secret::Type::Value as i32),
                value: Some(v1::secret::Value { data: "hunter2".into() }),
                reference: None,
            },
            mode: None,
        };
        View {
            persistence_id: id.to_owned(),
            subpath: Some(subpath.to_owned()),
            delivery: Some(view::Delivery {
                files: paths.iter().map(file).collect(),
                sent_at: None,
            }),
            ..View::default()
        }
    }

    fn container(views: Vec<View>) -> v1::ContainerInfo {
        let volume = |(index, view)| v1::Volume {
            container_path: format!("data{index}"),
            source: Some(v1::volume::Source {
                r#type: Some(Type::View as i32),
                view: Some(view),
                ..v1::volume::Source::default()
            }),
            ..v1::Volume::default()
        };
        v1::ContainerInfo {
            r#type: v1::container_info::Type::Mesos as i32,
            volumes: views.into_iter().enumerate().map(volume).collect(),
            ..v1::ContainerInfo::default()
        }
    }

    #[test]
    fn rejects_paths_that_leave_the_volume_or_collide() {
        for (views, expected) in [
            (vec![view("../other", "", &[])], "the persistence id"),
            (vec![view("v", "../_replaced", &[])], "the subpath"),
            (vec![view("v", "/etc", &[])], "relative to the volume"),
            (vec![view("v", "", &["a/../../b"])], "the delivered file"),
            (vec![view("v", "", &["a", "./a"])], "the same path"),
            (vec![view("v", "", &["a", "a/b/c"])], "the path of its directory"),
            (vec![view("v", "", &["a"]), view("v", "", &["b"])], "a different delivery"),
        ] {
            let error = ContainerRequest::parse(Some(&container(views))).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn rejects_whole_view_with_subpath_and_pause_out_of_range() {
        let plain = View { persistence_id: "v".to_owned(), ..View::default() };
        let pausing =
            |nanoseconds| View { pause: Some(v1::DurationInfo { nanoseconds }), ..plain.clone() };
        for (view, expected) in [
            (View { whole: Some(true), subpath: Some("d".into()), ..plain.clone() }, "whole view"),
            (pausing(-1), "above 0"),
            (pausing(0), "above 0"),
            (pausing(i64::MAX), "at most 10mins"),
        ] {
            let error = ViewRequest::parse(&view).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn withholds_delivered_content_but_keeps_the_view() {
        let stored = container(vec![view("v", "", &["a"])]).without_secrets().unwrap();

        let request = ContainerRequest::parse(Some(&stored)).unwrap();
        let (_, view) = request.views().next().unwrap();
        assert_eq!(view.delivery.as_ref().unwrap().files["a"].content.value, None);
        assert!(viewed_volume_ids(Some(&stored)).eq(["v"]));
    }
}
