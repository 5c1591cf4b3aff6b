//! The numbered releases of projects, as the API reports them.
//!
//! A *project* is the innermost group that holds all apps of an applied file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{PathId, Timestamp};

/// Maximum size of a release's message.
pub const MESSAGE_BYTES_MAX: usize = 500;
/// Maximum size of an [`Origin`], which each release stores. It fits Linux's longest path.
pub const ORIGIN_BYTES_MAX: usize = 8192;

/// A project with its stored releases, newest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Project {
    pub id: PathId,
    pub releases: Vec<Release>,
    /// The other projects inside this project's group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub inner: Vec<PathId>,
    /// The release to which a rollback without a number would return.
    #[serde(default, rename = "rollbackTarget", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub rollback_target: Option<u64>,
}

impl Project {
    /// Returns whether an app belongs to this project, and not to a project inside it.
    pub fn holds(&self, app: &PathId) -> bool {
        app.is_within(&self.id) && !self.inner.iter().any(|other| app.is_within(other))
    }

    /// Returns the release with this number, if it is still stored.
    pub fn release(&self, number: u64) -> Option<&Release> {
        self.releases.iter().find(|release| release.number == number)
    }
}

/// The facts about a Compose file from which the scheduler sees that it may be another project.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ComposeFile {
    /// The ids of the services of all profiles.
    pub services: BTreeSet<PathId>,
    /// True if only the file's directory gives the project its name.
    pub is_unnamed: bool,
    /// `None` if the client could not find it out.
    pub origin: Option<Origin>,
}

/// The place from which a file was applied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Origin {
    /// The host and the path of the Git remote `origin`, such as `example.org/ann/shop`.
    pub remote: Option<String>,
    /// The first commit of the repository. A shallow clone lacks it.
    pub root_commit: Option<String>,
    /// The directory within the repository; empty at its top, and without Git.
    pub path: String,
    /// The absolute directory on the author's computer.
    pub directory: String,
}

impl Origin {
    /// Returns whether two origins are different places. Clones of one repository are the same
    /// place, and so is a directory before and after `git init`.
    pub fn differs_from(&self, other: &Origin) -> bool {
        let remotes = self.remote.as_ref().zip(other.remote.as_ref());
        let roots = self.root_commit.as_ref().zip(other.root_commit.as_ref());
        match remotes.or(roots) {
            Some((own, theirs)) => own != theirs || self.path != other.path,
            None => self.directory != other.directory,
        }
    }

    pub fn bytes(&self) -> usize {
        let texts =
            self.remote.iter().chain(&self.root_commit).chain([&self.path, &self.directory]);
        texts.map(String::len).sum()
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.remote, self.path.as_str()) {
            (None, _) => formatter.write_str(&self.directory),
            (Some(remote), "") => formatter.write_str(remote),
            (Some(remote), path) => write!(formatter, "{path} in {remote}"),
        }
    }
}

/// The name of a [`Release`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ReleaseId {
    pub project: PathId,
    pub number: u64,
}

impl fmt::Display for ReleaseId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "release {} of {}", self.number, self.project)
    }
}

/// A change that has given apps of a project new releases, or has removed apps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "camelCase")]
pub struct Release {
    /// Counts the project's releases, from 1.
    pub number: u64,
    /// The time of the change, which is also the version of its definitions.
    pub time: Timestamp,
    pub kind: ReleaseKind,
    /// The principal; `None` for the scheduler itself, and without authentication.
    pub author: Option<String>,
    pub message: Option<String>,
    /// The apps that change.
    pub apps: BTreeMap<PathId, ReleasedApp>,
    pub outcome: Outcome,
    /// The cause of a failure, beginning with the app.
    pub reason: Option<String>,
    /// The task of this release that failed last.
    pub failed_task: Option<String>,
    /// The number of the release that has undone this release.
    pub returned_by: Option<u64>,
    /// For a return, its target. 0 stands for the state before the first release.
    pub returns_to: Option<u64>,
    /// For a return, the apps that it has left alone.
    pub stayed: BTreeMap<PathId, Stay>,
    pub warnings: Vec<String>,
    /// True if a return to the release needs a built image that no agent keeps. It is not stored.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<bool>", optional))]
    pub image_gone: bool,
}

/// The request behind a [`Release`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum ReleaseKind {
    /// A user has applied a file.
    Apply,
    /// Single apps were created, changed, restarted, rolled back or removed.
    #[default]
    Update,
    /// The project has returned to an earlier release, on request or after a failure.
    Return,
}

/// The part of one app in a [`Release`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ReleasedApp {
    /// The app's `lastConfigChangeAt` before the release; `None` for an added app.
    pub before: Option<Timestamp>,
    /// The same after the release; `None` for a removed app.
    pub after: Option<Timestamp>,
    /// The names of the images, with their digests if those are pinned.
    pub images: Vec<String>,
}

/// The state of a [`Release`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    #[default]
    Running,
    Succeeded,
    /// All apps have returned, apart from migrations.
    Returned,
    #[serde(rename = "partly returned")]
    PartlyReturned,
    /// The release has failed and stays. It still succeeds if its apps recover.
    Failed,
    /// A later change has overtaken the release.
    Replaced,
}

impl Outcome {
    pub fn is_failure(self) -> bool {
        matches!(self, Outcome::Failed | Outcome::Returned | Outcome::PartlyReturned)
    }
}

/// The reason why an app keeps its release although its project returns.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Stay {
    /// One sentence with the app, the cause and the next command.
    pub summary: String,
    /// False for a migration, which is meant to stay.
    pub needs_attention: bool,
}
