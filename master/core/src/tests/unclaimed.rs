//! Frameworks that are known only from the reports of agents.

use std::time::Duration;

use mezzo_proto::internal::v1::Register;
use mezzo_proto::v1;
use mezzo_types::Principal;

use super::agent_reports::{agent_task, report};
use super::cluster::{Cluster, config, framework_info, task};
use crate::frameworks::DISCONNECTED_MAX;
use crate::{ClaimedPrincipal, FrameworkOwner, Input, RequestId, ViewChange};

fn info(id: &str) -> v1::FrameworkInfo {
    let id = Some(v1::FrameworkId { value: id.to_owned() });
    v1::FrameworkInfo { id, failover_timeout: Some(1e9), ..framework_info(true) }
}

/// Registers the agent `c-S<number>` with one task for each framework in `ids`.
fn report_frameworks(cluster: &mut Cluster, number: u64, ids: &[impl AsRef<str>]) {
    let task = task(&format!("t{number}"), "", "cpus:0.01");
    let frameworks = ids.iter().map(|id| info(id.as_ref())).collect();
    let tasks = ids.iter().map(|id| agent_task(id.as_ref(), &task)).collect();
    report(cluster, number, Register { frameworks, tasks, ..Register::default() });
}

fn mark_gone(cluster: &mut Cluster, number: u64) {
    let agent = format!("c-S{number}").into();
    cluster.input(Input::MarkAgentGone { request: RequestId(number), agent });
}

fn stored_frameworks(cluster: &Cluster) -> Vec<&str> {
    cluster.registry.frameworks.keys().map(|id| id.as_str()).collect()
}

#[test]
fn forgets_unclaimed_frameworks_with_their_last_agent() {
    for fails_over in [false, true] {
        let mut cluster = Cluster::new();
        report_frameworks(&mut cluster, 0, &["dropped"]);
        report_frameworks(&mut cluster, 0, &["invented", "shared"]);
        report_frameworks(&mut cluster, 1, &["shared"]);
        if fails_over {
            cluster = cluster.fail_over();
        }

        mark_gone(&mut cluster, 0);
        assert_eq!(stored_frameworks(&cluster), ["shared"]);

        mark_gone(&mut cluster, 1);
        assert!(stored_frameworks(&cluster).is_empty());
        assert_eq!(cluster.master.frameworks.count(), (0, 0));

        let (_, id) = cluster.framework(info("shared"));
        assert_eq!(id.value, "shared", "the id should not be banned");
        cluster.fail_over();
    }
}

#[test]
fn prunes_unclaimed_frameworks_that_their_agent_no_longer_reports() {
    let mut cluster = Cluster::new();
    report_frameworks(&mut cluster, 0, &["dropped", "kept"]);
    report_frameworks(&mut cluster, 0, &["kept"]);
    cluster.advance(config().registry_gc_interval);
    assert_eq!(stored_frameworks(&cluster), ["kept"]);
}

#[test]
fn keeps_a_reported_framework_once_it_has_subscribed() {
    for principal in [None, Some("ann")] {
        let mut cluster = Cluster::new();
        report_frameworks(&mut cluster, 0, &["restored"]);
        let mut cluster = cluster.fail_over();
        cluster.subscribe_as(principal, info("restored"));
        assert_eq!(cluster.master.frameworks.count(), (1, 0));
        assert_eq!(cluster.registry.placements.len(), 1);
        let mut cluster = cluster.fail_over();
        mark_gone(&mut cluster, 0);
        assert_eq!(stored_frameworks(&cluster), ["restored"]);
    }
}

#[test]
fn unclaimed_frameworks_do_not_evict_disconnected_frameworks() {
    let mut cluster = Cluster::new();
    let invented = Vec::from_iter((0..DISCONNECTED_MAX).map(|number| format!("f{number}")));
    report_frameworks(&mut cluster, 0, &invented);
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.input(Input::StreamClosed { stream });
    assert!(cluster.master.frameworks.contains(&id.value));
}

/// Returns the owner of the framework `f` in the view, and its `FrameworkInfo.principal` there.
fn published_owner(cluster: &Cluster) -> (FrameworkOwner, Option<String>) {
    match cluster.master.frameworks.get("f").expect("a framework").to_view() {
        ViewChange::Framework { owner, info, .. } => (owner, info.principal),
        other => panic!("{other:?}"),
    }
}

#[test]
fn reported_principal_is_published_only_after_a_subscription() {
    let claiming = v1::FrameworkInfo { principal: Some("marathon".to_owned()), ..info("f") };
    for (caller, owner) in [
        (Some("marathon"), FrameworkOwner::Authenticated(Principal::new("marathon"))),
        (None, FrameworkOwner::Unauthenticated(Some(ClaimedPrincipal::new("marathon")))),
    ] {
        let mut cluster = Cluster::new();
        let tasks = vec![agent_task("f", &task("db-bank", "", "cpus:0.01"))];
        let frameworks = vec![claiming.clone()];
        report(&mut cluster, 0, Register { frameworks, tasks, ..Register::default() });
        assert_eq!(published_owner(&cluster), (FrameworkOwner::Unknown, None));
        let mut cluster = cluster.fail_over();
        assert_eq!(published_owner(&cluster), (FrameworkOwner::Unknown, None));

        cluster.subscribe_as(caller, claiming.clone());
        let expected = (owner, claiming.principal.clone());
        assert_eq!(published_owner(&cluster), expected);
        assert_eq!(published_owner(&cluster.fail_over()), expected);
    }
}

/// Returns whether the subscription succeeds, or `None` if the caller must try again.
fn subscribes(cluster: &mut Cluster, principal: &str, info: v1::FrameworkInfo) -> Option<bool> {
    let stream = cluster.subscribe_as(Some(principal), info);
    let first = cluster.events.get(&stream).and_then(|events| events.first());
    assert!(first.is_some() || cluster.closed_streams.contains(&stream));
    first.map(|event| event.subscribed.is_some())
}

#[test]
fn framework_that_a_restore_has_lost_goes_only_to_its_reported_principal() {
    let mut cluster = Cluster::restored(Duration::ZERO);
    assert_eq!(subscribes(&mut cluster, "eve", info("c-0007")), None);
    let mut cluster = cluster.fail_over();
    assert_eq!(subscribes(&mut cluster, "eve", info("c-0007")), None);
    assert_eq!(subscribes(&mut cluster, "eve", framework_info(true)), Some(true));

    let frameworks =
        vec![v1::FrameworkInfo { principal: Some("ann".to_owned()), ..info("c-0007") }];
    let tasks = vec![agent_task("c-0007", &task("db", "", "cpus:0.01"))];
    report(&mut cluster, 0, Register { frameworks, tasks, ..Register::default() });

    assert_eq!(subscribes(&mut cluster, "eve", info("c-0007")), Some(false));
    assert_eq!(subscribes(&mut cluster, "ann", info("c-0007")), Some(true));
}

#[test]
fn framework_without_tasks_returns_once_the_agents_have_had_their_time() {
    let mut cluster = Cluster::restored(Duration::ZERO);
    cluster.advance(config().agent_reregister_timeout);
    assert_eq!(subscribes(&mut cluster, "ann", info("c-0007")), Some(true));

    let mut cluster = Cluster::restored(Duration::from_secs(2 * 86_400));
    assert_eq!(subscribes(&mut cluster, "ann", info("c-0007")), Some(true));
}
