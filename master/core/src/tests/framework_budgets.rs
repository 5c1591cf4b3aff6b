//! Per-principal memory limits on frameworks and tasks.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentTask, Register};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::call;
use prost::Message;

use super::cluster::{Cluster, framework_info, resources, task};
use crate::frameworks::FrameworkBytes;
use crate::validation::ConstraintsOfRoles;
use crate::{LinkId, RefusalKind};

fn labels(bytes: usize) -> Option<v1::Labels> {
    let label = v1::Label { key: "k".to_owned(), value: Some("v".repeat(bytes)) };
    Some(v1::Labels { labels: vec![label] })
}

/// Returns the id of the framework, or why it was refused.
fn subscribe(
    cluster: &mut Cluster,
    principal: &str,
    info: v1::FrameworkInfo,
) -> Result<v1::FrameworkId, String> {
    let stream = cluster.subscribe_as(Some(principal), info);
    let first = cluster.take_subscription_result(stream);
    match first.subscribed {
        Some(subscribed) => Ok(subscribed.framework_id),
        None => Err(first.error.expect("SUBSCRIBED or ERROR").message),
    }
}

#[test]
fn refuses_frameworks_beyond_the_budget_of_their_principal() {
    let mut cluster = Cluster::new();
    *cluster.master.frameworks.budget_bytes_max() = 1 << 20;
    let info = v1::FrameworkInfo { labels: labels(60_000), ..framework_info(true) };

    let mut ids = Vec::new();
    let refused = loop {
        match subscribe(&mut cluster, "bob", info.clone()) {
            Ok(id) => ids.push(id),
            Err(message) => break message,
        }
    };
    assert!((10..16).contains(&ids.len()), "{} frameworks of 78 KB each were admitted", ids.len());
    assert!(refused.starts_with("the frameworks of principal 'bob'"), "{refused}");
    subscribe(&mut cluster, "ann", info.clone()).expect("another principal");

    // Known frameworks can resubscribe, even to a new leader, but their FrameworkInfo cannot grow.
    let mut cluster = cluster.fail_over();
    *cluster.master.frameworks.budget_bytes_max() = 1 << 20;
    let known_info = v1::FrameworkInfo { id: Some(ids[0].clone()), ..info.clone() };
    assert_eq!(subscribe(&mut cluster, "bob", known_info.clone()), Ok(ids[0].clone()));

    let stream = cluster.subscribe_as(Some("bob"), known_info.clone());
    *cluster.master.frameworks.budget_bytes_max() = 1000;
    let framework_info = v1::FrameworkInfo { labels: labels(61_000), ..known_info };
    let update = call::UpdateFramework { framework_info, ..Default::default() };
    let refused = cluster.call(stream, &ids[0], call::Type::UpdateFramework, |call| {
        call.update_framework = Some(Box::new(update));
    });
    assert_eq!(refused.unwrap_err().kind, RefusalKind::TooLarge);
}

