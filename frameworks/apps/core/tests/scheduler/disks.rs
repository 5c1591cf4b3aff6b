//! The data in the volumes. Each running task writes to its volumes whenever time passes, unless a
//! pause freezes it.
//!
//! - `one-copy`: no task writes to a volume once its copy has taken its place.
//! - `no-write-lost`: the copy that a move switches to has the last write of its original.
//! - `complete-copy`: a copy takes a volume's place only when its last step has ended.
//! - `only-new`: no step writes to a volume to which an app has written.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_backups::Step;
use mezzo_proto::v1::TaskState::{TaskKilling, TaskRunning};
use mezzo_tests_scripted_master::Task;

use crate::cluster::Cluster;
use crate::steps::is_of_operation;

/// The state of a volume, or of its copy in a repository.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Content {
    #[default]
    Empty,
    /// The state after the write with this number. All volumes share one sequence of numbers.
    After(u64),
    /// A mixture of several states, on which a database may start with wrong sums.
    Torn,
}

/// Volumes are given by their persistence ids.
#[derive(Default)]
pub struct Disks {
    contents: BTreeMap<String, Content>,
    last_write: u64,
    /// The volumes to which apps have written.
    used: BTreeSet<String>,
    /// The volumes that operations fill, each with its original if it belongs to a move.
    copies: BTreeMap<String, Option<String>>,
    /// The volumes whose places copies have taken.
    superseded: BTreeSet<String>,
}

impl Disks {
    pub fn content(&self, volume: &str) -> Content {
        self.contents.get(volume).copied().unwrap_or_default()
    }

    /// Returns the copies that have not yet taken the place of a volume.
    pub fn copies(&self) -> impl Iterator<Item = &String> {
        self.copies.keys()
    }

    /// Lets the apps write. A task that is being killed still flushes its data.
    pub fn write(&mut self, cluster: &Cluster, frozen: &BTreeSet<String>) {
        for task in cluster.live_tasks() {
            if !matches!(task.status.state(), TaskRunning | TaskKilling)
                || is_of_operation(task)
                || frozen.iter().any(|volume| task.writes_to(volume))
            {
                continue;
            }

            for volume in written_by(task) {
                assert!(
                    !self.superseded.contains(volume),
                    "one-copy: {} writes to {volume}",
                    task.id
                );
                self.last_write += 1;
                self.contents.insert(volume.to_owned(), Content::After(self.last_write));
                self.used.insert(volume.to_owned());
            }
        }
    }

    /// Lets a step or a client write to a new volume.
    pub fn fill(&mut self, copy: &str, content: Content, original: Option<&str>) {
        assert!(!self.used.contains(copy), "only-new: a step overwrites {copy}");
        self.contents.insert(copy.to_owned(), content);
        self.copies.insert(copy.to_owned(), original.map(str::to_owned));
    }

    /// Checks a copy that has taken the place of the volume `former`. Returns that volume, or else
    /// the copy's original.
    pub fn switch(
        &mut self,
        copy: &str,
        former: Option<&str>,
        cluster: &Cluster,
    ) -> Option<String> {
        let original = self.copies.remove(copy).unwrap();
        let content = self.content(copy);
        let is_filling = |task: &Task| task.command == Step::PROGRAM && task.writes_to(copy);
        let is_complete = content != Content::Torn && !cluster.live_tasks().any(is_filling);
        assert!(is_complete, "complete-copy: {copy}");

        if let Some(original) = &original {
            let is_latest = former.is_none_or(|former| former == original);
            assert!(
                is_latest && content == self.content(original),
                "no-write-lost: {copy} lacks the last write to {former:?}"
            );
        }

        let former = original.or(former.map(str::to_owned))?;
        let writer = cluster.live_tasks().find(|task| task.writes_to(&former));
        let writer = writer.map(|task| &task.id);
        assert_eq!(writer, None, "one-copy: {copy} takes the place of {former}");
        self.superseded.insert(former.clone());
        Some(former)
    }

    /// Notes that a user's choice was carried out. Half a copy then is a state that a backup may
    /// save.
    pub fn accept(&mut self, volume: &str) {
        if self.content(volume) == Content::Torn {
            self.last_write += 1;
            self.contents.insert(volume.to_owned(), Content::After(self.last_write));
        }
    }

    /// Notes that a user wants to use a volume, whatever it contains.
    pub fn choose(&mut self, volume: &str) {
        self.copies.remove(volume);
        self.superseded.remove(volume);
    }

    /// Notes a restore of the masters, whose backup may lack each switch.
    pub fn forget_switches(&mut self) {
        self.superseded.clear();
    }
}

fn written_by(task: &Task) -> impl Iterator<Item = &str> {
    let views = task.views.iter().filter(|view| view.is_writable);
    views.map(|view| view.volume.as_str()).chain(task.volume())
}
