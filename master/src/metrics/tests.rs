//! Tests of metric names and values.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_master_allocator::{AllocatorConfig, HierarchicalAllocator};
use mezzo_master_core::{
    Config, Effect, Input, LinkId, Master, Registry, RequestId, StreamId, ViewChange,
};
use mezzo_proto::internal::v1::{AgentToMaster, Register, agent_to_master};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::{Call, call};
use mezzo_telemetry::Metrics;
use mezzo_types::Resources;
use tokio::sync::watch;

use super::*;
use crate::leader::handle::Handle;
use crate::view::View;

/// Test fixture: a master's core (its state machine) with all metrics registered, and without a
/// network.
struct Fixture {
    metrics: Metrics,
    core: Master,
    view: View,
    statistics: watch::Sender<Statistics>,
    clock: Clock,
    meters: Meters,
    /// Keeps the input queues open, because the metrics hold only weak references to them.
    _handle: Handle,
}

impl Fixture {
    fn new() -> Fixture {
        let metrics = Metrics::new();
        let clock = Clock::start();
        let view = View::default();
        let allocator = HierarchicalAllocator::new(AllocatorConfig::default());
        let allocator = Box::new(TimedAllocator::new(allocator, &metrics));
        let info = v1::MasterInfo { id: "m".to_owned(), ..v1::MasterInfo::default() };
        let core =
            Master::recover(Config::new(info), 1, &Registry::default(), allocator, clock.now());

        let (statistics, statistics_receiver) = watch::channel(core.statistics());
        register(&metrics, statistics_receiver.clone(), clock);
        register_view(&metrics, view.clone(), statistics_receiver, vec!["gpus".to_owned()]);
        let (handle, _inbox) = Handle::new();
        register_queues(&metrics, handle.queues());
        let meters = Meters::new(&metrics);
        Fixture { metrics, core, view, statistics, clock, meters, _handle: handle }
    }

    fn input(&mut self, input: Input) {
        self.core.handle(self.clock.now(), input);
        while let Some(effect) = self.core.poll_effect() {
            if let Effect::View(change) = effect {
                self.view.apply(*change);
            }
        }
        self.statistics.send_replace(self.core.statistics());
    }

