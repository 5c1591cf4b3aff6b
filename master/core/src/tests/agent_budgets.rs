//! Per-principal limits on agents.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentToMaster, Register};
use mezzo_proto::v1;
use prost::Message;

use super::cluster::{Cluster, framework_info, resources, task};
use crate::size::of_agent;
use crate::{Input, LinkId};

/// Number of agents that fit the budget in these tests.
const AGENTS_IN_BUDGET: usize = 20;

/// An agent with 100 KB of attributes.
fn large_agent_info() -> v1::AgentInfo {
    let attribute = |number: u32| v1::Attribute {
        name: format!("a{number}"),
        r#type: v1::value::Type::Text as i32,
        text: Some(v1::value::Text { value: "x".repeat(1000) }),
        ..v1::Attribute::default()
    };
    v1::AgentInfo {
        hostname: "host".to_owned(),
        resources: resources("cpus:4;mem:1024"),
        attributes: (0..100).map(attribute).collect(),
        ..v1::AgentInfo::default()
    }
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    let agent_bytes = of_agent(&large_agent_info(), &[]);
    *cluster.master.agents.budget_bytes_max() = AGENTS_IN_BUDGET * agent_bytes + agent_bytes / 2;
    cluster
}

/// Returns the id that the agent got, or why it was refused.
pub(super) fn register(
    cluster: &mut Cluster,
    link: u64,
    principal: &str,
    id: Option<&str>,
) -> Result<String, String> {
    let id = id.map(|id| v1::AgentId { value: id.to_owned() });
    let agent_info = Some(v1::AgentInfo { id, ..large_agent_info() });
    let register = Register { agent_info, ..Register::default() };
    let message = Box::new(AgentToMaster { message: Some(ToMaster::Register(Box::new(register))) });
    let link = LinkId(link);
    let principal = Some(principal.into());
    cluster.input(Input::AgentMessage { link, peer: None, principal, message });

    match cluster.take_messages(link).remove(0) {
        ToAgent::Registered(registered) => Ok(registered.agent_id),
        ToAgent::Refused(refused) => Err(refused.message),
        other => panic!("{other:?}"),
    }
}

/// Registers an agent, disconnects it immediately and advances the clock by a second. Returns the
/// agent's id.
fn register_and_disconnect(cluster: &mut Cluster, link: u64, principal: &str) -> String {
    let id = register(cluster, link, principal, None).expect("admitted");
    cluster.input(Input::LinkClosed { link: LinkId(link) });
    cluster.advance(Duration::from_secs(1));
    id
}

#[test]
fn forgets_idle_agents_of_a_principal_that_registers_too_many() {
    let mut cluster = cluster();
    let other = register_and_disconnect(&mut cluster, 1, "ann");
    // The first agent of the principal bob runs a task, so the master must keep that agent.
    let busy = register(&mut cluster, 2, "bob", None).expect("admitted");
    let (stream, framework) = cluster.framework(framework_info(true));
    cluster.advance(Duration::from_secs(1));
    let offers = cluster.take_offers(stream);
    let offer = offers.iter().find(|offer| offer.agent_id.value == busy).expect("an offer");
    cluster.launch(stream, &framework, &[offer], vec![task("t", &busy, "cpus:1")]);
    cluster.input(Input::LinkClosed { link: LinkId(2) });
    cluster.advance(Duration::from_secs(1));

    let idle: Vec<_> = (0..5 * AGENTS_IN_BUDGET as u64)
        .map(|link| register_and_disconnect(&mut cluster, 100 + link, "bob"))
        .collect();

    let is_registered =
        |cluster: &Cluster, id: &String| cluster.registry.agents.contains_key(id.as_str());
    assert_eq!(
        cluster.registry.agents.len(),
        AGENTS_IN_BUDGET + 1,
        "bob's agents fill his budget, and ann's agent is kept"
    );
    assert!(is_registered(&cluster, &other) && is_registered(&cluster, &busy));

    let (forgotten, kept) = idle.split_at(idle.len() - (AGENTS_IN_BUDGET - 1));
    assert!(!forgotten.iter().any(|id| is_registered(&cluster, id)));
    assert!(kept.iter().all(|id| is_registered(&cluster, id)), "the most recent agents are kept");

    // An agent that was removed to stay within the memory budget can reregister under its old id,
    // even after a failover.
    let mut cluster = cluster.fail_over();
    assert_eq!(register(&mut cluster, 500, "bob", Some(&idle[0])), Ok(idle[0].clone()));
}

#[test]
fn refuses_idle_agents_beyond_the_budget_while_all_are_connected() {
    let mut cluster = cluster();
    let mut ids = Vec::new();
    for link in 0..AGENTS_IN_BUDGET as u64 {
        cluster.advance(Duration::from_secs(1));
        ids.push(register(&mut cluster, link, "bob", None).expect("admitted"));
    }

    cluster.advance(Duration::from_secs(10));
    let refused = register(&mut cluster, 100, "bob", None).expect_err("the budget is used up");
    assert!(refused.starts_with("the agents of principal 'bob' take"), "{refused}");
    register(&mut cluster, 101, "ann", None).expect("another principal");
    assert_eq!(register(&mut cluster, 102, "bob", Some(&ids[3])), Ok(ids[3].clone()), "known");
}

