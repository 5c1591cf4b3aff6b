//! Tests of requests that are too large for the replicated log or for the master's memory.

use std::time::Duration;

use mezzo_proto::internal::v1::Register;
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::maintenance::{Schedule, Window};
use mezzo_proto::v1::scheduler::call;
use prost::Message;

use super::cluster::{Cluster, framework_info, resources, task};
use super::operator_commands::run_command;
use crate::{COMMAND_BYTES_MAX, Input, LinkId, OperatorCommand, RefusalKind};

/// A size in bytes that exceeds the limit for an entry of the replicated log.
const HUGE: usize = 17_000_000;

fn label(bytes: usize) -> v1::Labels {
    v1::Labels { labels: vec![v1::Label { key: "k".into(), value: Some("v".repeat(bytes)) }] }
}

#[test]
fn refuses_a_framework_info_that_is_too_large() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let large = [
        v1::FrameworkInfo { name: "n".repeat(HUGE), ..framework_info(true) },
        v1::FrameworkInfo { labels: Some(label(HUGE)), ..framework_info(true) },
        v1::FrameworkInfo { webui_url: Some("w".repeat(65_536)), ..framework_info(true) },
    ];

    let log_len = cluster.log.len();
    for info in large {
        let refused_stream = cluster.subscribe(info.clone());
        let event = cluster.take_events(refused_stream).remove(0);
        let message = event.error.expect("an ERROR event").message;
        assert!(message.starts_with("framework_info has"), "{message}");

        let framework_info = v1::FrameworkInfo { id: Some(id.clone()), ..info };
        let update = call::UpdateFramework { framework_info, ..Default::default() };
        let kind = call::Type::UpdateFramework;
        let update = Some(Box::new(update));
        let refused = cluster.call(stream, &id, kind, |call| call.update_framework = update);
        assert_eq!(refused.unwrap_err().kind, RefusalKind::TooLarge);
    }
    assert_eq!(cluster.log.len(), log_len, "nothing is written to the log");

    cluster.subscribe(v1::FrameworkInfo { labels: Some(label(60_000)), ..framework_info(true) });
    assert!(cluster.log.len() > log_len, "60 KB of labels should be accepted");
}

#[test]
fn refuses_oversized_operator_commands() {
    let mut cluster = Cluster::new();
    let weights = (0..600_000).map(|n| v1::WeightInfo { role: Some(format!("r{n}")), weight: 2.0 });
    let machine = |n: u32| v1::MachineId { hostname: Some(format!("m{n}")), ip: None };
    let window = Window {
        machine_ids: (0..300_000).map(machine).collect(),
        unavailability: v1::Unavailability::default(),
    };
    let quota = v1::quota::QuotaConfig { role: "q".repeat(HUGE), ..Default::default() };
    let commands = [
        OperatorCommand::UpdateWeights(weights.collect()),
        OperatorCommand::UpdateSchedule(Schedule { windows: vec![window] }),
        OperatorCommand::UpdateQuotas { quotas: vec![quota], force: true },
        OperatorCommand::RemoveQuota { role: "q".repeat(HUGE) },
    ];

    let log_len = cluster.log.len();
    for large in commands {
        let refused = run_command(&mut cluster, large);
        assert_eq!(refused.unwrap_err().kind, RefusalKind::TooLarge);
    }
    assert_eq!(cluster.log.len(), log_len, "nothing is written to the log");

    // A maintenance schedule for 30,000 machines is accepted, and its log entry does not exceed the
    // estimated size.
    let name = |n: u32| format!("ip-10-0-{n}.us-west-2.compute.internal");
    let machine =
        |n: u32| v1::MachineId { hostname: Some(name(n)), ip: Some("10.10.10.10".into()) };
    let unavailability = v1::Unavailability {
        start: v1::TimeInfo { nanoseconds: i64::MAX },
        duration: Some(v1::DurationInfo { nanoseconds: i64::MAX }),
    };
    let window = Window { machine_ids: (0..30_000).map(machine).collect(), unavailability };
    let schedule = OperatorCommand::UpdateSchedule(Schedule { windows: vec![window] });

    run_command(&mut cluster, schedule).expect("accepted");
    let command_bytes = cluster.log.last().expect("a command").encoded_len();
    assert!(
        command_bytes > 4_000_000 && command_bytes <= COMMAND_BYTES_MAX,
        "{command_bytes} bytes"
    );
}