#[test]
fn refuses_tasks_beyond_the_budget_of_their_principal() {
    let mut cluster = Cluster::new();
    *cluster.master.frameworks.budget_bytes_max() = 1 << 20;
    let (link, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = cluster.framework(framework_info(true));

    let launch = |cluster: &mut Cluster, names: &[&str]| {
        cluster.advance(Duration::from_secs(6));
        let events = cluster.take_events(stream);
        let offers = events.iter().filter_map(|event| event.offers.as_ref());
        let offers: Vec<_> = offers.flat_map(|offers| &offers.offers).collect();
        let large = |name: &&str| v1::TaskInfo {
            labels: labels(200_000),
            ..task(name, &agent, "cpus:0.01")
        };
        cluster.launch(stream, &id, &offers, names.iter().map(large).collect());
        cluster.take_statuses(stream)
    };

    let statuses = launch(&mut cluster, &["a", "b", "c", "d", "e", "f", "g"]);
    let refused: Vec<_> = statuses.iter().map(|status| status.task_id.value.as_str()).collect();
    assert_eq!(refused, ["f", "g"], "the first five tasks use up the budget");
    assert_eq!(statuses[0].state(), TaskState::TaskError);
    let message = statuses[0].message();
    assert!(message.starts_with("the frameworks of callers without a principal"), "{message}");

    // A task that has ended frees its part of the memory budget for another task.
    cluster.update(link, &id, "a", TaskState::TaskFinished, 1);
    cluster.acknowledge(stream, &id, &agent, "a", 1);
    let statuses = launch(&mut cluster, &["f", "g"]);
    assert_eq!(statuses.len(), 1, "{statuses:?}");
}

#[test]
fn role_leaves_a_share_of_the_budget_for_the_other_roles_of_its_framework() {
    let mut cluster = Cluster::new();
    *cluster.master.frameworks.budget_bytes_max() = 1 << 20;
    let (_, agent) = cluster.agent("cpus:4;mem:1024");

    let mut info = framework_info(true);
    let multi_role = v1::framework_info::capability::Type::MultiRole;
    info.capabilities.push(v1::framework_info::Capability { r#type: Some(multi_role as i32) });
    info.roles = ["shop", "shop/more", "bank"].map(String::from).into();
    let subscribe = call::Subscribe {
        suppressed_roles: info.roles.clone(),
        framework_info: info,
        ..Default::default()
    };
    let stream = cluster.subscribe_with(None, subscribe);
    let id = cluster.take_events(stream).remove(0).subscribed.expect("SUBSCRIBED").framework_id;

    let mut refusals = |role: &str, names: &[&str]| {
        let revive = call::Revive { roles: vec![role.to_owned()] };
        cluster.call(stream, &id, call::Type::Revive, |call| call.revive = Some(revive)).unwrap();
        cluster.advance(Duration::from_secs(2));
        let offers = cluster.take_offers(stream);
        cluster.call(stream, &id, call::Type::Suppress, |_| {}).unwrap();

        let large = |name: &&str| v1::TaskInfo {
            labels: labels(150_000),
            ..task(name, &agent, "cpus:0.01")
        };
        cluster.launch(stream, &id, &Vec::from_iter(&offers), names.iter().map(large).collect());
        let statuses = cluster.take_statuses(stream);
        Vec::from_iter(statuses.iter().map(|status| status.message().to_owned()))
    };

    assert!(!refusals("shop", &["a", "b", "c", "d", "e", "f", "g"]).is_empty());
    let refused = refusals("shop/more", &["h"]);
    assert!(refused[0].contains("in role 'shop'"), "{refused:?}");
    assert_eq!(refusals("bank", &["i"]), [""; 0]);
}

/// After the registry was lost, a reregistering agent can report frameworks that the master does
/// not know. The master rejects the agent if these frameworks exceed the memory budget.
#[test]
fn refuses_agents_whose_unknown_frameworks_exceed_budget() {
    let mut cluster = Cluster::new();
    *cluster.master.frameworks.budget_bytes_max() = 1 << 20;
    let mut register = |number: u64, frameworks: u64| {
        let id = |framework| v1::FrameworkId { value: format!("ghost-{number}-{framework}") };
        let info = |framework| v1::FrameworkInfo {
            id: Some(id(framework)),
            labels: labels(60_000),
            ..framework_info(true)
        };
        let task = |framework| AgentTask {
            framework_id: id(framework).value,
            task_info: task("t", "", "cpus:1").encode_to_vec().into(),
            latest: None,
            acknowledged: Vec::new(),
        };
        let agent_info = v1::AgentInfo {
            hostname: "host".to_owned(),
            resources: resources("cpus:4"),
            id: Some(v1::AgentId { value: format!("c-S{number}") }),
            ..v1::AgentInfo::default()
        };
        let register = Register {
            agent_info: Some(agent_info),
            frameworks: (0..frameworks).map(info).collect(),
            tasks: (0..frameworks).map(task).collect(),
            ..Register::default()
        };

        cluster.send_from_agent(LinkId(number), ToMaster::Register(Box::new(register)));
        let answer = cluster.take_messages(LinkId(number)).remove(0);
        matches!(answer, ToAgent::Registered(_))
    };

    let admitted = (0..100).take_while(|number| register(*number, 1)).count();
    assert!((10..16).contains(&admitted), "{admitted} agents with 77 KB each were admitted");
    assert!(register(200, 0), "an agent without such frameworks");
}

/// The default memory budget of a principal must hold 10,000 frameworks and 500,000 tasks. Such
/// numbers are realistic, because Jenkins and Spark create many frameworks.
#[test]
fn budget_suffices_for_a_large_cluster() {
    let budget = *Cluster::new().master.frameworks.budget_bytes_max();
    let info = v1::FrameworkInfo { labels: labels(1000), ..framework_info(true) };
    let framework_bytes = FrameworkBytes::new(&info, &ConstraintsOfRoles::default()).total();
    assert!(10_000 * framework_bytes + 500_000 * 1024 <= budget, "a large cluster fits the budget");
}

/// An empty label takes only 4 bytes when encoded. A framework with 15,000 empty labels used 1.6 MB
/// of memory on each master.
#[test]
fn budget_counts_memory_overhead_of_empty_labels() {
    let labels = Some(v1::Labels { labels: vec![v1::Label::default(); 15_000] });
    let info = v1::FrameworkInfo { labels, ..framework_info(true) };
    let framework_bytes = FrameworkBytes::new(&info, &ConstraintsOfRoles::default()).total();
    assert!((700_000..1_700_000).contains(&framework_bytes), "{framework_bytes}");
}

#[test]
fn small_tasks_use_up_the_budget_of_their_principal() {
    let mut cluster = Cluster::new();
    *cluster.master.frameworks.budget_bytes_max() = 64 << 10;
    let (stream, id) = cluster.framework(framework_info(true));
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let offer = cluster.take_offers(stream).remove(0);
    let tasks = (0..200).map(|number| task(&format!("t{number}"), &agent, "cpus:0.01"));
    cluster.launch(stream, &id, &[&offer], tasks.collect());
    let refused = cluster.take_statuses(stream).len();
    assert!((100..200).contains(&refused), "{refused} tasks were refused");
}

#[test]
fn refuses_roles_beyond_the_allocation_work_of_their_principal() {
    use v1::framework_info::{Capability, capability};
    let mut cluster = Cluster::new();
    // 1000 roles with 10 levels each take a fifth of the budget.
    let info = v1::FrameworkInfo {
        roles: (0..1000).map(|number| format!("a/b/c/d/e/f/g/h/i/{number}")).collect(),
        capabilities: vec![Capability { r#type: Some(capability::Type::MultiRole as i32) }],
        ..framework_info(true)
    };

    let ids = [(); 5].map(|()| subscribe(&mut cluster, "bob", info.clone()).expect("admitted"));
    let refused = subscribe(&mut cluster, "bob", framework_info(true)).expect_err("too many roles");
    assert!(refused.contains("would need 50001 checks per agent"), "{refused}");
    subscribe(&mut cluster, "ann", info.clone()).expect("another principal");

    let known_info = v1::FrameworkInfo { id: Some(ids[0].clone()), ..info };
    subscribe(&mut cluster, "bob", known_info.clone()).expect("an unchanged framework");
    let smaller = v1::FrameworkInfo { roles: vec!["a".to_owned()], ..known_info };
    subscribe(&mut cluster, "bob", smaller).expect("fewer roles");
    subscribe(&mut cluster, "bob", framework_info(true)).expect("the budget has room again");
}
