//! The work of one task.

use serde::{Deserialize, Serialize};

use crate::{Keep, Origin, Repository, SnapshotId, Storage, Volume, Writer};

/// Linux allows 128 KiB for a variable with its name.
const PART_BYTES_MAX: usize = 120 << 10;

/// The input of a task that runs [`Step::PROGRAM`] as root in the image [`Step::IMAGE`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    pub storage: Storage,
    pub repository: Repository,
    pub action: Action,
    /// `None` if the step only reads, or comes from Mezzo 0.3. It then checks no writer, and
    /// commits no manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<Writer>,
}

impl Step {
    /// The image that each agent assembles from restic and `mezzo-backup`.
    pub const IMAGE: &str = "builtin://backup";
    /// The command of the task. It takes no arguments.
    pub const PROGRAM: &str = "/bin/mezzo-backup";
    /// The path of restic in the image.
    pub const RESTIC: &str = "/bin/restic";
    /// The variable that holds the step as JSON.
    pub const VARIABLE: &str = "MEZZO_BACKUP_STEP";
    /// The variable that holds the password of the repositories.
    pub const PASSWORD_VARIABLE: &str = "MEZZO_BACKUP_PASSWORD";
    /// The variable that holds the secret key of the storage.
    pub const SECRET_KEY_VARIABLE: &str = "MEZZO_BACKUP_SECRET_KEY";
    /// Maximum size of the definitions that [`Action::Commit`] stores. They travel as secret
    /// variables, of which a task can have 512 KiB. Further apps are left out, and the backup
    /// warns.
    pub const DEFINITIONS_BYTES_MAX: usize = 480 << 10;

    /// Returns the names and values of the variables that give `definitions` to a commit.
    pub fn split_definitions(mut definitions: &str) -> Vec<(String, &str)> {
        let mut variables = Vec::new();
        while !definitions.is_empty() {
            let end = definitions.floor_char_boundary(PART_BYTES_MAX);
            let (part, rest) = definitions.split_at(end);
            variables.push((part_variable(variables.len()), part));
            definitions = rest;
        }
        variables
    }

    /// Undoes [`split_definitions`](Self::split_definitions). `read` returns a variable's value.
    pub fn join_definitions(read: impl Fn(&str) -> Option<String>) -> String {
        (0..usize::MAX).map_while(|number| read(&part_variable(number))).collect()
    }
}

fn part_variable(number: usize) -> String {
    format!("MEZZO_BACKUP_DEFINITIONS_{number}")
}

/// A copy of volumes in a repository, which users cannot restore. The scheduler hands it from the
/// [`Report`](crate::Report) of one step to the next step, so that no step can pick up the work of
/// an attempt that failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pass {
    /// The id of restic's snapshot.
    pub restic_id: String,
    /// The id of restic's snapshot of those files whose timestamps will show any further change.
    /// Later passes skip these files if they are unchanged, and read all other files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base_id: Option<String>,
    /// Number of bytes by which the backup has grown the repository so far.
    pub added_bytes: u64,
}

/// The kinds of steps. Each step can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Action {
    /// Opens or creates [`Repository::catalog`] with the password, and writes, reads and deletes a
    /// test file. Ignores the step's repository.
    Check,
    /// Prints a [`Listing`](crate::Listing). A missing repository has no snapshots. Takes no lock.
    List,
    /// Prints the definitions that were stored with a snapshot. Takes no lock.
    Definitions { id: SnapshotId },
    /// Copies the volumes while their writers run, and reports a [`Pass`]. Creates the repository
    /// if necessary.
    Upload { id: SnapshotId, volumes: Vec<Volume> },
    /// Copies the changes since `upload` while the writers are paused or stopped, and reports a
    /// [`Pass`].
    Snapshot { id: SnapshotId, volumes: Vec<Volume>, upload: Pass },
    /// Makes `pass` restorable. It must come from an [`Action::Snapshot`] whose task ended with
    /// `TASK_FINISHED`. Needs no mounts.
    ///
    /// The step then removes the snapshots that `keep` expires and the remains of other backups,
    /// and frees their space. A failure of this cleanup is only a warning, unless it finds that
    /// data is missing. The same holds for the reading of the [sample](Writer::sample). A move
    /// skips both, because its set is down.
    Commit {
        id: SnapshotId,
        volumes: Vec<Volume>,
        pass: Pass,
        origin: Origin,
        keep: Option<Keep>,
        /// The snapshots from before this time do not expire.
        #[serde(default)]
        keep_since_ms: u64,
    },
    /// Fills the target volumes of a move from `upload`, so that [`Action::Restore`] has little
    /// left to do.
    Prefill { volumes: Vec<Volume>, upload: Pass },
    /// Makes the volumes equal to those of a committed snapshot, verifies them, and syncs them to
    /// disk. Only the names and indexes of `volumes` matter.
    ///
    /// `prefill` is the pass with which an [`Action::Prefill`] of these volumes has succeeded. The
    /// step then reads only the files that have changed since that pass.
    Restore { id: SnapshotId, volumes: Vec<Volume>, prefill: Option<Pass> },
    /// Removes snapshots, and frees their space.
    Forget { ids: Vec<SnapshotId> },
}

impl Action {
    /// Returns the volumes that the task must mount, each at its [`Volume::path`].
    pub fn mounts(&self) -> &[Volume] {
        match self {
            Action::Upload { volumes, .. }
            | Action::Snapshot { volumes, .. }
            | Action::Prefill { volumes, .. }
            | Action::Restore { volumes, .. } => volumes,
            Action::Check
            | Action::List
            | Action::Definitions { .. }
            | Action::Commit { .. }
            | Action::Forget { .. } => &[],
        }
    }

    /// Returns whether the task changes the volumes that it mounts.
    pub fn writes_volumes(&self) -> bool {
        matches!(self, Action::Prefill { .. } | Action::Restore { .. })
    }

    /// Returns whether the step must be the only such step on its repository.
    pub fn writes_repository(&self) -> bool {
        matches!(
            self,
            Action::Upload { .. }
                | Action::Snapshot { .. }
                | Action::Commit { .. }
                | Action::Forget { .. }
        )
    }
}