    /// Adds an agent and a framework, and waits until the agent is offered to the framework.
    fn add_agent_and_framework(&mut self, framework: &str, resources: &str) {
        let resources = Resources::parse(resources, "*").expect("resources").to_proto();
        let agent_info = Some(v1::AgentInfo { resources, ..v1::AgentInfo::default() });
        let register = Register { agent_info, ..Register::default() };
        let message = Some(agent_to_master::Message::Register(Box::new(register)));
        let message = Box::new(AgentToMaster { message });
        self.input(Input::AgentMessage { link: LinkId(1), peer: None, principal: None, message });

        let framework_info = v1::FrameworkInfo {
            user: "nobody".to_owned(),
            name: framework.to_owned(),
            ..v1::FrameworkInfo::default()
        };
        let subscribe = call::Subscribe { framework_info, ..call::Subscribe::default() };
        let call = Call {
            r#type: Some(call::Type::Subscribe as i32),
            subscribe: Some(Box::new(subscribe)),
            ..Call::default()
        };
        let call = Box::new(call);
        self.input(Input::Subscribe { stream: StreamId(2), call, principal: None });

        while let Some(due) = self.core.poll_timeout() {
            // Run only the timers that are due within 100 ms. The allocation timer, which produces
            // the offer, is among them.
            if due > self.clock.now().plus(Duration::from_millis(100)) {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
            self.core.handle_timeout(self.clock.now());
            self.input(Input::DiskSpace { shortage: None });
        }
    }

    fn snapshot(&self) -> BTreeMap<String, f64> {
        self.metrics.snapshot()
    }
}

/// Metrics that mesos_exporter and Mesos dashboards read. A missing metric breaks a collector of
/// the exporter.
const REQUIRED_METRICS: &str = "
    master/{cpus,mem,disk,gpus}_{total,used,percent}
    master/{cpus,mem,disk,gpus}_revocable_{total,used,percent}
    master/elected master/uptime_secs
    master/slave_{registrations,reregistrations,removals} master/recovery_slave_removals
    master/slave_shutdowns_{scheduled,canceled,completed}
    master/slave_unreachable_{scheduled,canceled,completed}
    master/slave_removals/reason_{registered,unhealthy,unregistered}
    master/slaves_{active,inactive,connected,disconnected,unreachable}
    master/frameworks_{active,inactive,connected,disconnected} master/outstanding_offers
    master/tasks_{error,failed,finished,killed,lost,dropped,gone,gone_by_operator}
    master/tasks_{running,staging,starting,killing,unreachable}
    master/{valid,invalid}_{framework_to_executor,executor_to_framework}_messages
    master/{valid,invalid}_{status_update,operation_status_update}_acknowledgements
    master/{valid,invalid}_{status_updates,operation_status_updates} master/dropped_messages
    master/event_queue_{dispatches,http_requests,messages}
    master/operator_event_stream_subscribers
    master/messages_{register,reregister,unregister,deactivate}_framework
    master/messages_{register,reregister,unregister,update}_slave master/messages_authenticate
    master/messages_{decline_offers,launch_tasks,kill_task,resource_request,revive_offers,suppress_offers}
    master/messages_{reconcile_tasks,reconcile_operations,status_update,operation_status_update}
    master/messages_{status_update_acknowledgement,operation_status_update_acknowledgement}
    master/messages_{exited_executor,executor_to_framework,framework_to_executor}
    master/operations/{total,pending,recovering,finished,failed,error,dropped,gone_by_operator}
    master/operations/{reserve,unreserve,create,destroy,grow_volume,shrink_volume}/{total,pending,finished}
    allocator/mesos/allocation_runs allocator/mesos/event_queue_dispatches
    allocator/mesos/allocation_run_ms allocator/mesos/allocation_run_latency_ms
    allocator/mesos/{allocation_run_ms,allocation_run_latency_ms}/{count,min,max,p50,p90,p95,p99,p999,p9999}
    allocator/mesos/resources/{cpus,mem,disk}/{total,offered_or_allocated}
    registrar/queued_operations registrar/state_store_ms
    registrar/state_store_ms/{count,min,max,p50,p90,p95,p99,p999,p9999}
    system/cpus_total system/load_{1,5,15}min system/mem_{total,free}_bytes
";

/// Expands braces like a shell: `a/{b,c}` becomes `a/b` and `a/c`.
fn expand(pattern: &str) -> Vec<String> {
    let Some((before, rest)) = pattern.split_once('{') else { return vec![pattern.to_owned()] };
    let (choices, after) = rest.split_once('}').expect("the brace should be closed");
    let expanded =
        choices.split(',').flat_map(|choice| expand(&format!("{before}{choice}{after}")));
    expanded.collect()
}

#[test]
fn exports_all_metrics_that_mesos_tools_read() {
    let mut fixture = Fixture::new();
    fixture.add_agent_and_framework("any", "cpus:1;mem:64");
    fixture.meters.store.observe(Duration::from_millis(2));
    let snapshot = fixture.snapshot();
    let required: Vec<String> = REQUIRED_METRICS.split_whitespace().flat_map(expand).collect();
    assert!(required.len() > 150, "{}", required.len());
    let absent: Vec<&String> =
        required.iter().filter(|name| !snapshot.contains_key(*name)).collect();
    assert!(absent.is_empty(), "{absent:?}");
}

#[test]
fn resource_metrics_follow_tasks() {
    let mut fixture = Fixture::new();
    fixture.add_agent_and_framework("any", "cpus:2;mem:64");
    let snapshot = fixture.snapshot();
    assert_eq!(snapshot["master/cpus_total"], 2.0);
    assert_eq!((snapshot["master/cpus_used"], snapshot["master/cpus_percent"]), (0.0, 0.0));
    assert_eq!(snapshot["allocator/mesos/resources/cpus/offered_or_allocated"], 2.0);
    assert_eq!(
        snapshot["allocator/mesos/roles/*/shares/dominant"], 1.0,
        "all resources should be offered"
    );
    assert!(snapshot["allocator/mesos/allocation_runs"] >= 1.0);

    let resources = Resources::parse("cpus:0.5", "*").expect("resources").to_proto();
    let framework = fixture.view.framework_figures(1).remove(0).id;
    let mut task = v1::Task {
        framework_id: (&framework).into(),
        task_id: v1::TaskId { value: "t".to_owned() },
        agent_id: v1::AgentId { value: "-S0".to_owned() },
        state: TaskState::TaskRunning as i32,
        resources,
        ..v1::Task::default()
    };
    fixture.view.apply(ViewChange::Task(task.clone()));

    let snapshot = fixture.snapshot();
    assert_eq!((snapshot["master/cpus_used"], snapshot["master/cpus_percent"]), (0.5, 0.25));
    assert_eq!(snapshot["master/cpus_revocable_used"], 0.0);
    let prefix = format!("master/frameworks/any/{framework}/tasks/active");
    let share = &format!("master/frameworks/any/{framework}/shares/dominant");
    assert!(snapshot[share] >= 1.0, "all resources should have been offered");
    assert_eq!(snapshot[&format!("{prefix}/task_running")], 1.0);

    task.state = TaskState::TaskFinished as i32;
    fixture.view.apply(ViewChange::Task(task));
    let snapshot = fixture.snapshot();
    assert_eq!(snapshot["master/cpus_used"], 0.0);
    assert_eq!(snapshot[&format!("{prefix}/task_running")], 0.0);
}

#[test]
fn messages_and_frameworks_are_counted() {
    let mut fixture = Fixture::new();
    fixture.add_agent_and_framework("my app", "cpus:1;mem:64");
    let framework = fixture.view.framework_figures(1).remove(0).id;
    let call = Call {
        framework_id: Some((&framework).into()),
        r#type: Some(call::Type::Revive as i32),
        ..Call::default()
    };
    for request in 3..5 {
        fixture.input(Input::Call {
            request: RequestId(request),
            stream: Some(StreamId(2)),
            call: Box::new(call.clone()),
            task_infos: Vec::new(),
        });
    }

    let snapshot = fixture.snapshot();
    for (name, value) in [
        ("master/messages_register_slave", 1.0),
        ("master/messages_reregister_slave", 0.0),
        ("master/messages_register_framework", 1.0),
        ("master/messages_revive_offers", 2.0),
        ("master/messages_suppress_offers", 0.0),
    ] {
        assert_eq!(snapshot[name], value, "{name}");
    }

    let prefix = format!("master/frameworks/my%20app/{framework}");
    for (name, value) in [
        ("subscribed", 1.0),
        ("calls", 3.0),
        ("calls/revive", 2.0),
        ("calls/subscribe", 1.0),
        ("events/subscribed", 1.0),
        ("offers/sent", 1.0),
        ("tasks/terminal/task_finished", 0.0),
        ("operations/launch", 0.0),
    ] {
        assert_eq!(snapshot[&format!("{prefix}/{name}")], value, "{name}");
    }

    let text = fixture.metrics.render_prometheus();
    let labels = format!("framework=\"{framework}\",name=\"my app\"");
    for line in [
        format!("mezzo_master_framework_calls_total{{{labels},type=\"REVIVE\"}} 2.0"),
        format!("mezzo_master_framework_offers_total{{{labels},outcome=\"sent\"}} 1.0"),
        format!("mezzo_master_framework_tasks{{{labels},state=\"TASK_RUNNING\"}} 0.0"),
    ] {
        assert!(text.lines().any(|rendered| rendered == line), "{line} is not in:\n{text}");
    }
    // Mesos' names contain the framework, and so must not become names of Prometheus' metrics.
    let mut names = text.lines().filter_map(|line| line.split(['{', ' ']).next());
    assert!(!names.any(|name| name.starts_with("mezzo_master_frameworks_my")), "{text}");

    // With more frameworks than the limit (here 0), no per-framework metrics are reported.
    assert!(fixture.view.framework_figures(0).is_empty());
}

#[test]
fn terminal_state_counters_use_mesos_names() {
    let mut statistics = Statistics::default();
    let key = (
        TaskState::TaskLost as i32,
        v1::task_status::Source::Agent as i32,
        v1::task_status::Reason::AgentRemoved as i32,
    );
    statistics.endings = Arc::new(BTreeMap::from([(key, Arc::default())]));
    let metrics = Metrics::new();
    metrics.source(move |readings| messages::read(&statistics, readings));
    assert_eq!(metrics.snapshot()["master/task_lost/source_slave/reason_slave_removed"], 0.0);
}

#[tokio::test]
async fn reports_registry_size() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let store = crate::registry::store::RegistryStore::open(dir.path()).expect("opens");
    store.apply(1, &Default::default()).expect("writes");
    let expected = store.size().expect("reads");
    assert!(expected > 8, "the applied index and its key");

