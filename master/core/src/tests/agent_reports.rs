//! Registrations and status updates of a compromised agent.

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentExecutor, AgentTask, Register};
use mezzo_proto::v1;
use prost::Message;

use super::cluster::{Cluster, framework_info, resources, task};
use crate::LinkId;

/// Registers the agent `c-S<number>` with the lists in `register`, and returns the master's
/// messages.
pub(super) fn report(cluster: &mut Cluster, number: u64, mut register: Register) -> Vec<ToAgent> {
    let info = register.agent_info.get_or_insert_default();
    info.id = Some(v1::AgentId { value: format!("c-S{number}") });
    info.resources = resources("cpus:100;mem:1024;ports:[1-60000]");
    let link = LinkId(1_000_000 * (number + 1) + cluster.log.len() as u64);
    cluster.send_from_agent(link, ToMaster::Register(Box::new(register)));
    cluster.take_messages(link)
}

pub(super) fn agent_task(framework: &str, info: &v1::TaskInfo) -> AgentTask {
    let task_info = info.encode_to_vec().into();
    AgentTask {
        framework_id: framework.to_owned(),
        task_info,
        latest: None,
        acknowledged: Vec::new(),
    }
}

fn executor(framework: &str, id: &str, resources: Vec<v1::Resource>) -> AgentExecutor {
    let executor_id = v1::ExecutorId { value: id.to_owned() };
    let info = v1::ExecutorInfo { executor_id, resources, ..v1::ExecutorInfo::default() };
    AgentExecutor { framework_id: framework.to_owned(), executor_info: Some(info) }
}

#[test]
fn ignores_invalid_roles_of_reported_tasks_and_executors() {
    let mut cluster = Cluster::new();
    let (_, id) = cluster.framework(framework_info(true));
    let mut info = task("t", "c-S0", "cpus:1");
    let role = Some(vec!["a"; 100].join("/"));
    info.resources[0].allocation_info = Some(v1::resource::AllocationInfo { role });
    let tasks = vec![agent_task(&id.value, &info)];
    let executors = vec![executor(&id.value, "e", info.resources)];

    report(&mut cluster, 0, Register { tasks, executors, ..Register::default() });
    let roles = cluster.registry.placements.values().map(|placement| placement.role.as_str());
    assert_eq!(Vec::from_iter(roles), ["*"]);
    let executors = cluster.master.agents.get("c-S0").expect("admitted").executors();
    assert_eq!(Vec::from_iter(executors.values().map(|executor| executor.role.as_str())), ["*"]);
}

#[test]
#[expect(deprecated, reason = "frameworks without MULTI_ROLE use the old field")]
fn ignores_reported_frameworks_with_invalid_ids_or_roles() {
    let mut cluster = Cluster::new();
    let mut register = Register::default();
    for (id, role) in [("valid", "web"), ("dot", "web/."), ("a/b", "web")] {
        register.frameworks.push(v1::FrameworkInfo {
            id: Some(v1::FrameworkId { value: id.to_owned() }),
            role: Some(role.to_owned()),
            ..framework_info(true)
        });
        register.tasks.push(agent_task(id, &task("t", "c-S0", "cpus:1")));
    }

    report(&mut cluster, 0, register);
    assert_eq!(Vec::from_iter(cluster.registry.frameworks.keys().map(|id| id.as_str())), ["valid"]);
}

#[test]
fn ignores_reported_resources_that_the_agent_does_not_have() {
    let mut cluster = Cluster::new();
    let (_, id) = cluster.framework(framework_info(true));
    let mut long = task("long", "c-S0", "cpus:0.001");
    long.resources = vec![long.resources[0].clone(); 2000];
    let invented = task("invented", "c-S0", "cpus:1;x:1;y:[1-2]");
    let tasks = vec![agent_task(&id.value, &invented), agent_task(&id.value, &long)];
    report(&mut cluster, 0, Register { tasks, ..Register::default() });
    let resource_counts =
        cluster.registry.placements.values().map(|placement| placement.resources.len());
    assert_eq!(Vec::from_iter(resource_counts), [1, 0]);
}

