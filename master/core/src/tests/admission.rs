//! Admission control: a full disk, agents of other clusters, and fault domains.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{LaunchPosition, Refused, Register};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::task_status::Reason;

use super::agents::{RESOURCES, with_task};
use super::cluster::{Cluster, framework_info, resources, task};
use crate::{Input, LinkId, Refusal};

const SHORTAGE: &str = "the file system of /data is full";

/// A duration longer than the default decline filter.
const PAST_DECLINE_FILTER: Duration = Duration::from_secs(6);

fn set_disk_shortage(cluster: &mut Cluster, shortage: Option<&str>) {
    cluster.input(Input::DiskSpace { shortage: shortage.map(Refusal::unavailable) });
}

/// Takes the messages sent to the agent and returns the number of launches among them.
fn launches(cluster: &mut Cluster, link: LinkId) -> usize {
    let messages = cluster.take_messages(link);
    messages.iter().filter(|message| matches!(message, ToAgent::RunTask(_))).count()
}

/// Regression test: subscriptions with an id used up the store's reserve on a full disk.
#[test]
fn full_disk_limits_what_subscriptions_write() {
    let mut cluster = Cluster::new();
    let (_, id) = cluster.framework(framework_info(true));
    let info_with_name = |number: usize| v1::FrameworkInfo {
        id: Some(id.clone()),
        name: number.to_string().repeat(60_000),
        ..framework_info(true)
    };
    let is_admitted = |cluster: &mut Cluster, info| {
        let stream = cluster.subscribe(info);
        cluster.take_events(stream).iter().any(|event| event.subscribed.is_some())
    };

    set_disk_shortage(&mut cluster, Some(SHORTAGE));
    let mut admitted = 0;
    for number in 0..10 {
        if is_admitted(&mut cluster, info_with_name(number)) {
            admitted += 1;
        }
    }
    assert_eq!(admitted, 4);

    let invented = Some(v1::FrameworkId { value: "invented".to_owned() });
    assert!(!is_admitted(&mut cluster, v1::FrameworkInfo { id: invented, ..info_with_name(0) }));
    assert!(is_admitted(&mut cluster, info_with_name(3)), "an unchanged framework writes nothing");

    set_disk_shortage(&mut cluster, None);
    assert!(is_admitted(&mut cluster, info_with_name(9)));
}

#[test]
fn full_disk_rejects_launches_but_handles_running_tasks() {
    for (partition_aware, state) in [(true, TaskState::TaskDropped), (false, TaskState::TaskLost)] {
        let (mut cluster, stream, id, link, agent) = with_task(partition_aware);
        cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
        cluster.take_events(stream);
        cluster.take_messages(link);
        cluster.advance(PAST_DECLINE_FILTER);
        let offer = cluster.take_offers(stream).remove(0);

        set_disk_shortage(&mut cluster, Some(SHORTAGE));
        let log_len = cluster.log.len();
        cluster.launch(stream, &id, &[&offer], vec![task("u", &agent, "cpus:1")]);
        let statuses = cluster.take_statuses(stream);
        let [status] = statuses.as_slice() else { panic!("expected one status: {statuses:?}") };
        assert_eq!((status.state(), status.reason()), (state, Reason::ContainerLaunchFailed));
        assert_eq!((status.message(), &status.uuid), (SHORTAGE, &None));
        assert_eq!(cluster.log.len(), log_len, "nothing is persisted");
        assert_eq!(launches(&mut cluster, link), 0);

        cluster.update(link, &id, "t", TaskState::TaskFinished, 2);
        assert_eq!(cluster.take_statuses(stream)[0].state(), TaskState::TaskFinished);
        cluster.acknowledge(stream, &id, &agent, "t", 2);
        assert!(cluster.registry.placements.is_empty(), "the task's end is persisted");
        cluster.take_messages(link);

        set_disk_shortage(&mut cluster, None);
        cluster.advance(PAST_DECLINE_FILTER);
        let offers = cluster.take_offers(stream);
        let offers = Vec::from_iter(offers.iter());
        cluster.launch(stream, &id, &offers, vec![task("v", &agent, "cpus:4")]);
        assert_eq!(
            launches(&mut cluster, link),
            1,
            "the refused launch should consume no resources"
        );
    }
}