    let metrics = Metrics::new();
    register_registry(&metrics, store);
    for _ in 0..5000 {
        if let Some(size) = metrics.snapshot().get("registrar/registry_size_bytes") {
            assert_eq!(*size, expected as f64);
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("the size was never measured");
}

#[tokio::test]
async fn queue_metrics_do_not_keep_loop_alive() {
    let metrics = Metrics::new();
    let (handle, mut inbox) = Handle::new();
    register_queues(&metrics, handle.queues());
    let link = handle.link(None, None).await.expect("the inbox should be open");
    let snapshot = metrics.snapshot();
    assert_eq!(snapshot["master/event_queue_messages"], 1.0);
    assert_eq!(snapshot["master/event_queue_http_requests"], 0.0);
    assert!(inbox.try_recv().is_some());
    assert_eq!(metrics.snapshot()["master/event_queue_messages"], 0.0);
    drop((link, handle));
    while inbox.recv().await.is_some() {}
}

#[test]
fn long_framework_name_is_truncated() {
    let mut fixture = Fixture::new();
    fixture.add_agent_and_framework(&"€".repeat(10_000), "cpus:1;mem:64");
    assert_eq!(fixture.view.framework_figures(1).remove(0).name, "€".repeat(42));
    assert!(fixture.snapshot().keys().all(|name| name.len() < 1000));
}

#[test]
fn role_metrics_are_omitted_if_the_names_of_ancestors_are_too_long() {
    for (role, reported) in [("a/b".to_owned(), 2), (format!("{}/b/c", "a".repeat(1000)), 0)] {
        let mut fixture = Fixture::new();
        fixture.add_agent_and_framework("f", &format!("cpus({role}):1"));
        assert_eq!(
            fixture.view.role_figures(2).iter().filter(|figures| figures.name != "*").count(),
            reported
        );
    }
}

#[test]
fn principal_metrics_are_omitted_if_there_are_too_many_principals() {
    let fixture = Fixture::new();
    for (principals, is_reported) in [(PRINCIPALS_MAX, true), (PRINCIPALS_MAX + 1, false)] {
        let messages = (0..principals).map(|number| (format!("p{number}"), Arc::default()));
        fixture
            .statistics
            .send_modify(|statistics| statistics.messages = Arc::new(messages.collect()));
        assert_eq!(fixture.snapshot().contains_key("frameworks/p0/messages_received"), is_reported);
        assert_eq!(fixture.metrics.render_prometheus().contains(r#"principal="p0""#), is_reported);
    }
}

#[test]
fn deactivated_agent_counts_as_inactive() {
    use mezzo_master_core::OperatorCommand;

    let mut fixture = Fixture::new();
    fixture.add_agent_and_framework("f", "cpus:1;mem:64");
    let counts = |fixture: &Fixture| {
        let snapshot = fixture.snapshot();
        ["connected", "active", "inactive"].map(|state| snapshot[&format!("master/slaves_{state}")])
    };
    assert_eq!(counts(&fixture), [1.0, 1.0, 0.0]);

    let agents = fixture.view.snapshot().slaves(None).concat();
    let agents: serde_json::Value = serde_json::from_slice(&agents).expect("JSON");
    let id = agents["slaves"][0]["id"].as_str().expect("an id");
    let command = Box::new(OperatorCommand::Deactivate(id.into()));
    fixture.input(Input::Command { request: RequestId(9), command });
    assert_eq!(counts(&fixture), [1.0, 0.0, 1.0]);
}