#[test]
fn limits_memory_of_reported_tasks_and_executors() {
    let mut cluster = Cluster::new();
    *cluster.master.frameworks.budget_bytes_max() = 1 << 20;
    let (_, id) = cluster.framework(framework_info(true));

    let tasks = |name_bytes: usize| {
        let named_task = |number: u32| v1::TaskInfo {
            name: "n".repeat(name_bytes),
            ..task(&format!("t{number}-{}", name_bytes / 200_000), "", "cpus:1")
        };
        Vec::from_iter((0..50).map(|number| agent_task(&id.value, &named_task(number))))
    };
    let stored_bytes = |cluster: &Cluster| -> usize {
        let framework = cluster.master.frameworks.get(&id.value).expect("known");
        framework.tasks().iter().map(|task| task.bytes()).sum()
    };

    // The first agent reports 50 small tasks, and then reports them again with 100 KB names. A
    // second agent then reports new tasks with 200 KB names. The stored size must stay bounded each
    // time.
    for name_bytes in [1, 100_000, 200_000] {
        let agent = u64::from(name_bytes == 200_000);
        report(&mut cluster, agent, Register { tasks: tasks(name_bytes), ..Register::default() });
        assert!(
            (1..3 << 20).contains(&stored_bytes(&cluster)),
            "{name_bytes}: {}",
            stored_bytes(&cluster)
        );
    }

    let mut large = executor(&id.value, "e", Vec::new());
    large.executor_info.get_or_insert_default().name = Some("n".repeat(3 << 20));
    report(&mut cluster, 2, Register { executors: vec![large], ..Register::default() });
    assert!(cluster.master.agents.get("c-S2").expect("admitted").executors().is_empty());
}

#[test]
fn limits_growth_of_an_agent_with_invented_executors() {
    let mut cluster = Cluster::new();
    *cluster.master.agents.budget_bytes_max() = 100_000;
    let (_, id) = cluster.framework(framework_info(true));
    let executors = vec![executor(&id.value, "e", Vec::new())];
    let small = Register { executors, ..Register::default() };
    assert!(matches!(report(&mut cluster, 0, small.clone())[0], ToAgent::Registered(_)));
    let mut total_resources = vec![resources("cpus:0.1").remove(0); 1000];
    total_resources.extend(resources("mem:1024"));
    let answer = report(&mut cluster, 0, Register { total_resources, ..small }).remove(0);
    let ToAgent::Refused(refused) = answer else { panic!("{answer:?}") };
    assert!(refused.message.contains("of the master's memory"), "{}", refused.message);
}

#[test]
fn updates_a_repeatedly_reported_framework_once() {
    let mut cluster = Cluster::new();
    let (_, id) = cluster.framework(framework_info(true));
    let frameworks = vec![v1::FrameworkInfo { id: Some(id), ..v1::FrameworkInfo::default() }; 100];
    let messages = report(&mut cluster, 0, Register { frameworks, ..Register::default() });
    let updates = messages.iter().filter(|message| matches!(message, ToAgent::UpdateFramework(_)));
    assert_eq!(updates.count(), 1);
}

#[test]
fn rejects_an_agent_that_reports_too_many_executors() {
    let mut cluster = Cluster::new();
    let executors = vec![executor("f", "e", Vec::new()); 50_001];
    let answer = report(&mut cluster, 0, Register { executors, ..Register::default() }).remove(0);
    let ToAgent::Refused(refused) = answer else { panic!("{answer:?}") };
    assert!(refused.message.contains("50001 tasks and executors"), "{}", refused.message);
}

/// Returns `cpus:0.01`, allocated to `role`.
fn allocated_to(role: String) -> Vec<v1::Resource> {
    let mut cpus = resources("cpus:0.01");
    cpus[0].allocation_info = Some(v1::resource::AllocationInfo { role: Some(role) });
    cpus
}