/// Registers an agent on a new connection and returns the master's rejection.
fn register_refused(cluster: &mut Cluster, id: Option<&str>, highest_term: u64) -> Refused {
    let link = LinkId(77);
    let agent_info = v1::AgentInfo {
        hostname: "host".to_owned(),
        resources: resources(RESOURCES),
        id: id.map(|value| v1::AgentId { value: value.to_owned() }),
        ..v1::AgentInfo::default()
    };
    let register = Register { agent_info: Some(agent_info), highest_term, ..Register::default() };

    let log_len = cluster.log.len();
    cluster.send_from_agent(link, ToMaster::Register(Box::new(register)));
    let messages = cluster.take_messages(link);
    let [ToAgent::Refused(refused)] = messages.as_slice() else { panic!("{messages:?}") };
    assert_eq!(cluster.closed_links, [link]);
    assert_eq!(cluster.log.len(), log_len, "nothing is persisted");
    refused.clone()
}

#[test]
fn full_disk_rejects_new_agents_but_admits_known_agents() {
    let mut cluster = Cluster::new();
    let (link, known_id) = cluster.agent(RESOURCES);
    cluster.input(Input::LinkClosed { link });

    set_disk_shortage(&mut cluster, Some(SHORTAGE));
    let expected = Refused { message: SHORTAGE.to_owned(), shutdown: false };
    assert_eq!(register_refused(&mut cluster, None, 0), expected);

    let last = LaunchPosition::default();
    let (_, returned_id) = cluster.register(Some(&known_id), RESOURCES, last, vec![], "boot-1");
    assert_eq!(returned_id, known_id);

    set_disk_shortage(&mut cluster, None);
    let (_, new_id) = cluster.agent(RESOURCES);
    assert_ne!(new_id, known_id);
}

#[test]
fn full_disk_rejects_framework_updates() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let update = |cluster: &mut Cluster| {
        let framework_info =
            v1::FrameworkInfo { id: Some(id.clone()), name: "new".into(), ..framework_info(true) };
        let update = call::UpdateFramework { framework_info, ..Default::default() };
        let kind = call::Type::UpdateFramework;
        cluster.call(stream, &id, kind, |call| call.update_framework = Some(Box::new(update)))
    };

    set_disk_shortage(&mut cluster, Some(SHORTAGE));
    let log_len = cluster.log.len();
    assert_eq!(update(&mut cluster), Err(Refusal::unavailable(SHORTAGE)));
    assert_eq!(cluster.log.len(), log_len, "nothing is persisted");

    set_disk_shortage(&mut cluster, None);
    update(&mut cluster).expect("accepted");
}

/// An agent of another cluster is rejected whichever raft term it reports. It is not told to shut
/// down, because that would kill the other cluster's tasks.
#[test]
fn rejects_agent_of_another_cluster() {
    for (id, cluster_id, term) in
        [("d-S0", "d", 0), ("d-e-S0", "d-e", 99), ("stranger", "stranger", 1)]
    {
        let refused = register_refused(&mut Cluster::new(), Some(id), term);
        let expected = format!(
            "agent '{id}' belongs to the cluster '{cluster_id}', but this master leads the cluster 'c': set --master to a \
             master of the agent's cluster, or use another --work-dir to let it join this cluster as a new agent, \
             which kills its tasks and leaves its volumes unused"
        );
        assert_eq!(refused, Refused { message: expected, shutdown: false });
    }
}

#[test]
fn rejects_agent_with_unexpected_or_missing_fault_domain() {
    let domain = |text: &str| Some(mezzo_types::parse_domain(text).expect("a domain"));
    let register = |cluster: &mut Cluster, domain: Option<v1::DomainInfo>| {
        let agent_info = v1::AgentInfo {
            hostname: "host".to_owned(),
            resources: resources(RESOURCES),
            domain,
            ..v1::AgentInfo::default()
        };
        let register = Register { agent_info: Some(agent_info), ..Register::default() };
        cluster.send_from_agent(LinkId(77), ToMaster::Register(Box::new(register)));
        match cluster.take_messages(LinkId(77)).remove(0) {
            ToAgent::Refused(refused) => refused.message,
            other => format!("{other:?}"),
        }
    };

    let message = register(&mut Cluster::new(), domain("eu/a"));
    assert!(message.starts_with("the agent is in the domain 'eu/a', but the masters"), "{message}");

    let mut strict = Cluster::with(|config| {
        config.require_agent_domain = true;
        config.master_info.domain = domain("eu/b");
    });
    let message = register(&mut strict, None);
    assert_eq!(
        message,
        "the masters require agents to have a fault domain: start the agent with --domain"
    );

    let admitted = register(&mut strict, domain("us/a"));
    assert!(admitted.starts_with("Registered"), "{admitted}");
}