/// Regression test: a schedule became too large when its hostnames were converted to lowercase. The
/// master applied the schedule in memory, but could not write it to the log.
#[test]
fn refuses_schedule_that_is_too_large_in_lowercase() {
    // In UTF-8, `İ` takes two bytes, but its lowercase form takes three.
    let machine = v1::MachineId { hostname: Some("İ".repeat(1_500_000)), ip: None };
    let windows = vec![Window { machine_ids: vec![machine], ..Window::default() }];
    let refused =
        run_command(&mut Cluster::new(), OperatorCommand::UpdateSchedule(Schedule { windows }));
    assert_eq!(refused.unwrap_err().kind, RefusalKind::TooLarge);
}

/// Regression test: STOP_MAINTENANCE took quadratic time, and blocked the leader meanwhile.
#[test]
fn stops_maintenance_of_many_machines() {
    let mut cluster = Cluster::new();
    let machine = |n: u32| v1::MachineId { hostname: Some(format!("{n:06}")), ip: None };
    let machines: Vec<_> = (0..100_000).map(machine).collect();
    let windows = vec![Window { machine_ids: machines.clone(), ..Window::default() }];
    run_command(&mut cluster, OperatorCommand::UpdateSchedule(Schedule { windows }))
        .expect("scheduled");
    run_command(&mut cluster, OperatorCommand::StartMaintenance(machines.clone()))
        .expect("started");
    run_command(&mut cluster, OperatorCommand::StopMaintenance(machines)).expect("stopped");
}

#[test]
fn refuses_tasks_that_are_too_large() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = cluster.framework(framework_info(true));

    let launch = |cluster: &mut Cluster, tasks: Vec<v1::TaskInfo>| {
        cluster.advance(Duration::from_secs(6));
        let events = cluster.take_events(stream);
        let offers = events.iter().filter_map(|event| event.offers.as_ref());
        let offers: Vec<_> = offers.flat_map(|offers| &offers.offers).collect();
        cluster.launch(stream, &id, &offers, tasks);
        cluster.take_statuses(stream)
    };
    let small = || task("t", &agent, "cpus:0.1");
    let command = |bytes: usize| v1::CommandInfo {
        value: Some("c".repeat(bytes)),
        ..v1::CommandInfo::default()
    };

    for (large, expected) in [
        (
            v1::TaskInfo { labels: Some(label(33_000_000)), ..small() },
            "it may have at most 4194304",
        ),
        (v1::TaskInfo { command: Some(command(HUGE)), ..small() }, "it may have at most 4194304"),
        (v1::TaskInfo { labels: Some(label(300_000)), ..small() }, "name, labels, discovery"),
        (
            v1::TaskInfo { resources: vec![resources("cpus:0.001").remove(0); 1001], ..small() },
            "task 't' names 1001 resources: it may name at most 1000",
        ),
    ] {
        let log_len = cluster.log.len();
        let statuses = launch(&mut cluster, vec![large]);
        assert_eq!(statuses[0].state(), TaskState::TaskError);
        assert!(statuses[0].message().contains(expected), "{}", statuses[0].message());
        assert_eq!(cluster.log.len(), log_len, "nothing is written to the log");
    }

    // Each task is within its limit, but ten tasks of 3 MB exceed the limit for one ACCEPT.
    let large_tasks = (0..10).map(|n| v1::TaskInfo {
        command: Some(command(3_000_000)),
        ..task(&format!("s{n}"), &agent, "cpus:0.1")
    });
    let statuses = launch(&mut cluster, large_tasks.collect());
    assert_eq!(statuses.len(), 2, "eight of the ten tasks fit");
    assert!(statuses[0].message().contains("the tasks of this call have"));
}

