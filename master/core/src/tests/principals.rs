//! Tests that frameworks and agents stay bound to the principal that registered them.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentTask, AgentToMaster, Register};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::call;
use prost::Message;

use super::cluster::{Cluster, framework_info, task};
use super::operator_commands::run_command;
use crate::{Input, LinkId, OperatorCommand};

/// Subscribes a framework, and returns its id or the error message.
fn subscribe(
    cluster: &mut Cluster,
    principal: Option<&str>,
    info: v1::FrameworkInfo,
) -> Result<v1::FrameworkId, String> {
    let stream = cluster.subscribe_as(principal, info);
    let first = cluster.take_subscription_result(stream);
    match first.subscribed {
        Some(subscribed) => Ok(subscribed.framework_id),
        None => Err(first.error.expect("SUBSCRIBED or ERROR").message),
    }
}

fn info_with_id(id: &v1::FrameworkId) -> v1::FrameworkInfo {
    v1::FrameworkInfo { id: Some(id.clone()), failover_timeout: Some(60.0), ..framework_info(true) }
}

#[test]
fn framework_keeps_its_principal_across_failover() {
    let mut cluster = Cluster::new();
    let info = v1::FrameworkInfo { failover_timeout: Some(60.0), ..framework_info(true) };
    let id = subscribe(&mut cluster, Some("ann"), info).expect("new");
    for _ in 0..2 {
        let refused = subscribe(&mut cluster, Some("bob"), info_with_id(&id))
            .expect_err("the framework belongs to ann");
        assert!(refused.contains("belongs to another principal"), "{refused}");
        assert_eq!(subscribe(&mut cluster, Some("ann"), info_with_id(&id)), Ok(id.clone()));
        cluster = cluster.fail_over();
    }
}

#[test]
fn refused_subscription_does_not_name_owner() {
    let mut cluster = Cluster::new();
    let id = subscribe(&mut cluster, Some("ann"), framework_info(true)).expect("new");
    for caller in [Some("bob"), None] {
        let refused = subscribe(&mut cluster, caller, info_with_id(&id))
            .expect_err("the framework belongs to ann");
        assert!(!refused.contains("'ann'"), "{refused}");
    }
}

#[test]
fn framework_without_principal_goes_to_first_authenticated_subscriber() {
    let mut cluster = Cluster::new();
    let info = v1::FrameworkInfo { failover_timeout: Some(60.0), ..framework_info(true) };
    let id = subscribe(&mut cluster, None, info).expect("new");
    assert_eq!(subscribe(&mut cluster, Some("ann"), info_with_id(&id)), Ok(id.clone()));
    let mut cluster = cluster.fail_over();
    subscribe(&mut cluster, Some("bob"), info_with_id(&id))
        .expect_err("the framework now belongs to ann");
}

#[test]
fn rejects_claimed_principal_that_differs_from_authenticated() {
    let info = v1::FrameworkInfo { principal: Some("ann".to_owned()), ..framework_info(true) };
    let mut cluster = Cluster::new();
    let refused = subscribe(&mut cluster, Some("bob"), info.clone())
        .expect_err("bob may not claim the principal ann");
    assert!(refused.contains("authenticated as 'bob'"), "{refused}");
    subscribe(&mut cluster, Some("ann"), info).expect("ann may claim her own principal");
}

/// Agents need the principal for their ACL checks, for every kind of task.
#[test]
fn agents_receive_authenticated_principal() {
    let mut cluster = Cluster::new();
    let stream = cluster.subscribe_as(Some("ann"), framework_info(true));
    let first = cluster.take_subscription_result(stream);
    let id = first.subscribed.expect("SUBSCRIBED").framework_id;

    let framework_info = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };
    let update = call::UpdateFramework { framework_info, ..Default::default() };
    let updated = cluster.call(stream, &id, call::Type::UpdateFramework, |call| {
        call.update_framework = Some(Box::new(update));
    });
    updated.expect("an update without a principal is accepted");

    let (link, agent) = cluster.agent("cpus:4;mem:1024");
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);
    let command_task = task("command", &agent, "cpus:1;mem:64");
    let executor = v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: "e".to_owned() },
        command: command_task.command.clone(),
        ..v1::ExecutorInfo::default()
    };
    let executor_task = v1::TaskInfo {
        executor: Some(executor),
        command: None,
        ..task("executor", &agent, "cpus:1;mem:64")
    };

    cluster.take_messages(link);
    cluster.launch(stream, &id, &[&offer], vec![command_task, executor_task]);
    let principals = cluster.take_messages(link).into_iter().map(|message| match message {
        ToAgent::RunTask(run) => run.framework_info.and_then(|framework| framework.principal),
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(principals), [Some("ann".to_owned()), Some("ann".to_owned())]);
}

