//! The volumes that belong to a project, and the entries with which definitions mount them.
//!
//! If the users of a volume were changed one by one, the largest `size` applies. Delivered files
//! share the limits of `mezzo.files`, and count as code. A later `delivery.sentAt` also replaces
//! the files that a task has changed.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::{App, ConfigFile, PathId, Timestamp};

/// Maximum length of a volume's name, which the label of its reservation repeats.
const NAME_BYTES_MAX: usize = 255;

/// An entry of `mezzo.volumes`: a volume of the app's project, at a path of the container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ProjectMount {
    /// Name of the volume within the project.
    pub name: String,
    /// Absolute path in the image, or a path relative to the sandbox.
    pub path: String,
    #[serde(default, skip_serializing_if = "Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub read_only: bool,
    /// The directory or file of the volume to mount. `None` mounts the whole volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    /// True if each index of the app has its own volume.
    #[serde(default, skip_serializing_if = "Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub per_replica: bool,
    /// Hard limit in MiB. Without a limit, the volume grows with its use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// True if the volume must exist before the definition is applied.
    #[serde(default, skip_serializing_if = "Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub external: bool,
    /// True if an empty volume does not get the image's files.
    #[serde(default, skip_serializing_if = "Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub no_copy: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<Delivery>,
    /// True if the scheduler has added the entry for a `VOLUME` of the image.
    #[serde(default, skip_serializing_if = "Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub from_image: bool,
}

impl ProjectMount {
    /// Returns a writable mount of a whole volume.
    pub fn new(name: impl Into<String>, path: impl Into<String>) -> ProjectMount {
        ProjectMount { name: name.into(), path: path.into(), ..ProjectMount::default() }
    }

    /// Returns the mount of a volume without a name, which belongs to one app, path and index.
    pub fn anonymous(app: &PathId, path: &str) -> ProjectMount {
        let service = app.segments().next_back().unwrap_or_default();
        let path = path.trim_end_matches('/');
        ProjectMount { per_replica: true, ..ProjectMount::new(format!("{service}:{path}"), path) }
    }

    /// Returns whether this is an [anonymous](Self::anonymous) mount of `app`.
    pub fn is_anonymous_in(&self, app: &PathId) -> bool {
        self.name == ProjectMount::anonymous(app, &self.path).name
    }

    /// Returns whether this mount can read, change and grow all data that `other` can.
    pub fn has_access_of(&self, other: &ProjectMount) -> bool {
        (&self.name, &self.subpath, self.size) == (&other.name, &other.subpath, other.size)
            && (!self.read_only || other.read_only)
            && (self.delivery.is_some() || other.delivery.is_none())
    }

    /// Returns the files that the release writes into the volume.
    pub fn files(&self) -> &[ConfigFile] {
        self.delivery.as_ref().map_or(&[], |delivery| &delivery.files)
    }
}

/// The files that a release writes into a volume, as long as no task has changed such a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Delivery {
    /// The paths are relative to the volume, regardless of `subpath`.
    pub files: Vec<ConfigFile>,
    /// A later time than in all earlier releases also replaces changed files, once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sent_at: Option<Timestamp>,
}

impl Delivery {
    /// The name under which the volume of a single file holds that file.
    pub const FILE_NAME: &str = "_file";

    /// Returns false for a directory or a single file that starts empty.
    pub fn has_content(&self) -> bool {
        self.files.iter().any(|file| file.path != Self::FILE_NAME || !file.content.is_empty())
    }
}

/// The identity of a project's volume. The keys of a project, and of a name, are adjacent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VolumeKey {
    pub project: PathId,
    pub name: String,
    /// The index of the instances that mount the volume, if each replica has its own volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
}

/// Writes `data`, or `data[1]` with an index. Messages name the project separately.
impl fmt::Display for VolumeKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.index {
            Some(index) => write!(formatter, "{}[{index}]", self.name),
            None => formatter.write_str(&self.name),
        }
    }
}

/// A text that cannot name a volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid volume name {0:?}: must have 1 to {NAME_BYTES_MAX} bytes, and no control characters"
)]
pub struct VolumeNameError(String);

/// Checks the name of a project's volume. Compose names some volumes by paths, such as `./data`.
pub fn check_volume_name(name: &str) -> Result<(), VolumeNameError> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    if is_valid { Ok(()) } else { Err(VolumeNameError(name.to_owned())) }
}

impl App {
    /// Returns the group whose volumes the app mounts.
    pub fn volume_project(&self) -> PathId {
        self.id.parent().unwrap_or_default()
    }

    /// Returns all mounts of the project's volumes, including those for the image's `VOLUME`s.
    pub fn mounts(&self) -> &[ProjectMount] {
        &self.mezzo.volumes
    }

    /// Returns whether volumes of the project bind each instance to an agent.
    pub fn has_mounts(&self) -> bool {
        !self.mounts().is_empty()
    }

    /// Returns whether the app can change a volume of its project.
    pub fn writes_mounts(&self) -> bool {
        self.mounts().iter().any(|mount| !mount.read_only)
    }

    /// Returns whether the index of an instance decides which data it gets.
    pub fn has_volume_per_replica(&self) -> bool {
        self.mounts().iter().any(|mount| mount.per_replica)
    }

    /// Returns whether all instances mount a common volume, and thus run on one agent.
    pub fn replicas_share_volume(&self) -> bool {
        self.mounts().iter().any(|mount| !mount.per_replica)
    }

    /// Returns the number of indexes that need their volumes at the same time.
    pub fn index_count(&self) -> u32 {
        match &self.mezzo.job {
            Some(job) if self.has_volume_per_replica() => job.completions,
            Some(job) => job.completions.min(job.parallelism),
            None => self.instances,
        }
    }

    /// Returns whether the container's users are mapped to other users of the machine, who then own
    /// the files in its volumes.
    pub fn has_user_namespace(&self) -> bool {
        self.container_request().is_ok_and(|request| request.has_user_namespace())
    }

    /// Returns the name of a project's volume to which both apps write.
    pub fn volume_written_with(&self, other: &App) -> Option<&str> {
        let mut written = self.mounts().iter().filter(|mount| !mount.read_only);
        let common = written.find(|own| {
            other.mounts().iter().any(|mount| mount.name == own.name && !mount.read_only)
        })?;
        (self.volume_project() == other.volume_project()).then_some(&common.name)
    }

    /// Returns the volume that the instance with this index gets for `mount`.
    pub fn volume_key(&self, mount: &ProjectMount, index: u32) -> VolumeKey {
        VolumeKey {
            project: self.volume_project(),
            name: mount.name.clone(),
            index: mount.per_replica.then_some(index),
        }
    }

    /// Returns the volumes of the instance with this index.
    pub fn volume_keys(&self, index: u32) -> BTreeSet<VolumeKey> {
        self.mounts().iter().map(|mount| self.volume_key(mount, index)).collect()
    }
}
