//! Registry formats in a cluster with masters of different releases.

use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{Command, CommandBatch, MasterRecord, PutFormat};

use super::cluster::Cluster;
use super::operator_commands::{assert_done, assert_refused, run_command};
use crate::{Answer, Input, NEWEST_FORMAT, OperatorCommand, Refusal, TooNew, check_known};

fn record_version(node_id: u64, release: &str, format: u32) -> OperatorCommand {
    let release = release.to_owned();
    OperatorCommand::RecordMasterVersions(vec![MasterRecord {
        node_id,
        release,
        format,
        ..Default::default()
    }])
}

fn add_master(address: &str, release: &str, format: u32) -> OperatorCommand {
    let (address, release) = (address.to_owned(), release.to_owned());
    OperatorCommand::AddMaster(MasterRecord { address, release, format, ..Default::default() })
}

/// Sets up three masters. The third reports no release or format, like the earliest releases.
fn mixed_cluster() -> Cluster {
    let mut cluster = Cluster::new();
    for (node_id, format) in [(1, 2), (2, 2), (3, 0)] {
        let release = if format == 0 { "" } else { "new" };
        let joined =
            run_command(&mut cluster, add_master(&format!("m{node_id}:1"), release, format));
        assert_eq!(joined, Ok(Answer::Master { node_id }));
    }
    cluster
}

fn stored_versions(cluster: &Cluster) -> Vec<(&str, u32)> {
    let masters = cluster.registry.masters.values();
    masters.map(|master| (master.release.as_str(), master.format)).collect()
}

#[test]
fn format_is_raised_once_all_masters_support_it_and_never_lowered() {
    let mut cluster = mixed_cluster();
    assert_done(&mut cluster, record_version(1, "newer", 2));
    assert_eq!(cluster.registry.format(), 1);
    assert_eq!(
        stored_versions(&cluster),
        [("", 0); 3],
        "nothing should be written that an older master would lose"
    );

    let before = cluster.log.len();
    assert_done(&mut cluster, record_version(3, "new", 2));
    assert_eq!(cluster.registry.format(), 2);
    assert_eq!(stored_versions(&cluster), [("newer", 2), ("new", 2), ("new", 2)]);
    assert!(
        matches!(cluster.log[before].command, Some(Kind::PutFormat(_))),
        "PutFormat is the first new command"
    );

    // The next leader already knows the format, and does not rewrite unchanged records.
    let mut cluster = cluster.fail_over();
    let before = cluster.log.len();
    assert_done(&mut cluster, record_version(3, "new", 2));
    assert_eq!(cluster.log.len(), before);
    assert_done(&mut cluster, record_version(3, "old", 1));
    assert_eq!((cluster.registry.format(), stored_versions(&cluster)[2]), (2, ("old", 1)));
}

#[test]
fn masters_can_change_while_the_disk_is_full() {
    let mut cluster = mixed_cluster();
    cluster.input(Input::DiskSpace { shortage: Some(Refusal::unavailable("the disk is full")) });
    let joined = run_command(&mut cluster, add_master("m4:1", "new", 2));
    assert_eq!(joined, Ok(Answer::Master { node_id: 4 }));
    assert_done(&mut cluster, record_version(3, "new", 2));
    assert_done(&mut cluster, OperatorCommand::RemoveMaster(1));
}

#[test]
fn older_master_cannot_join_after_format_is_raised() {
    let mut cluster = mixed_cluster();
    assert_eq!(
        run_command(&mut cluster, add_master("m4:1", "", 0)),
        Ok(Answer::Master { node_id: 4 })
    );
    assert_done(&mut cluster, OperatorCommand::RemoveMaster(4));
    assert_eq!(cluster.registry.format(), 1);
    assert_done(&mut cluster, OperatorCommand::RemoveMaster(3));
    assert_eq!(
        cluster.registry.format(),
        2,
        "the format rises once the only older master is removed"
    );
    for format in [0, 1] {
        assert_refused(
            &mut cluster,
            add_master("m5:1", "", format),
            "supports only formats up to 1",
        );
    }
    assert_eq!(
        run_command(&mut cluster, add_master("m5:1", "new", 3)),
        Ok(Answer::Master { node_id: 5 })
    );
    assert_eq!(stored_versions(&cluster)[2], ("new", 3));
}

#[test]
fn rejects_unknown_commands_and_newer_formats() {
    let batch = |commands: Vec<Option<Kind>>| CommandBatch {
        commands: commands.into_iter().map(|command| Command { command }).collect(),
    };
    let format = |format| Some(Kind::PutFormat(PutFormat { format }));
    assert_eq!(check_known(&batch(vec![format(1), format(2)]), 2), Ok(()));
    assert_eq!(check_known(&batch(vec![format(2), None]), 2), Err(TooNew::Command));
    let newer = NEWEST_FORMAT + 1;
    let refusal = check_known(&batch(vec![format(newer)]), NEWEST_FORMAT);
    assert_eq!(refusal, Err(TooNew::Format { found: newer, known: NEWEST_FORMAT }));
}

/// Lets the cluster use all features of this release.
pub(super) fn raise_format(cluster: &mut Cluster) {
    raise_format_to(cluster, NEWEST_FORMAT);
}

pub(super) fn raise_format_to(cluster: &mut Cluster, format: u32) {
    if cluster.registry.masters.is_empty() {
        run_command(cluster, add_master("m1:1", "new", format)).expect("the master should join");
    }
    assert_done(cluster, record_version(1, "new", format));
}