#[test]
fn refuses_reservations_that_make_the_record_of_an_agent_too_large() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let reserve = |number: usize, bytes: usize| {
        let mut resources = resources("cpus:0.1");
        resources[0].reservations.push(v1::resource::ReservationInfo {
            r#type: Some(v1::resource::reservation_info::Type::Dynamic as i32),
            role: Some(format!("r{number}")),
            labels: Some(label(bytes)),
            ..Default::default()
        });
        v1::offer::Operation {
            r#type: Some(v1::offer::operation::Type::Reserve as i32),
            reserve: Some(v1::offer::operation::Reserve { source: Vec::new(), resources }),
            ..v1::offer::Operation::default()
        }
    };

    let refused = cluster.operate(&agent, reserve(0, HUGE)).expect_err("too large");
    assert!(refused.to_string().contains("the agent's resources"), "{refused}");

    // The size limit applies to the sum of the agent's reservations, so only four reservations of
    // 500 KB fit.
    let accepted = (1..10).take_while(|n| cluster.operate(&agent, reserve(*n, 500_000)).is_ok());
    assert_eq!(accepted.count(), 4);

    // A single role cannot use up the agent's whole limit.
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let refused = cluster.operate(&agent, reserve(0, 600_000)).expect_err("too large for a role");
    assert!(refused.to_string().contains("the role 'r0'"), "{refused}");
    let largest = cluster.log.iter().map(Message::encoded_len).max();
    assert!(largest.is_some_and(|bytes| bytes <= COMMAND_BYTES_MAX));
}

#[test]
fn refuses_calls_that_are_too_much_work() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));

    let tasks = vec![call::reconcile::Task::default(); 100_001];
    let refused = cluster.call(stream, &id, call::Type::Reconcile, |call| {
        call.reconcile = Some(call::Reconcile { tasks });
    });
    assert_eq!(refused.unwrap_err().kind, RefusalKind::TooLarge);

    let roles = vec!["*".to_owned(); 10_001];
    crate::validation::roles_subset("suppressed_roles", &roles, &["*".to_owned()].into())
        .expect_err("the list should be too long");
    let refused = cluster.call(stream, &id, call::Type::Revive, |call| {
        call.revive = Some(call::Revive { roles });
    });
    assert_eq!(refused.unwrap_err().kind, RefusalKind::TooLarge);

    let operations = vec![v1::offer::Operation::default(); 10_001];
    let refused = cluster.call(stream, &id, call::Type::Accept, |call| {
        call.accept = Some(call::Accept { operations, ..call::Accept::default() });
    });
    assert_eq!(refused.unwrap_err().kind, RefusalKind::TooLarge);
}

#[test]
fn refuses_too_many_reservations() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let reserve = |roles: std::ops::Range<u32>| {
        let resources = roles.map(|role| {
            let reservation = v1::resource::ReservationInfo {
                r#type: Some(v1::resource::reservation_info::Type::Dynamic as i32),
                role: Some(format!("r{role}")),
                ..Default::default()
            };
            v1::Resource { reservations: vec![reservation], ..resources("cpus:0.001").remove(0) }
        });
        v1::offer::Operation {
            r#type: Some(v1::offer::operation::Type::Reserve as i32),
            reserve: Some(v1::offer::operation::Reserve {
                source: Vec::new(),
                resources: resources.collect(),
            }),
            ..v1::offer::Operation::default()
        }
    };

    let refused = cluster.operate(&agent, reserve(0..1001)).expect_err("too many at a time");
    assert!(refused.to_string().contains("names 1001 resources"), "{refused}");

    assert!(cluster.operate(&agent, reserve(0..1000)).is_ok());
    let refused = cluster.operate(&agent, reserve(1000..2000)).expect_err("too many together");
    assert!(refused.to_string().contains("would have 2002 reservations"), "{refused}");
}

/// The number and length of agent attributes are limited, because offer constraints match regular
/// expressions against them.
#[test]
fn refuses_agents_with_long_or_many_attributes() {
    let text = |bytes: usize| v1::Attribute {
        name: "rack".to_owned(),
        r#type: v1::value::Type::Text as i32,
        text: Some(v1::value::Text { value: "r".repeat(bytes) }),
        ..v1::Attribute::default()
    };

    let mut cluster = Cluster::new();
    let mut register = |hostname: String, attributes: Vec<v1::Attribute>| {
        let agent_info = Some(v1::AgentInfo { hostname, attributes, ..v1::AgentInfo::default() });
        let register = Register { agent_info, ..Register::default() };
        cluster.send_from_agent(LinkId(1), ToMaster::Register(Box::new(register)));
        let answer = cluster.take_messages(LinkId(1)).remove(0);
        cluster.input(Input::LinkClosed { link: LinkId(1) });
        match answer {
            ToAgent::Refused(refused) => refused.message,
            _ => String::new(),
        }
    };
    let host = || "host".to_owned();

    assert!(register(host(), vec![text(120_000)]).contains("attribute 1 has 120000 bytes"));
    assert!(register(host(), vec![text(1); 257]).contains("has 257 attributes"));
    assert!(register("h".repeat(120_000), vec![]).contains("hostname has 120000 bytes"));
    assert_eq!(register("h".repeat(255), vec![text(1024); 100]), "");
}