/// Registers an agent, and returns its id or the rejection message.
fn register(
    cluster: &mut Cluster,
    link: u64,
    principal: Option<&str>,
    id: Option<&str>,
) -> Result<String, String> {
    let agent_info = v1::AgentInfo {
        hostname: "host".to_owned(),
        id: id.map(|id| v1::AgentId { value: id.to_owned() }),
        ..v1::AgentInfo::default()
    };
    let register = Register { agent_info: Some(agent_info), ..Register::default() };
    let message = AgentToMaster { message: Some(ToMaster::Register(Box::new(register))) };
    let link = LinkId(1_000_000 + link);
    let principal = principal.map(Into::into);

    cluster.input(Input::AgentMessage { link, peer: None, principal, message: Box::new(message) });
    match cluster.take_messages(link).remove(0) {
        ToAgent::Registered(registered) => Ok(registered.agent_id),
        ToAgent::Refused(refused) => Err(refused.message),
        other => panic!("{other:?}"),
    }
}

/// A framework may subscribe with an id that the master does not know, for example after a restore
/// from a backup. The master must then never issue that id to another framework. An id far ahead of
/// the id counter is rejected, so that a framework cannot exhaust the counter.
#[test]
fn framework_ids_are_never_reissued() {
    let mut cluster = Cluster::new();
    let (_, first) = cluster.framework(framework_info(true));
    let (prefix, number) = first.value.rsplit_once('-').expect("a number");
    let id_after = |offset: u64| {
        let number = number.parse::<u64>().expect("a number") + offset;
        v1::FrameworkId { value: format!("{prefix}-{number:04}") }
    };

    assert_eq!(subscribe(&mut cluster, Some("bob"), info_with_id(&id_after(1))), Ok(id_after(1)));
    for next in [2, 3] {
        let (_, id) = cluster.framework(framework_info(true));
        assert_eq!(id, id_after(next));
        cluster = cluster.fail_over();
    }

    let far_ahead = subscribe(&mut cluster, Some("bob"), info_with_id(&id_after(u64::MAX / 2)));
    assert!(far_ahead.expect_err("the id was never issued").contains("never issued"));
}

/// A cluster that was restored from a backup does not know the agent ids that were issued after the
/// backup. Once an agent registers with such an id, the master must not issue that id to another
/// agent.
#[test]
fn agent_ids_are_never_reissued() {
    let mut cluster = Cluster::new();
    assert_eq!(register(&mut cluster, 0, None, None), Ok("c-S0".to_owned()));
    assert_eq!(register(&mut cluster, 1, None, Some("c-S1")), Ok("c-S1".to_owned()));
    assert_eq!(register(&mut cluster, 2, None, Some("c-S7")), Ok("c-S7".to_owned()));

    for (link, next) in [(3, "c-S8"), (4, "c-S9")] {
        assert_eq!(register(&mut cluster, link, None, None), Ok(next.to_owned()));
        cluster = cluster.fail_over();
    }

    for invented in [format!("c-S{}", u64::MAX / 2), "c-S007".to_owned(), "c-Sx".to_owned()] {
        let refused =
            register(&mut cluster, 5, None, Some(&invented)).expect_err("the id was never issued");
        assert!(refused.contains("this cluster never issued"), "{refused}");
    }
    assert_eq!(register(&mut cluster, 6, None, None), Ok("c-S10".to_owned()));
}

/// If another principal could reregister the agent, it would get the agent's tasks and their
/// secrets.
#[test]
fn rejects_agent_reregistration_by_other_principal() {
    let mut cluster = Cluster::new();
    let id = register(&mut cluster, 0, Some("agent-1"), None).expect("new");

    for failovers in 0..2 {
        let link = 10 * failovers;
        let refused = register(&mut cluster, link + 1, Some("agent-2"), Some(&id));
        let refused = refused.expect_err("another agent");
        assert!(refused.contains("belongs to the principal 'agent-1'"), "{refused}");
        assert_eq!(register(&mut cluster, link + 2, Some("agent-1"), Some(&id)), Ok(id.clone()));
        assert_eq!(
            register(&mut cluster, link + 3, None, Some(&id)),
            Ok(id.clone()),
            "an unauthenticated agent should be accepted"
        );
        cluster = cluster.fail_over();
    }

    // Another principal may take over an agent, but only after an operator has deactivated the
    // agent and it has disconnected.
    assert_eq!(register(&mut cluster, 50, Some("agent-1"), Some(&id)), Ok(id.clone()));
    run_command(&mut cluster, OperatorCommand::Deactivate(id.as_str().into())).expect("accepted");
    register(&mut cluster, 51, Some("agent-2"), Some(&id))
        .expect_err("a connected agent cannot change its principal");

    cluster.input(Input::LinkClosed { link: LinkId(1_000_050) });
    assert_eq!(register(&mut cluster, 52, Some("agent-2"), Some(&id)), Ok(id.clone()));
    register(&mut cluster, 53, Some("agent-2"), Some(&id))
        .expect("the agent now belongs to agent-2");
}

