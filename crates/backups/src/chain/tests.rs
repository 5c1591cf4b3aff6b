use std::collections::BTreeSet;

use super::*;
use crate::{Keep, Kind, Origin, SavedVolume, Volume, expired};

const VOLUMES: [&str; 2] = ["db", "files"];
const DAY_MS: u64 = 24 * 3600 * 1000;

/// A cluster's part in the backups of one project. Each volume is a set of its own.
#[derive(Clone)]
struct Cluster {
    writer: Writer,
    clock_ms: u64,
    lineage: String,
    is_restored: bool,
    bytes: u64,
}

impl Cluster {
    fn new(name: &str) -> Cluster {
        let volumes = VOLUMES.map(str::to_owned).into();
        let writer = Writer { cluster: name.to_owned(), volumes, ..Writer::default() };
        Cluster { writer, clock_ms: 0, lineage: name.to_owned(), is_restored: false, bytes: 100 }
    }

    fn snapshot(&self, id: &str, name: &str) -> Snapshot {
        let lineage = self.lineage.clone();
        let volume = Volume {
            name: name.to_owned(),
            lineage,
            chosen: self.is_restored,
            ..Volume::default()
        };
        Snapshot {
            id: id.parse().unwrap(),
            origin: Origin {
                time_ms: self.clock_ms,
                kind: Kind::Scheduled,
                role: String::new(),
                apps: Vec::new(),
            },
            volumes: vec![SavedVolume { volume, bytes: self.bytes, files: self.bytes.min(1) }],
            added_bytes: 0,
        }
    }

    fn commit(&mut self, bucket: &mut Listing, id: &str, volume: &str) -> Result<(), ErrorKind> {
        let snapshot = self.snapshot(id, volume);
        let chain = Chain::new(bucket);
        chain.check_successor(&self.writer).map_err(|error| error.kind)?;

        let manifest = chain.next(&self.writer, &snapshot);
        self.writer.record.note_manifest(&snapshot.id, &[volume.to_owned()]);
        self.writer.takes_over = false;
        bucket.manifests.push(manifest);
        bucket.snapshots.push(snapshot);
        Ok(())
    }

    /// Backs both volumes up, as the snapshots `db-NAME` and `files-NAME`.
    fn back_up(&mut self, bucket: &mut Listing, name: &str) -> Result<(), ErrorKind> {
        for volume in VOLUMES {
            self.commit(bucket, &format!("{volume}-{name}"), volume)?;
            self.writer.extends_head = !self.writer.extends_head;
        }
        Ok(())
    }

    fn take_over(&mut self, bucket: &mut Listing, name: &str) {
        self.writer.takes_over = true;
        self.back_up(bucket, name).unwrap();
    }

    fn choose(&self, bucket: &Listing) -> Result<Choice, Doubt> {
        Chain::new(bucket).latest(&self.writer.cluster, &self.writer.record, false)
    }

    fn restore(&mut self, choice: &Choice) {
        for (snapshot, _) in &choice.snapshots {
            self.writer.record.pin(&snapshot.id, &[snapshot.volumes[0].volume.label()]);
        }
        self.lineage.push('+');
        self.is_restored = true;
    }
}

fn ids(choice: &Choice) -> Vec<String> {
    let mut ids = Vec::from_iter(choice.snapshots.iter().map(|(own, _)| own.id.to_string()));
    ids.sort();
    ids
}

fn losses(choice: &Choice) -> Vec<&str> {
    let losses = choice.snapshots.iter().filter_map(|(_, loss)| loss.as_ref());
    losses.map(|loss| loss.earlier.as_str()).collect()
}

/// Returns a cluster, and its bucket with the backups `1` and `2`.
fn production() -> (Cluster, Listing) {
    let mut cluster = Cluster::new("production");
    let mut bucket = Listing::default();
    cluster.back_up(&mut bucket, "1").unwrap();
    cluster.back_up(&mut bucket, "2").unwrap();
    (cluster, bucket)
}

/// Returns a new cluster that has restored the latest backup.
fn successor(name: &str, bucket: &Listing) -> Cluster {
    let mut cluster = Cluster::new(name);
    cluster.restore(&cluster.choose(bucket).unwrap());
    cluster
}

#[test]
fn sets_of_one_backup_share_its_number_and_a_failed_set_keeps_its_snapshot() {
    let (mut cluster, mut bucket) = production();
    cluster.commit(&mut bucket, "db-3", "db").unwrap();

    let chain = Chain::new(&bucket);
    assert_eq!(ids(&chain.numbered(1).unwrap()), ["db-1", "files-1"]);
    assert_eq!(ids(&chain.numbered(3).unwrap()), ["db-3", "files-2"]);
    assert_eq!(chain.numbered(4).unwrap_err(), Doubt::UnknownNumber(4));
}