#[test]
fn charges_tasks_and_executors_for_deep_roles() {
    let mut cluster = Cluster::new();
    *cluster.master.frameworks.budget_bytes_max() = 100_000;
    let (_, id) = cluster.framework(framework_info(true));
    let deep_role_resources = |number: u32| allocated_to(format!("r{number}{}", "/a".repeat(15)));
    let tasks = Vec::from_iter((0..50).map(|number| {
        let info = task(&format!("t{number}"), "c-S0", "cpus:1");
        agent_task(&id.value, &v1::TaskInfo { resources: deep_role_resources(number), ..info })
    }));
    report(&mut cluster, 0, Register { tasks, ..Register::default() });
    assert!((1..20).contains(&cluster.registry.placements.len()));

    // The agent registers again without the tasks. That frees the memory budget, which its
    // executors then fill.
    let executors = (0..50)
        .map(|number| executor(&id.value, &format!("e{number}"), deep_role_resources(number)));
    report(&mut cluster, 0, Register { executors: executors.collect(), ..Register::default() });
    let executors = cluster.master.agents.get("c-S0").expect("admitted").executors();
    assert!((1..20).contains(&executors.len()));
}

#[test]
fn limits_roles_of_reported_executors_of_a_removed_framework() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.call(stream, &id, v1::scheduler::call::Type::Teardown, |_| {}).expect("accepted");
    let executors = (0..300).map(|n| executor(&id.value, "e", allocated_to(format!("r{n}/a"))));
    let executors = executors.collect();
    let register = Register { executors, reports_ended_frameworks: true, ..Register::default() };
    report(&mut cluster, 0, register);
    let ending = cluster.master.agents.get("c-S0").expect("admitted").ending_resources();
    let roles = Vec::from_iter(ending.flat_map(|resources| resources.allocation_roles()));
    assert_eq!((roles.len(), &*roles[0]), (100, "r0"));
}

#[test]
fn removes_all_missing_tasks_with_one_command() {
    let mut cluster = Cluster::new();
    let (_, id) = cluster.framework(framework_info(true));
    let tasks = (0..50).map(|n| agent_task(&id.value, &task(&format!("t{n}"), "c-S0", "cpus:1")));
    report(&mut cluster, 0, Register { tasks: tasks.collect(), ..Register::default() });
    assert_eq!(cluster.registry.placements.len(), 50);
    let log_len = cluster.log.len();
    report(&mut cluster, 0, Register::default());
    assert!(cluster.registry.placements.is_empty());
    assert!(cluster.log.len() < log_len + 5, "{} commands", cluster.log.len() - log_len);
}

#[test]
fn limits_port_ranges_across_registrations() {
    let mut cluster = Cluster::new();
    let (_, id) = cluster.framework(framework_info(true));

    let mut tasks = Vec::new();
    for number in 0..4 {
        let ports = (0..3000).map(|n| format!("{0}-{0}", 1 + 6000 * number + 2 * n));
        let resources_text = format!("cpus:1;ports:[{}]", Vec::from_iter(ports).join(","));
        tasks.push(agent_task(&id.value, &task(&format!("t{number}"), "c-S0", &resources_text)));
        report(&mut cluster, 0, Register { tasks: tasks.clone(), ..Register::default() });
    }

    let resource_counts =
        cluster.registry.placements.values().map(|placement| placement.resources.len());
    assert_eq!(Vec::from_iter(resource_counts), [2, 2, 1, 1]);
}

#[test]
fn absent_agent_does_not_count_as_a_source_of_secrets() {
    let register = |cluster: &mut Cluster, number, lacks_secret_resolver| {
        report(cluster, number, Register { lacks_secret_resolver, ..Register::default() });
        cluster.master.statistics().agents_may_resolve_secrets
    };
    let mut cluster = Cluster::new();
    assert!(register(&mut cluster, 0, false));
    assert!(register(&mut cluster, 1, true));
    assert!(!register(&mut cluster, 0, true));
    let mut cluster = cluster.fail_over();
    assert!(cluster.master.statistics().agents_may_resolve_secrets);
    assert!(!register(&mut cluster, 0, true));
}
