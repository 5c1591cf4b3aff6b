//! restic's commands for one repository.

use std::io::{self, BufRead, Read, Write};
use std::path::Path;
use std::thread;
use std::time::Duration;

use mezzo_backups::{ErrorKind, Repository, Sample, StepError};
use serde::de::DeserializeOwned;

use crate::call::Call;
use crate::diagnosis::Remarks;
use crate::output::{Change, Line, Lock, Node, SnapshotList, StoredSnapshot, Summary};
use crate::restic::Restic;

/// Limit of an output that is kept in memory. It is enough for over 10,000 snapshots.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// Each lock takes a run of restic to read. With more locks, only stale locks are removed.
const EXAMINED_LOCKS_MAX: usize = 32;
/// The wait for a lock whose holder may be alive.
const LOCK_WAIT: &str = "--retry-lock=15s";
/// Time in which a running `init` has either written its second file, or has given up.
const CREATION_TIME_MAX: Duration = Duration::from_secs(30);

const TEST_FILE: &str = "test";
const TEST_CONTENT: &[u8] = b"Mezzo can write to this storage.\n";
const TEST_TAG: &str = "mezzo-test";

/// The test by which a restore skips a file that already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overwrite {
    /// Reads the file, and replaces the parts that differ.
    ByContent,
    /// Skips the file if its length and its modification time are right.
    ByTime,
}

/// One repository. A command that only reads takes no lock, so that no lock can block a restore.
///
/// Each method fails if restic fails, for example because the storage is unreachable or the
/// password is wrong. A missing repository gives [`ErrorKind::NoRepository`].
pub struct Client<'a> {
    restic: &'a Restic,
    repository: Repository,
}