#[test]
fn deleted_volume_leaves_the_next_backup() {
    let (mut cluster, mut bucket) = production();

    cluster.writer.volumes.remove("files");
    cluster.commit(&mut bucket, "db-3", "db").unwrap();

    assert_eq!(ids(&Cluster::new("new").choose(&bucket).unwrap()), ["db-3"]);
}

#[test]
fn undone_damage_does_not_return() {
    let (mut cluster, mut bucket) = production();

    cluster.restore(&Chain::new(&bucket).numbered(1).unwrap());
    assert_eq!(ids(&cluster.choose(&bucket).unwrap()), ["db-1", "files-1"]);

    cluster.commit(&mut bucket, "db-3", "db").unwrap();
    assert_eq!(ids(&Cluster::new("new").choose(&bucket).unwrap()), ["db-3", "files-1"]);
}

#[test]
fn commit_that_has_not_reported_is_neither_chosen_nor_in_the_way() {
    let (mut cluster, mut bucket) = production();
    cluster.clone().commit(&mut bucket, "files-3", "files").unwrap();
    assert_eq!(ids(&cluster.choose(&bucket).unwrap()), ["db-2", "files-2"]);

    bucket.snapshots.retain(|snapshot| snapshot.id.as_str() != "files-2");
    cluster.commit(&mut bucket, "db-4", "db").unwrap();
    assert_eq!(ids(&cluster.choose(&bucket).unwrap()), ["db-4", "files-3"]);
}

#[test]
fn other_cluster_only_reads_until_it_takes_over() {
    let (mut production, mut bucket) = production();
    let mut heir = successor("heir", &bucket);
    assert_eq!(heir.back_up(&mut bucket, "3"), Err(ErrorKind::OtherWriter));

    heir.take_over(&mut bucket, "3");
    heir.back_up(&mut bucket, "4").unwrap();

    assert_eq!(production.back_up(&mut bucket, "5"), Err(ErrorKind::OtherWriter));
    assert_eq!(ids(&Cluster::new("new").choose(&bucket).unwrap()), ["db-4", "files-4"]);
}

#[test]
fn drill_that_has_taken_over_misleads_no_restore() {
    let (mut production, mut bucket) = production();
    successor("drill", &bucket).take_over(&mut bucket, "3");
    assert_eq!(ids(&production.choose(&bucket).unwrap()), ["db-2", "files-2"]);

    production.take_over(&mut bucket, "4");
    assert_eq!(losses(&production.choose(&bucket).unwrap()), [""; 0]);

    let question = Cluster::new("new").choose(&bucket).unwrap_err().to_string();
    assert!(question.contains("--backup 3 (") && question.contains("--backup 4 ("), "{question}");
}

#[test]
fn cluster_that_only_reads_asks_once_the_chain_has_left_its_data_behind() {
    let (mut production, mut bucket) = production();
    let reader = successor("reader", &bucket);
    assert!(reader.choose(&bucket).is_ok());

    production.back_up(&mut bucket, "3").unwrap();

    assert!(matches!(reader.choose(&bucket), Err(Doubt::Pinned { .. })));
}

#[test]
fn missing_history_fails_backups_and_restores_until_a_user_accepts_it() {
    let (mut cluster, mut bucket) = production();
    bucket.snapshots.truncate(2);

    assert!(matches!(cluster.choose(&bucket), Err(Doubt::LostHead { .. })));
    assert_eq!(cluster.back_up(&mut bucket, "3"), Err(ErrorKind::NoParent));
    assert_eq!(cluster.back_up(&mut Listing::default(), "3"), Err(ErrorKind::NoParent));

    cluster.take_over(&mut bucket, "3");
    cluster.back_up(&mut bucket, "4").unwrap();
}

#[test]
fn restored_masters_continue_at_the_end_of_the_chain() {
    let (mut cluster, mut bucket) = production();
    cluster.clone().back_up(&mut bucket, "3").unwrap();

    cluster.writer.record.distrust();
    assert_eq!(ids(&cluster.choose(&bucket).unwrap()), ["db-3", "files-3"]);

    cluster.commit(&mut bucket, "db-4", "db").unwrap();
    assert_eq!(ids(&cluster.choose(&bucket).unwrap()), ["db-4", "files-3"]);
}

#[test]
fn emptied_or_new_volume_names_the_last_snapshot_with_data_at_any_age() {
    let earlier = |lineage: &str, is_restored, bytes| {
        let (production, mut bucket) = production();
        let lineage = lineage.to_owned();
        let mut cluster = Cluster { lineage, is_restored, bytes, ..production };
        for id in ["db-3", "db-4"] {
            cluster.clock_ms += 100 * DAY_MS;
            cluster.commit(&mut bucket, id, "db").unwrap();
        }
        losses(&cluster.choose(&bucket).unwrap()).concat()
    };

    assert_eq!(earlier("production", false, 0), "db-2");
    assert_eq!(earlier("production", false, 9), "db-2");
    assert_eq!(earlier("production", false, 40), "");
    assert_eq!(earlier("other", false, 200), "db-2");
    assert_eq!(earlier("other", true, 9), "db-2");
    assert_eq!(earlier("other", true, 100), "");
}

