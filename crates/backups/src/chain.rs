//! The manifests of one repository: who may add one, and which one a restore takes.
//!
//! The cluster of the last manifest is the only writer. No clock orders manifests, and no size
//! chooses among them.
//!
//! A snapshot of Mezzo 0.3 has no manifest. [`Chain::new`] converts it: all such snapshots belong
//! to one nameless cluster, their times are their numbers, and each continues all earlier ones.

mod choice;
mod loss;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;

pub use self::choice::{Choice, Doubt};
pub use self::loss::Loss;
use crate::manifest::contents_of;
use crate::{
    Contents, ErrorKind, Listing, Manifest, Record, Snapshot, SnapshotId, StepError, Writer,
};

/// A snapshot with the manifest that it has completed.
struct Link<'a> {
    snapshot: &'a Snapshot,
    manifest: Cow<'a, Manifest>,
    /// True if the manifest was made up for a snapshot of Mezzo 0.3. It then lists no volumes.
    is_converted: bool,
}

/// The backups of one repository.
pub struct Chain<'a> {
    /// The converted links, and then the others, each by number.
    links: Vec<Link<'a>>,
    positions: BTreeMap<&'a SnapshotId, usize>,
    unreadable: usize,
}

impl<'a> Chain<'a> {
    pub fn new(listing: &'a Listing) -> Chain<'a> {
        let manifests = BTreeMap::from_iter(listing.manifests.iter().map(|own| (&own.id, own)));
        let unique = BTreeMap::from_iter(listing.snapshots.iter().map(|own| (&own.id, own)));
        let mut links = Vec::new();
        for snapshot in unique.into_values() {
            let stored = manifests.get(&snapshot.id).map(|manifest| Cow::Borrowed(*manifest));
            let is_converted = stored.is_none();
            let manifest = stored.unwrap_or_else(|| Cow::Owned(convert(snapshot)));
            links.push(Link { snapshot, manifest, is_converted });
        }

        // A storage may be hostile.
        links.retain(|link| link.snapshot.is_printable() && link.manifest.is_printable());
        let hostile = listing.snapshots.len() - links.len();
        links.sort_by_key(|link| (!link.is_converted, link.manifest.number, link.manifest.part));

        let positions = links.iter().map(|link| &link.snapshot.id).zip(0..).collect();
        Chain { links, positions, unreadable: listing.unreadable.saturating_add(hostile) }
    }

    /// Returns whether `cluster` must take the repository over before it can add a backup. Only its
    /// `record` shows that snapshots of Mezzo 0.3 are its own.
    pub fn has_other_writer(&self, cluster: &str, record: &Record) -> bool {
        self.links.last().is_some_and(|last| {
            if last.is_converted { record.head.is_none() } else { last.manifest.cluster != cluster }
        })
    }

    /// Checks that `writer` may delete snapshots.
    ///
    /// # Errors
    /// Another cluster has written the last manifest.
    pub fn check_writer(&self, writer: &Writer) -> Result<(), StepError> {
        let Some(last) = self.last_stored().filter(|last| last.cluster != writer.cluster) else {
            return Ok(());
        };
        let cluster = last.short_cluster();
        let reason = format!("the cluster {cluster} has made the backup {}", last.number);
        Err(ErrorKind::OtherWriter.because(reason))
    }

    /// Checks that `writer` may add a backup.
    ///
    /// # Errors
    /// The repository has another writer, or lacks the writer's last backup.
    pub fn check_successor(&self, writer: &Writer) -> Result<(), StepError> {
        if writer.takes_over {
            return Ok(());
        }
        self.check_writer(writer)?;
        if self.has_other_writer(&writer.cluster, &writer.record) {
            return Err(ErrorKind::OtherWriter.because("they were made with Mezzo 0.3"));
        }

        match writer.record.exact_head() {
            Some(head) if self.head_or_child(head).is_none() => {
                Err(ErrorKind::NoParent.because(format_args!("it had the snapshot {head}")))
            }
            _ => Ok(()),
        }
    }

    /// Returns the manifest with which `writer` commits `snapshot`.
    pub fn next(&self, writer: &Writer, snapshot: &Snapshot) -> Manifest {
        let Writer { cluster, record, .. } = writer;
        let base = self.base(writer);

        let mut volumes = base.map(|base| self.contents(base)).unwrap_or_default();
        volumes.extend(record.pins.clone());
        volumes.retain(|label, _| writer.volumes.contains(label));
        volumes.extend(contents_of(snapshot));

        let mut ancestors = BTreeMap::new();
        for source in record.pins.values().filter_map(|id| self.find(id)).chain(base) {
            let source = &*source.manifest;
            raise(
                &mut ancestors,
                source.ancestors.iter().chain([(&source.cluster, &source.number)]),
            );
        }
        ancestors.remove(cluster);

        let (number, part) = match self.last_stored() {
            Some(last) if writer.extends_head && record.exact_head() == Some(&last.id) => {
                (last.number, last.part.saturating_add(1))
            }
            last => (last.map_or(0, |last| last.number).saturating_add(1), 0),
        };
        let parent = record.exact_head().or(base.map(|base| &base.snapshot.id)).cloned();
        let id = snapshot.id.clone();
        Manifest { id, cluster: cluster.clone(), number, part, parent, ancestors, volumes }
    }

    /// Returns the backup whose other volumes the next manifest of `writer` keeps.
    fn base(&self, writer: &Writer) -> Option<&Link<'a>> {
        let recorded = writer.record.exact_head().and_then(|head| self.head_or_child(head));
        let is_own = |link: &&Link<'a>| {
            link.manifest.cluster == writer.cluster
                || (link.is_converted && writer.record.head.is_some())
        };
        recorded.or_else(|| self.links.iter().rfind(is_own))
    }

    /// A commit may have let its parent expire, and then failed to report its success.
    fn head_or_child(&self, head: &SnapshotId) -> Option<&Link<'a>> {
        let is_child = |link: &&Link<'a>| link.manifest.parent.as_ref() == Some(head);
        self.find(head).or_else(|| self.links.iter().rfind(is_child))
    }

    fn find(&self, id: &SnapshotId) -> Option<&Link<'a>> {
        self.links.get(*self.positions.get(id)?)
    }

    fn last_stored(&self) -> Option<&Manifest> {
        self.links.last().filter(|link| !link.is_converted).map(|link| &*link.manifest)
    }

    fn contents(&self, link: &Link<'a>) -> Contents {
        if !link.is_converted {
            return link.manifest.volumes.clone();
        }

        let earlier = self.links.iter().take_while(|other| other.snapshot.id != link.snapshot.id);
        let mut contents = Contents::new();
        for source in earlier.chain([link]) {
            contents.extend(contents_of(source.snapshot));
        }
        contents
    }

    /// Returns the backups that no other backup continues, the last one first.
    fn ends(&self) -> Vec<&Link<'a>> {
        let mut last_by_cluster = BTreeMap::new();
        for link in &self.links {
            last_by_cluster.insert(&link.manifest.cluster, link);
        }

        let mut continued = BTreeMap::new();
        for link in last_by_cluster.values() {
            raise(&mut continued, link.manifest.ancestors.iter());
        }

        let mut ends = Vec::from_iter(last_by_cluster.into_values());
        ends.retain(|end| continued.get(&end.manifest.cluster) < Some(&end.manifest.number));
        ends.sort_by_key(|end| std::cmp::Reverse(self.positions.get(&end.snapshot.id)));
        ends
    }
}

fn convert(snapshot: &Snapshot) -> Manifest {
    Manifest {
        id: snapshot.id.clone(),
        cluster: String::new(),
        number: snapshot.origin.time_ms,
        part: 0,
        parent: None,
        ancestors: BTreeMap::new(),
        volumes: Contents::new(),
    }
}

/// Raises the number of each cluster to at least that in `numbers`.
fn raise<'a>(
    highest: &mut BTreeMap<String, u64>,
    numbers: impl Iterator<Item = (&'a String, &'a u64)>,
) {
    for (cluster, number) in numbers {
        let known = highest.entry(cluster.clone()).or_default();
        *known = (*known).max(*number);
    }
}