impl<'a> Client<'a> {
    pub(crate) fn new(restic: &'a Restic, repository: Repository) -> Client<'a> {
        Client { restic, repository }
    }

    /// Creates the repository, and its bucket if necessary. Fails if the repository exists.
    ///
    /// restic writes the key before the file `config`, and refuses to continue if it was killed in
    /// between. Such a key protects no data, so it is deleted.
    pub fn init(&self) -> Result<(), StepError> {
        let create = || self.run(&Call::query(&["init"]), ignore).map(drop);
        let refusal = match create() {
            Err(error) if error.kind == ErrorKind::Damaged => error,
            result => return result,
        };
        let Some(keys) = self.lone_keys()? else { return Err(refusal) };

        // No lock shows whether another process is about to complete the repository.
        thread::sleep(CREATION_TIME_MAX);
        if self.lone_keys()?.as_ref() != Some(&keys) {
            return self.snapshots().map(drop);
        }

        for key in keys {
            self.restic.bucket().delete(&format!("{}/{key}", self.repository))?;
        }
        create()
    }

    /// Returns the paths of the repository's keys, unless it has any other file.
    fn lone_keys(&self) -> Result<Option<Vec<String>>, StepError> {
        let is_key = |path: &String| {
            path.strip_prefix("keys/").is_some_and(|id| !id.is_empty() && hex::decode(id).is_ok())
        };
        let files = self.restic.bucket().list(self.repository.as_str())?;
        Ok(files.filter(|files| files.iter().all(is_key)))
    }

    /// Opens or creates the repository, and then writes, reads and deletes a test file. Refuses a
    /// missing bucket, whose name is probably mistyped.
    pub fn check_access(&self) -> Result<(), StepError> {
        let snapshots = match self.snapshots() {
            Err(error) if error.kind == ErrorKind::NoRepository => {
                self.init()?;
                Vec::new()
            }
            list => list?.snapshots,
        };

        let written = self.save_bytes(TEST_FILE, TEST_CONTENT, &[TEST_TAG.to_owned()])?;
        let mut content = Vec::new();
        self.read_file(&written.snapshot_id, TEST_FILE, &mut content)?;
        if content != TEST_CONTENT {
            return Err(ErrorKind::Damaged.because("the test file has changed in the storage"));
        }

        let earlier_tests = snapshots.into_iter().filter(|snapshot| snapshot.tags == [TEST_TAG]);
        let ids = earlier_tests.map(|snapshot| snapshot.id).chain([written.snapshot_id]);
        self.run_locked(&Call::query(&["forget", "--"]).arguments(ids), ignore).map(drop)
    }

    /// Lists the snapshots.
    pub fn snapshots(&self) -> Result<SnapshotList, StepError> {
        let call = Call::query(&["snapshots", "--no-lock"]);
        let (mut snapshots, remarks) = self.run(&call, parse::<Vec<StoredSnapshot>>)?;

        snapshots.sort_by_key(|snapshot| snapshot.time);
        Ok(SnapshotList { snapshots, unreadable: remarks.ignored_snapshots })
    }

    /// Makes a snapshot of the absolute `paths`, without the entries that match the patterns
    /// `excluded`. A tag must not contain a comma.
    ///
    /// A file whose timestamps, length and inode are as in the snapshot `parent` is not read.
    pub fn back_up(
        &self,
        paths: &[String],
        excluded: &[String],
        parent: Option<&str>,
        tags: &[String],
    ) -> Result<Summary, StepError> {
        // Without `--force`, restic would choose a parent.
        let parent = parent.map_or("--force".to_owned(), |id| format!("--parent={id}"));
        let call = Call::transfer(&["backup", "--quiet", "--no-scan", &parent]);
        let call = call.options("--exclude", excluded).options("--tag", tags).arguments(paths);

        let (summary, remarks) = self.run_locked(&call, parse::<Summary>)?;
        Ok(Summary { incomplete: remarks.unreadable_file, ..summary })
    }

    /// Makes a snapshot whose root has the files `names` of `directory`. The paths that the
    /// [`Restic`] has got must be absolute. A tag must not contain a comma.
    pub fn save_files(
        &self,
        directory: &Path,
        names: &[&str],
        tags: &[String],
    ) -> Result<Summary, StepError> {
        let call = Call::transfer(&["backup", "--quiet", "--force"]).options("--tag", tags);
        self.save(&call.arguments(names).directory(directory))
    }

    /// Makes a snapshot with one file, `name`. Fails if `content` is empty.
    pub fn save_bytes(
        &self,
        name: &str,
        content: &[u8],
        tags: &[String],
    ) -> Result<Summary, StepError> {
        let input = self.restic.scratch_file(content)?.into_file();
        let call = Call::transfer(&["backup", "--quiet", "--force", "--stdin"]);
        self.save(&call.options("--stdin-filename", [name]).options("--tag", tags).input(input))
    }

    fn save(&self, call: &Call) -> Result<Summary, StepError> {
        let (summary, remarks) = self.run_locked(call, parse::<Summary>)?;
        remarks.unreadable_file.map_or(Ok(summary), Err)
    }

    /// Copies the file `name` of a snapshot to `output`. After a failure, `output` may have a part.
    pub fn read_file(
        &self,
        snapshot_id: &str,
        name: &str,
        output: &mut (dyn Write + Send),
    ) -> Result<(), StepError> {
        let call = Call::transfer(&["dump", "--no-lock", "--", snapshot_id, &format!("/{name}")]);
        self.run(&call, |content| io::copy(content, output)).map(drop)
    }

    /// Calls `visit` for each entry of a snapshot.
    pub fn list_nodes(
        &self,
        snapshot_id: &str,
        mut visit: impl FnMut(Node) + Send,
    ) -> Result<(), StepError> {
        self.read_lines(&Call::transfer(&["ls", "--no-lock", "--", snapshot_id]), |line| {
            if let Line::Node(node) = line {
                visit(node);
            }
        })
    }

    /// Calls `visit` for each entry whose content or metadata differs between two snapshots.
    pub fn diff(
        &self,
        old_id: &str,
        new_id: &str,
        mut visit: impl FnMut(Change) + Send,
    ) -> Result<(), StepError> {
        let call = Call::transfer(&["diff", "--no-lock", "--metadata", "--", old_id, new_id]);
        self.read_lines(&call, |line| {
            if let Line::Change(change) = line {
                visit(change);
            }
        })
    }

    /// Makes a copy of a snapshot without the entries that match `patterns`, with the same tags.
    /// Returns a prefix of the copy's id, or `None` if no entry matches.
    pub fn copy_without(
        &self,
        snapshot_id: &str,
        patterns: &[String],
    ) -> Result<Option<String>, StepError> {
        let file = self.restic.scratch_file(patterns.join("\n").as_bytes())?;
        let call = Call::transfer(&["rewrite", "--exclude-file"]).arguments([file.path()]);

        // This command has no JSON output. It prints the paths of the entries before the id.
        let (id, _) = self.run_locked(&call.arguments(["--", snapshot_id]), |output| {
            let mut id = None;
            for line in output.split(b'\n') {
                if let Some(digits) = line?.strip_prefix(b"saved new snapshot ") {
                    id = Some(String::from_utf8_lossy(digits).into_owned());
                }
            }
            Ok(id)
        })?;
        Ok(id)
    }

    /// Makes the directories `names` in the absolute directory `parent` equal to those in a
    /// snapshot. Deletes other entries in them, and verifies each file that it has written.
    pub fn restore(
        &self,
        snapshot_id: &str,
        parent: &str,
        names: &[String],
        overwrite: Overwrite,
    ) -> Result<(), StepError> {
        let overwrite = match overwrite {
            Overwrite::ByContent => "always",
            Overwrite::ByTime => "if-changed",
        };

        let call = Call::transfer(&["restore", "--no-lock", "--quiet", "--delete", "--sparse"])
            // The label belongs to the machine, and a container cannot set it.
            .arguments(["--verify", "--exclude-xattr=security.selinux"])
            .options("--overwrite", [overwrite])
            .options("--include", names.iter().map(|name| format!("/{name}")))
            .arguments(["--target", parent, "--", &format!("{snapshot_id}:{parent}")]);
        self.run(&call, ignore).map(drop)
    }

    /// Removes snapshots, and frees the space of all data that no snapshot needs.
    pub fn forget(&self, ids: &[&str]) -> Result<(), StepError> {
        let call = if ids.is_empty() {
            Call::transfer(&["prune", "--quiet"])
        } else {
            Call::transfer(&["forget", "--quiet", "--prune", "--"]).arguments(ids)
        };
        self.run_locked(&call, ignore).map(drop)
    }

    /// Checks that all snapshots are complete, and that a sample of the data has its checksums. No
    /// other process may write meanwhile.
    pub fn verify(&self, Sample { number, count }: Sample) -> Result<(), StepError> {
        let call = Call::transfer(&["check", "--no-lock", "--quiet", "--with-cache"]);
        self.run(&call.options("--read-data-subset", [format!("{number}/{count}")]), ignore)
            .map(drop)
    }

    fn run<T: Send>(
        &self,
        call: &Call,
        read: impl FnOnce(&mut dyn BufRead) -> io::Result<T> + Send,
    ) -> Result<(T, Remarks), StepError> {
        call.run(self.restic.command(&self.repository), read)
    }

    fn read_lines(&self, call: &Call, mut visit: impl FnMut(Line) + Send) -> Result<(), StepError> {
        self.run(call, |output| {
            for line in output.lines() {
                visit(serde_json::from_str(&line?)?);
            }
            Ok(())
        })
        .map(drop)
    }

    /// Runs a call that takes a lock. Looks for abandoned locks only if they are in the way.
    fn run_locked<T: Send>(
        &self,
        call: &Call,
        read: fn(&mut dyn BufRead) -> io::Result<T>,
    ) -> Result<(T, Remarks), StepError> {
        match self.run(call, read) {
            Err(error) if error.kind == ErrorKind::Locked => {}
            result => return result,
        }

        // Without a flag, restic removes the locks of dead processes of this host, and those that
        // have not been renewed for 30 minutes.
        let all = self.may_remove_all_locks().then_some("--remove-all");
        self.run(&Call::query(&["unlock"]).arguments(all), ignore)?;

        let mut command = self.restic.command(&self.repository);
        command.arg(LOCK_WAIT);
        call.run(command, read)
    }

    /// Removing the lock of a live process would let a prune delete the data of a running backup.
    fn may_remove_all_locks(&self) -> bool {
        // The catalog is never pruned, so its locks protect nothing.
        if self.repository == Repository::catalog() {
            return true;
        }
        let Some(own_name) = self.restic.sole_writer() else { return false };

        let list = Call::query(&["list", "locks", "--no-lock"]);
        let read_ids = |output: &mut dyn BufRead| -> io::Result<Vec<String>> {
            output.lines().take(EXAMINED_LOCKS_MAX + 1).collect()
        };
        let Ok((ids, _)) = self.run(&list, read_ids) else { return false };

        let is_own = |id: &String| {
            let call = Call::query(&["cat", "lock", "--no-lock", "--", id]);
            self.run(&call, parse::<Lock>).is_ok_and(|(lock, _)| lock.username == own_name)
        };
        (1..=EXAMINED_LOCKS_MAX).contains(&ids.len()) && ids.iter().all(is_own)
    }
}

fn parse<T: DeserializeOwned>(output: &mut dyn BufRead) -> io::Result<T> {
    Ok(serde_json::from_reader(output.take(OUTPUT_BYTES_MAX))?)
}

fn ignore(_output: &mut dyn BufRead) -> io::Result<()> {
    Ok(())
}