#[test]
fn empty_successor_in_a_new_cluster_asks() {
    let (_, mut bucket) = production();
    let mut empty = Cluster::new("empty");
    empty.take_over(&mut bucket, "3");

    assert_eq!(losses(&empty.choose(&bucket).unwrap()), ["db-2", "files-2"]);
    assert!(matches!(Cluster::new("new").choose(&bucket), Err(Doubt::Fork(_))));
}

#[test]
fn unreadable_snapshot_may_hide_the_end_but_not_the_recorded_backup() {
    let (cluster, mut bucket) = production();
    bucket.manifests[0].cluster = "\x1b[2J".to_owned();

    assert!(cluster.choose(&bucket).is_ok());
    assert_eq!(Cluster::new("new").choose(&bucket).unwrap_err(), Doubt::Unreadable(1));
    assert!(Chain::new(&bucket).latest("new", &Record::default(), true).is_ok());
}

#[test]
fn snapshots_of_0_3_are_restored_and_continued_only_by_their_cluster() {
    let mut cluster = Cluster::new("production");
    let mut bucket = Listing::default();
    for (id, volume) in [("db-1", "db"), ("files-1", "files"), ("db-2", "db")] {
        cluster.clock_ms += 1;
        bucket.snapshots.push(cluster.snapshot(id, volume));
    }

    let choice = Cluster::new("new").choose(&bucket).unwrap();
    assert_eq!(ids(&choice), ["db-2", "files-1"]);
    assert_eq!(successor("drill", &bucket).back_up(&mut bucket, "3"), Err(ErrorKind::OtherWriter));

    cluster.writer.record.note_bare_snapshot(&choice.id, &["db".to_owned()]);
    cluster.commit(&mut bucket, "db-3", "db").unwrap();
    assert_eq!(ids(&Cluster::new("new").choose(&bucket).unwrap()), ["db-3", "files-1"]);
}

/// Two clusters with wrong clocks back up, restore and take over, while snapshots expire.
#[test]
fn restore_takes_the_last_data_of_its_cluster_whatever_the_clocks_say() {
    for seed in 1..=200_u64 {
        let mut state = seed;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % bound
        };
        let mut bucket = Listing::default();
        let mut clusters = [Cluster::new("a"), Cluster::new("b")];
        let mut data: [Vec<String>; 2] = Default::default();
        let mut writer = None;

        for step in 0..40 {
            let own = below(2) as usize;
            let cluster = &mut clusters[own];
            cluster.clock_ms = below(50) * DAY_MS;

            if below(4) == 0 {
                let number = 1 + below(step + 1);
                let choice = Chain::new(&bucket).numbered(number).ok();
                if let Some(choice) = choice.filter(|choice| choice.snapshots.len() == 2) {
                    cluster.restore(&choice);
                    data[own] = ids(&choice);
                }
                continue;
            }

            cluster.writer.takes_over = below(5) == 0;
            let may_write = cluster.writer.takes_over || writer.is_none_or(|known| known == own);
            let result = cluster.back_up(&mut bucket, &step.to_string());
            assert_eq!(result.is_ok(), may_write, "seed {seed}: {result:?}");
            if may_write {
                writer = Some(own);
                data[own] = VOLUMES.map(|volume| format!("{volume}-{step}")).into();
                expire(&mut bucket);
            }

            for (cluster, data) in clusters.iter().zip(&data) {
                // A pinned snapshot of the other cluster may have expired since.
                if let (Some(_), Ok(choice)) =
                    (&cluster.writer.record.head, cluster.choose(&bucket))
                {
                    let missing = choice.missing.values().map(ToString::to_string);
                    let named = BTreeSet::from_iter(ids(&choice).into_iter().chain(missing));
                    assert_eq!(&Vec::from_iter(named), data, "seed {seed}");
                }
            }
            if let Ok(choice) = Cluster::new("new").choose(&bucket) {
                let last = bucket.snapshots.last().unwrap();
                assert_eq!((&choice.id, choice.missing.len()), (&last.id, 0), "seed {seed}");
            }
        }
    }
}

/// Applies the retention after the last backup.
fn expire(bucket: &mut Listing) {
    let keep: Keep = "2".parse().unwrap();
    let all = bucket.snapshots.clone();
    for newest in all.iter().rev().take(VOLUMES.len()) {
        let ids = expired(&all, newest, keep, 0);
        bucket.snapshots.retain(|snapshot| !ids.contains(&&snapshot.id));
    }
}