#[test]
fn limits_how_fast_a_principal_registers_new_agents() {
    let mut cluster = cluster();
    let mut admitted = 0;
    for link in 0..1000 {
        let result = register(&mut cluster, link, "bob", None);
        cluster.input(Input::LinkClosed { link: LinkId(link) });
        if result.is_err() {
            break;
        }
        admitted += 1;
    }
    assert_eq!(admitted, AGENTS_IN_BUDGET);

    let refused = register(&mut cluster, 2000, "bob", None).expect_err("too fast");
    assert!(refused.contains("too fast"), "{refused}");
    register(&mut cluster, 2001, "ann", None).expect("another principal");

    cluster.advance(Duration::from_secs(1));
    register(&mut cluster, 2002, "bob", None).expect("admitted later");
}

#[test]
fn keeps_only_the_identity_of_unreachable_agents() {
    let mut cluster = cluster();
    let id = register_and_disconnect(&mut cluster, 1, "bob");
    cluster.advance(Duration::from_secs(601));

    for _ in 0..2 {
        let record = &cluster.registry.agents[id.as_str()];
        assert!(record.encoded_len() < 100, "{record:?}");
        assert!(cluster.master.agents.get(&id).expect("known").info().encoded_len() < 100);
        assert_eq!(record.info.as_ref().expect("info").hostname, "host");
        cluster = cluster.fail_over();
    }

    // The agent sends its full AgentInfo again when it reregisters.
    assert_eq!(register(&mut cluster, 2, "bob", Some(&id)), Ok(id.clone()));
    let info = cluster.registry.agents[id.as_str()].info.as_ref().expect("info");
    assert_eq!(info.attributes, large_agent_info().attributes);
}

/// Regression test: a small resource takes 50 times its encoded size in memory, so an agent with
/// 1990 resources took 2.6 MB on each master.
#[test]
fn budget_counts_memory_overhead_of_small_resources() {
    let tiny = resources("x:1").remove(0);
    let info = v1::AgentInfo { resources: vec![tiny; 1990], ..v1::AgentInfo::default() };
    assert!(info.encoded_len() < 100_000);
    let bytes = of_agent(&info, &info.resources);
    assert!((2_000_000..3_000_000).contains(&bytes), "{bytes}");
}

/// All agents of a large cluster may belong to one principal, and may all be disconnected for a
/// while.
#[test]
fn budget_suffices_for_a_large_cluster() {
    let budget = *Cluster::new().master.agents.budget_bytes_max();
    let typical_info = v1::AgentInfo {
        attributes: large_agent_info().attributes[..4].to_vec(),
        ..large_agent_info()
    };
    assert!(50_000 * of_agent(&typical_info, &[]) < budget);
    assert!(
        budget / of_agent(&v1::AgentInfo::default(), &[]) <= 102_400,
        "one principal cannot evict the agents of other principals from the registry"
    );
}

/// A compromised agent could report tasks with long lists of nearly empty elements. Such tasks are
/// small when encoded, but take a hundred times more memory when decoded.
#[test]
fn limits_decoded_size_of_reported_tasks() {
    let reported_task = |mebibytes: usize| {
        let volume = v1::Volume { mode: v1::volume::Mode::Rw as i32, ..v1::Volume::default() };
        let volumes = vec![volume; (1 << 20) / size_of::<v1::Volume>()];
        let container = v1::ContainerInfo { volumes, ..v1::ContainerInfo::default() };
        let info = v1::TaskInfo { container: Some(container), ..v1::TaskInfo::default() };
        // Concatenated protobuf messages decode as one message with all their list elements. So
        // `mebibytes` copies decode to a task with that many MiB of volumes.
        let task_info = info.encode_to_vec().repeat(mebibytes).into();
        mezzo_proto::internal::v1::AgentTask { task_info, ..Default::default() }
    };

    let mut tasks = vec![reported_task(1), reported_task(300)];
    assert_eq!(crate::size::reported_tasks([&mut tasks]), Ok(()));
    assert_eq!(tasks.len(), 1);
    assert!(crate::size::reported_tasks([&mut vec![reported_task(100); 6]]).is_err());
}

#[test]
fn limits_the_resource_names_of_a_principal() {
    let mut cluster = Cluster::new();
    let mut join = |link: u64, principal: &str, names: std::ops::Range<u32>| {
        let text = Vec::from_iter(names.map(|number| format!("r{number}:1"))).join(";");
        let agent_info = Some(v1::AgentInfo { resources: resources(&text), ..large_agent_info() });
        let register = Box::new(Register { agent_info, ..Register::default() });
        let message = Box::new(AgentToMaster { message: Some(ToMaster::Register(register)) });
        let link = LinkId(link);
        let principal = Some(principal.into());
        cluster.input(Input::AgentMessage { link, peer: None, principal, message });
        matches!(cluster.take_messages(link).remove(0), ToAgent::Registered(_))
    };

    assert!(join(1, "bob", 0..500) && join(2, "bob", 500..1000));
    assert!(!join(3, "bob", 1000..1001));
    assert!(join(4, "bob", 400..600), "known names are admitted");
    assert!(join(5, "ann", 1000..1001), "each principal has its own limit");
}