#[test]
fn ignores_frameworks_and_tasks_reported_by_new_agent() {
    let mut cluster = Cluster::new();
    let invented = v1::FrameworkInfo {
        id: Some(v1::FrameworkId { value: "ghost".to_owned() }),
        ..framework_info(true)
    };
    let task = AgentTask {
        framework_id: "ghost".to_owned(),
        task_info: task("t", "", "cpus:1").encode_to_vec().into(),
        latest: None,
        acknowledged: Vec::new(),
    };
    let register = Register {
        agent_info: Some(v1::AgentInfo { hostname: "host".to_owned(), ..Default::default() }),
        frameworks: vec![invented],
        tasks: vec![task],
        ..Register::default()
    };

    cluster.send_from_agent(LinkId(1_000_000), ToMaster::Register(Box::new(register)));
    let messages = cluster.take_messages(LinkId(1_000_000));
    assert!(matches!(messages.first(), Some(ToAgent::Registered(_))), "{messages:?}");
    assert!(cluster.registry.frameworks.is_empty(), "no framework has subscribed");
}

/// Regression test: a registration of 20,000 tasks with scattered ports blocked the master for 40
/// seconds.
#[test]
fn rejects_registration_with_too_many_port_ranges() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");

    let task = |number: u32| AgentTask {
        framework_id: "unknown".to_owned(),
        task_info: task(&number.to_string(), &agent, &format!("ports:[{0}-{0}]", 2 * number))
            .encode_to_vec()
            .into(),
        latest: None,
        acknowledged: Vec::new(),
    };
    let tasks = (1..=5001).map(task).collect();
    let agent_info = v1::AgentInfo {
        id: Some(v1::AgentId { value: agent.clone() }),
        hostname: "host".to_owned(),
        ..v1::AgentInfo::default()
    };
    let register = Register { agent_info: Some(agent_info), tasks, ..Register::default() };
    let message = AgentToMaster { message: Some(ToMaster::Register(Box::new(register))) };
    let link = LinkId(1000);
    let message = Box::new(message);

    cluster.input(Input::AgentMessage { link, peer: None, principal: None, message });
    let answer = cluster.take_messages(link).remove(0);
    assert!(
        matches!(&answer, ToAgent::Refused(refused) if refused.message.contains("5001 ranges"))
    );
}

/// Regression test: an agent's registration listed 900 unknown frameworks with a thousand roles
/// each, and kept the master busy for 15 seconds.
#[test]
fn rejects_registration_with_too_many_unknown_roles() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let mut register = |frameworks: usize| {
        let framework = |number: usize| v1::FrameworkInfo {
            id: Some(v1::FrameworkId { value: format!("unknown-{number}") }),
            roles: (0..1000).map(|role| format!("r{number}/{role}")).collect(),
            ..framework_info(true)
        };
        let agent_info = v1::AgentInfo {
            id: Some(v1::AgentId { value: agent.clone() }),
            hostname: "host".to_owned(),
            ..v1::AgentInfo::default()
        };
        let register = Register {
            agent_info: Some(agent_info),
            boot_id: "boot-1".to_owned(),
            frameworks: (0..frameworks).map(framework).collect(),
            ..Register::default()
        };

        let link = LinkId(1000 + frameworks as u64);
        let message = AgentToMaster { message: Some(ToMaster::Register(Box::new(register))) };
        let message = Box::new(message);
        cluster.input(Input::AgentMessage { link, peer: None, principal: None, message });
        cluster.take_messages(link).remove(0)
    };

    let refused = register(21);
    assert!(
        matches!(&refused, ToAgent::Refused(refused) if refused.message.contains("21000 roles"))
    );
    assert!(matches!(register(20), ToAgent::Registered(_)));
}

/// Regression test: a framework id with the number `u64::MAX` overflowed the framework counter and
/// crashed every master at the next subscription.
#[test]
fn forged_framework_id_does_not_exhaust_counter() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let id = v1::FrameworkId { value: format!("c-{}", u64::MAX) };
    let invented = v1::FrameworkInfo { id: Some(id), ..framework_info(true) };
    cluster.register_with_frameworks(&agent, "cpus:4;mem:1024", vec![invented]);
    assert_eq!(cluster.framework(framework_info(true)).1.value, "c-0000");

    // Simulate a cluster of an earlier release, in which a forged framework id has already pushed
    // the id counter to its maximum. New frameworks must still get distinct ids.
    cluster.master.ids.counters().next_framework = u64::MAX;
    let ids = [(); 2].map(|()| cluster.framework(framework_info(true)).1.value);
    assert!(ids[0] != ids[1] && ids[0].len() < 20, "{ids:?}");
}