#[test]
fn refuses_tasks_that_leave_too_many_ranges_of_ports() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024;ports:[10000-60000]");
    let (stream, id) = cluster.framework(framework_info(true));
    let scattered = |first: u32| {
        let ports = (0..900).map(|index| format!("{0}-{0}", first + 2 * index)).collect::<Vec<_>>();
        format!("cpus:0.1;ports:[{}]", ports.join(","))
    };

    cluster.advance(Duration::from_secs(1));
    let offers = cluster.take_offers(stream);
    let tasks = (0..7).map(|n| task(&format!("t{n}"), &agent, &scattered(10_000 + n * 2000)));
    cluster.launch(stream, &id, &[&offers[0]], tasks.collect());

    let statuses = cluster.take_statuses(stream);
    assert_eq!(statuses.len(), 5, "two of the seven tasks fit");
    for status in &statuses {
        assert_eq!(status.state(), TaskState::TaskError);
        assert!(
            status.message().contains("would split the agent's free ports"),
            "{}",
            status.message()
        );
    }
}

#[test]
fn errors_stay_short_with_large_reservation_labels() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let mut reserved = resources("cpus:0.1");
    reserved[0].reservations.push(v1::resource::ReservationInfo {
        r#type: Some(v1::resource::reservation_info::Type::Dynamic as i32),
        role: Some("web".to_owned()),
        labels: Some(label(500_000)),
        ..Default::default()
    });
    let reserve = v1::offer::Operation {
        r#type: Some(v1::offer::operation::Type::Reserve as i32),
        reserve: Some(v1::offer::operation::Reserve { source: Vec::new(), resources: reserved }),
        ..v1::offer::Operation::default()
    };
    cluster.operate(&agent, reserve).expect("reserved");

    #[expect(deprecated, reason = "the role of frameworks with one role")]
    let info = v1::FrameworkInfo { role: Some("web".to_owned()), ..framework_info(true) };
    let (stream, id) = cluster.framework(info);
    cluster.advance(Duration::from_secs(1));
    let offers = cluster.take_offers(stream);

    cluster.launch(stream, &id, &[&offers[0]], vec![task("t", &agent, "cpus:999")]);
    let status = cluster.take_statuses(stream).remove(0);
    assert_eq!(status.state(), TaskState::TaskError);
    assert!(status.message().len() < 4000, "{} bytes", status.message().len());
}

/// Returns 3000 ports that are not adjacent to each other.
fn scattered_ports() -> Vec<v1::Resource> {
    let mut ports = resources("ports:[1-1]");
    let ranges = (5000..8000).map(|n| v1::value::Range { begin: 2 * n, end: 2 * n });
    ports[0].ranges.get_or_insert_default().range = ranges.collect();
    ports
}

#[test]
fn refuses_executors_that_leave_too_many_ranges_of_ports() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024;ports:[10000-60000]");
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.advance(Duration::from_secs(1));
    let offers = cluster.take_offers(stream);

    let mut info = task("t", &agent, "cpus:1");
    info.executor = Some(v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: "e".to_owned() },
        command: info.command.take(),
        resources: scattered_ports(),
        ..v1::ExecutorInfo::default()
    });

    cluster.launch(stream, &id, &[&offers[0]], vec![info]);
    let status = cluster.take_statuses(stream).remove(0);
    assert!(status.message().contains("executor 'e' would split"), "{}", status.message());
}

#[test]
fn refuses_reservations_that_leave_too_many_ranges_of_ports() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:4;mem:1024;ports:[10000-60000]");
    let mut reserved = scattered_ports();
    reserved[0].reservations.push(v1::resource::ReservationInfo {
        r#type: Some(v1::resource::reservation_info::Type::Dynamic as i32),
        role: Some("web".to_owned()),
        ..Default::default()
    });
    let reserve = v1::offer::Operation {
        r#type: Some(v1::offer::operation::Type::Reserve as i32),
        reserve: Some(v1::offer::operation::Reserve { source: Vec::new(), resources: reserved }),
        ..v1::offer::Operation::default()
    };

    let refused = cluster.operate(&agent, reserve).expect_err("too many ranges");
    assert!(refused.to_string().contains("would split the agent's ports"), "{refused}");
}
