//! Registry formats in a cluster with masters of different releases.

use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{Command, CommandBatch, MasterRecord, PutFormat};

use super::cluster::Cluster;
use super::operator_commands::{assert_done, assert_refused, run_command};
use crate::{
    Answer, FIRST_FORMAT, Input, NEWEST_FORMAT as NEWEST, OLDEST_FORMAT, OperatorCommand, Refusal,
    TooNew, TooOld, check_known, check_supported,
};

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
    let address = address.to_owned();
    let release = release.to_owned();
    OperatorCommand::AddMaster(MasterRecord { address, release, format, ..Default::default() })
}

/// Sets up three masters whose log has no format yet. The format of the third master is unknown.
fn mixed_cluster() -> Cluster {
    let mut cluster = Cluster::new();
    for (node_id, release, format) in [(1, "new", NEWEST), (2, "new", NEWEST), (3, "", 0)] {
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
    assert_done(&mut cluster, record_version(1, "newer", NEWEST + 1));
    assert_eq!(cluster.registry.format(), FIRST_FORMAT);

    let before = cluster.log.len();
    assert_done(&mut cluster, record_version(3, "new", NEWEST));
    assert_eq!(cluster.registry.format(), NEWEST);
    assert_eq!(
        stored_versions(&cluster),
        [("newer", NEWEST + 1), ("new", NEWEST), ("new", NEWEST)]
    );
    assert!(
        matches!(cluster.log[before].command, Some(Kind::PutFormat(_))),
        "PutFormat is the first new command"
    );

    // The next leader already knows the format, and does not rewrite unchanged records.
    let mut cluster = cluster.fail_over();
    let before = cluster.log.len();
    assert_done(&mut cluster, record_version(3, "new", NEWEST));
    assert_eq!(cluster.log.len(), before);
    assert_done(&mut cluster, record_version(3, "old", NEWEST - 1));
    assert_eq!(cluster.registry.format(), NEWEST);
    assert_eq!(stored_versions(&cluster)[2], ("old", NEWEST - 1));
}

#[test]
fn masters_can_change_while_the_disk_is_full() {
    let mut cluster = mixed_cluster();
    cluster.input(Input::DiskSpace { shortage: Some(Refusal::unavailable("the disk is full")) });
    let joined = run_command(&mut cluster, add_master("m4:1", "new", NEWEST));
    assert_eq!(joined, Ok(Answer::Master { node_id: 4 }));
    assert_done(&mut cluster, record_version(3, "new", NEWEST));
    assert_done(&mut cluster, OperatorCommand::RemoveMaster(1));
}

#[test]
fn older_master_cannot_join_after_format_is_raised() {
    let mut cluster = mixed_cluster();
    assert_done(&mut cluster, OperatorCommand::RemoveMaster(3));
    assert_eq!(
        cluster.registry.format(),
        NEWEST,
        "the format rises once the only older master is removed"
    );

    let older = NEWEST - 1;
    let refusal = format!("supports only formats up to {older}");
    assert_refused(&mut cluster, add_master("m4:1", "old", older), &refusal);
    assert_eq!(
        run_command(&mut cluster, add_master("m4:1", "newer", NEWEST + 1)),
        Ok(Answer::Master { node_id: 4 })
    );
    assert_eq!(stored_versions(&cluster)[2], ("newer", NEWEST + 1));
}

#[test]
fn rejects_unknown_commands_and_newer_formats() {
    let batch = |commands: Vec<Option<Kind>>| CommandBatch {
        commands: commands.into_iter().map(|command| Command { command }).collect(),
    };
    let format = |format| Some(Kind::PutFormat(PutFormat { format }));
    // The log of an upgraded cluster contains formats that are no longer supported.
    assert_eq!(check_known(&batch(vec![format(4), format(NEWEST)]), NEWEST), Ok(()));
    assert_eq!(check_known(&batch(vec![format(NEWEST), None]), NEWEST), Err(TooNew::Command));
    let refusal = check_known(&batch(vec![format(NEWEST + 1)]), NEWEST);
    assert_eq!(refusal, Err(TooNew::Format { found: NEWEST + 1, known: NEWEST }));
}

#[test]
fn rejects_older_formats_but_not_a_missing_format() {
    for format in [0, FIRST_FORMAT, OLDEST_FORMAT, NEWEST] {
        assert_eq!(check_supported(format), Ok(()));
    }
    for found in FIRST_FORMAT + 1..OLDEST_FORMAT {
        assert_eq!(check_supported(found), Err(TooOld { found }));
    }
}
