//! Timeouts and rate limits for silent or disconnected agents, and for frameworks after a master
//! failover.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{LaunchPosition, Pong};
use mezzo_proto::storage::v1::agent_record;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::task_status::{Reason, Source};

use super::agents::{RESOURCES, reported_task};
use super::cluster::{Cluster, framework_info, task};
use crate::{Config, Input, LinkId, RateLimit, StreamId};

const LAST_LAUNCH: LaunchPosition = LaunchPosition { term: 1, sequence: 1 };

/// An agent that runs the task `t` of a framework.
struct Fixture {
    cluster: Cluster,
    stream: StreamId,
    id: v1::FrameworkId,
    link: LinkId,
    agent: String,
}

fn fixture(partition_aware: bool, change: impl FnOnce(&mut Config)) -> Fixture {
    let mut cluster = Cluster::with(change);
    let (link, agent) = cluster.agent(RESOURCES);
    let (stream, id) = cluster.framework(framework_info(partition_aware));
    cluster.advance(Duration::from_millis(10));
    let offer = cluster.take_offers(stream).remove(0);
    cluster.launch(stream, &id, &[&offer], vec![task("t", &agent, "cpus:1")]);
    cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
    cluster.take_events(stream);
    Fixture { cluster, stream, id, link, agent }
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl Fixture {
    fn state(&self) -> agent_record::State {
        self.cluster.registry.agents[self.agent.as_str()].state()
    }

    fn break_link(&mut self) {
        let link = self.link;
        self.cluster.input(Input::LinkClosed { link });
        self.cluster.take_events(self.stream);
    }

    /// Reregisters the agent with its task in `state`, and returns the resulting statuses.
    fn reregister(&mut self, state: TaskState) -> Vec<v1::TaskStatus> {
        let tasks = vec![reported_task(&self.id, &self.agent, state)];
        let (link, id) =
            self.cluster.register(Some(&self.agent), RESOURCES, LAST_LAUNCH, tasks, "boot-1");
        assert_eq!(id, self.agent);
        self.link = link;
        self.cluster.take_statuses(self.stream)
    }

    fn reconcile(&mut self) -> v1::TaskStatus {
        let kind = call::Type::Reconcile;
        self.cluster
            .call(self.stream, &self.id, kind, |c| c.reconcile = Some(call::Reconcile::default()))
            .expect("accepted");
        self.cluster.take_statuses(self.stream).remove(0)
    }

    fn pong(&mut self) {
        self.cluster.send_from_agent(self.link, ToMaster::Pong(Pong {}));
    }
}

#[test]
fn unreachable_task_state_depends_on_partition_awareness() {
    for partition_aware in [true, false] {
        let mut fixture = fixture(partition_aware, |_| {});
        fixture.break_link();
        fixture.cluster.advance(secs(599));
        assert!(fixture.cluster.take_statuses(fixture.stream).is_empty());
        assert_eq!(fixture.state(), agent_record::State::Admitted);

        // The agent has now been disconnected for the whole timeout of ten minutes.
        fixture.cluster.advance(secs(1));
        let expected =
            if partition_aware { TaskState::TaskUnreachable } else { TaskState::TaskLost };
        let status = fixture.cluster.take_statuses(fixture.stream).remove(0);
        assert_eq!(status.state(), expected);
        assert_eq!(status.reason(), Reason::AgentRemoved);
        assert_eq!(status.source(), Source::Master);
        assert_eq!(status.unreachable_time.is_some(), partition_aware);
        assert_eq!(status.uuid, None);
        assert_eq!(fixture.state(), agent_record::State::Unreachable);
        assert_eq!(
            fixture.cluster.registry.placements.len(),
            1,
            "the unreachable task stays in the registry"
        );

        let status = fixture.reconcile();
        assert_eq!((status.state(), status.reason()), (expected, Reason::Reconciliation));
        assert_eq!(status.unreachable_time.is_some(), partition_aware);

        let statistics = fixture.cluster.master.statistics();
        assert_eq!(statistics.tasks_now[TaskState::TaskUnreachable as usize], 1);
        assert_eq!(
            statistics.tasks_reached[TaskState::TaskLost as usize],
            u64::from(!partition_aware)
        );
        assert_eq!((statistics.agents_unreachable, statistics.agents_disconnected), (1, 0));
        assert_eq!((statistics.removals, statistics.removals_unhealthy), (1, 1));

        // The task is reported as running again, whether or not the framework is PARTITION_AWARE.
        let status = fixture.reregister(TaskState::TaskRunning).remove(0);
        assert_eq!(status.state(), TaskState::TaskRunning);
        assert_eq!(status.reason(), Reason::AgentReregistered);
        assert_eq!((status.source(), status.uuid.as_ref()), (Source::Master, None));
        assert_eq!(fixture.reconcile().state(), TaskState::TaskRunning);
        assert_eq!(fixture.state(), agent_record::State::Admitted);
        let statistics = fixture.cluster.master.statistics();
        assert_eq!(statistics.tasks_now[TaskState::TaskRunning as usize], 1);
        assert_eq!(statistics.tasks_now[TaskState::TaskUnreachable as usize], 0);
        assert_eq!(statistics.agents_unreachable, 0);
    }
}

/// Events must wait for the log entry that marks the agent unreachable.
#[test]
fn unreachable_events_wait_for_commit() {
    let mut fixture = fixture(true, |_| {});
    fixture.break_link();
    let before = fixture.cluster.log.len();
    fixture.cluster.advance(secs(600));
    assert_eq!(fixture.cluster.log.len(), before + 1);
    assert_eq!(fixture.cluster.latest_after[&fixture.stream].0, before as u64 + 1);
}

#[test]
fn any_message_resets_ping_timeout() {
    let mut fixture = fixture(true, |_| {});
    for round in 2..20 {
        fixture.cluster.advance(secs(14));
        let link = fixture.link;
        let id = fixture.id.clone();
        fixture.cluster.update(link, &id, "t", TaskState::TaskRunning, round);
    }
    assert!(fixture.cluster.closed_links.is_empty());
    assert_eq!(fixture.state(), agent_record::State::Admitted);
}

#[test]
fn idle_agent_may_answer_its_first_ping() {
    let mut cluster = Cluster::with(|config| config.max_agent_ping_timeouts = 1);
    cluster.agent(RESOURCES);
    cluster.advance(secs(29));
    assert_eq!(cluster.master.statistics().agents_unreachable, 0);
    cluster.advance(secs(1));
    assert_eq!(cluster.master.statistics().agents_unreachable, 1);
}

#[test]
fn unreachable_agent_is_not_offered() {
    let mut fixture = fixture(true, |_| {});
    fixture.cluster.advance(secs(100));
    fixture.cluster.take_events(fixture.stream);
    let (other, _) = fixture.cluster.framework(framework_info(true));
    fixture.cluster.advance(secs(60));
    assert!(fixture.cluster.take_events(other).iter().all(|event| event.offers.is_none()));

    // The agent's resources are offered again as soon as it reregisters. Collect the offers to both
    // frameworks, and ignore other events.
    let tasks = vec![reported_task(&fixture.id, &fixture.agent, TaskState::TaskRunning)];
    fixture.cluster.register(Some(&fixture.agent), RESOURCES, LAST_LAUNCH, tasks, "boot-1");
    fixture.cluster.advance(secs(1));
    let offers: Vec<_> = [other, fixture.stream]
        .into_iter()
        .flat_map(|stream| fixture.cluster.take_events(stream))
        .filter_map(|event| event.offers)
        .flat_map(|offers| offers.offers)
        .collect();
    let free = mezzo_types::Resources::from_proto(&offers[0].resources).expect("valid");
    assert_eq!(free.cpus().to_f64(), 3.0, "the task's share is not offered");
}

#[test]
fn only_agent_reports_task_that_ended_while_unreachable() {
    let mut fixture = fixture(true, |_| {});
    fixture.break_link();
    fixture.cluster.advance(secs(600));
    fixture.cluster.take_events(fixture.stream);
    assert!(fixture.reregister(TaskState::TaskFinished).is_empty());

    let link = fixture.link;
    let id = fixture.id.clone();
    fixture.cluster.update(link, &id, "t", TaskState::TaskFinished, 2);
    let statuses = fixture.cluster.take_statuses(fixture.stream);
    assert_eq!(statuses[0].state(), TaskState::TaskFinished);

    let agent = fixture.agent.clone();
    fixture.cluster.acknowledge(fixture.stream, &id, &agent, "t", 2);
    assert!(fixture.cluster.registry.placements.is_empty());
    assert!(matches!(fixture.cluster.take_messages(link).as_slice(), [ToAgent::Acknowledge(_)]));
}

#[test]
fn terminal_state_survives_loss_of_agent() {
    let mut fixture = fixture(true, |_| {});
    let link = fixture.link;
    let id = fixture.id.clone();
    fixture.cluster.update(link, &id, "t", TaskState::TaskFinished, 2);
    fixture.break_link();
    fixture.cluster.advance(secs(600));
    assert!(fixture.cluster.take_statuses(fixture.stream).is_empty());
    assert_eq!(fixture.reconcile().state(), TaskState::TaskFinished);
}

#[test]
fn kill_of_unreachable_task_is_sent_on_reregistration() {
    let mut fixture = fixture(true, |_| {});
    fixture.break_link();
    fixture.cluster.advance(secs(600));
    fixture.cluster.take_events(fixture.stream);

    let kill = call::Kill { task_id: v1::TaskId { value: "t".into() }, ..Default::default() };
    let kind = call::Type::Kill;
    fixture
        .cluster
        .call(fixture.stream, &fixture.id, kind, |c| c.kill = Some(kill))
        .expect("accepted");
    let statuses = fixture.cluster.take_statuses(fixture.stream);
    assert_eq!(statuses[0].state(), TaskState::TaskUnreachable);

    fixture.reregister(TaskState::TaskRunning);
    let messages = fixture.cluster.take_messages(fixture.link);
    assert!(matches!(messages.as_slice(), [ToAgent::KillTask(_)]), "{messages:?}");
}

fn limit_removal_rate(config: &mut Config) {
    config.agent_removal_rate_limit = Some(RateLimit { permits: 1, per: secs(600) });
}

#[test]
fn rate_limit_paces_marking_agents_unreachable() {
    let mut cluster = Cluster::with(limit_removal_rate);
    let agents: Vec<_> = (0..3).map(|_| cluster.agent(RESOURCES)).collect();
    for (link, _) in &agents {
        cluster.input(Input::LinkClosed { link: *link });
    }

    cluster.advance(secs(600));
    let unreachable = |cluster: &Cluster| cluster.master.statistics().agents_unreachable;
    assert_eq!(unreachable(&cluster), 1, "the first agent is marked unreachable immediately");
    assert_eq!(cluster.master.statistics().unreachable_scheduled, 3);

    cluster.advance(secs(599));
    assert_eq!(unreachable(&cluster), 1);
    cluster.advance(secs(1));
    assert_eq!(unreachable(&cluster), 2);

    // The third agent reregisters before its turn to be marked unreachable.
    let (_, third) = &agents[2];
    cluster.register(Some(third), RESOURCES, LaunchPosition::default(), vec![], "boot-1");
    cluster.advance(secs(14));
    let statistics = cluster.master.statistics();
    assert_eq!(statistics.unreachable_canceled, 1);
    assert_eq!(statistics.unreachable_completed, 2);
}

#[test]
fn late_pong_cancels_queued_removal() {
    let mut fixture = fixture(true, limit_removal_rate);
    let (first, _) = fixture.cluster.agent(RESOURCES);
    fixture.cluster.input(Input::LinkClosed { link: first });

    // The agent on the connection `first` is marked unreachable at 600 s, which uses up the rate
    // limit for marking agents unreachable. The fixture's agent answers pings until then and falls
    // silent afterwards, so the rate limit delays marking it unreachable.
    for _ in 0..40 {
        fixture.cluster.advance(secs(15));
        fixture.pong();
    }
    fixture.cluster.take_events(fixture.stream);

    fixture.cluster.advance(secs(100));
    assert_eq!(fixture.cluster.master.statistics().unreachable_scheduled, 2);
    assert!(fixture.cluster.take_statuses(fixture.stream).is_empty());
    assert!(fixture.cluster.closed_links.is_empty(), "pings continue");

    let (stream, _) = fixture.cluster.framework(framework_info(true));
    fixture.cluster.advance(secs(10));
    let events = fixture.cluster.take_events(stream);
    assert!(events.iter().all(|event| event.offers.is_none()), "a queued agent is not offered");

    fixture.pong();
    fixture.cluster.advance(secs(1));
    let offered = [stream, fixture.stream]
        .into_iter()
        .flat_map(|stream| fixture.cluster.take_events(stream))
        .any(|event| event.offers.is_some());
    assert!(offered, "the agent is offered again");
    assert_eq!(fixture.cluster.master.statistics().unreachable_canceled, 1);
    assert_eq!(fixture.state(), agent_record::State::Admitted);
}

#[test]
fn agents_get_reregister_timeout_after_failover() {
    let fixture = fixture(true, |_| {});
    let agent = fixture.agent.clone();
    let id = fixture.id.clone();
    let mut cluster = fixture.cluster.fail_over();
    let info = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };
    let (stream, _) = cluster.framework(info);

    cluster.advance(secs(599));
    assert!(cluster.take_statuses(stream).is_empty());
    cluster.advance(secs(1));
    assert_eq!(cluster.take_statuses(stream)[0].state(), TaskState::TaskUnreachable);
    assert_eq!(cluster.master.statistics().recovery_removals, 1);
    assert_eq!(cluster.halted, None);

    // The next leader learns from the log that the agent is unreachable.
    let mut cluster = cluster.fail_over();
    let info = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };
    let (stream, _) = cluster.framework(info);
    let kind = call::Type::Reconcile;
    cluster
        .call(stream, &id, kind, |c| c.reconcile = Some(call::Reconcile::default()))
        .expect("accepted");
    assert_eq!(cluster.take_statuses(stream)[0].state(), TaskState::TaskUnreachable);

    let tasks = vec![reported_task(&id, &agent, TaskState::TaskRunning)];
    cluster.register(Some(&agent), RESOURCES, LAST_LAUNCH, tasks, "boot-1");
    let statuses = cluster.take_statuses(stream);
    assert_eq!(statuses[0].reason(), Reason::AgentReregistered);
}

/// After a master failover, a framework may resubscribe within its failover timeout (here 60 s) or
/// within the agents' reregister timeout, whichever is longer.
#[test]
fn frameworks_get_at_least_reregister_timeout_after_failover() {
    for (reregister_secs, failover_secs) in [(600, 600), (30, 60)] {
        let mut fixture = fixture(true, |c| c.agent_reregister_timeout = secs(reregister_secs));
        fixture.cluster = fixture.cluster.fail_over();
        fixture.cluster.advance(secs(failover_secs - 1));
        fixture.reregister(TaskState::TaskRunning);
        fixture.cluster.take_messages(fixture.link);
        assert_eq!(fixture.cluster.registry.placements.len(), 1, "the task keeps running");

        fixture.cluster.advance(secs(1));
        let messages = fixture.cluster.take_messages(fixture.link);
        assert!(matches!(messages.as_slice(), [ToAgent::ShutdownFramework(_)]), "{messages:?}");
        assert!(fixture.cluster.registry.placements.is_empty());

        let info = v1::FrameworkInfo { id: Some(fixture.id.clone()), ..framework_info(true) };
        let stream = fixture.cluster.subscribe(info);
        let error = fixture.cluster.take_events(stream)[0].error.clone().expect("ERROR");
        assert!(error.message.starts_with("Framework has been removed"), "{}", error.message);
    }
}

#[test]
fn halts_when_recovery_removal_limit_is_exceeded() {
    for (limit, halts) in [(50.0, true), (75.0, false)] {
        let mut cluster = Cluster::with(|c| c.recovery_agent_removal_limit_percent = limit);
        let agents: Vec<_> = (0..4).map(|_| cluster.agent(RESOURCES).1).collect();
        let mut cluster = cluster.fail_over();
        let last = LaunchPosition::default();
        let (link, _) = cluster.register(Some(&agents[0]), RESOURCES, last, vec![], "boot-1");

        for _ in 0..40 {
            cluster.advance(secs(15));
            cluster.send_from_agent(link, ToMaster::Pong(Pong {}));
        }

        assert_eq!(cluster.halted.is_some(), halts);
        let marked = cluster.master.statistics().agents_unreachable;
        assert_eq!(marked, if halts { 0 } else { 3 });
        if let Some(reason) = cluster.halted {
            assert_eq!(
                reason,
                "3 of 4 agents (75%) did not come back within 600 s after this master took the lead, more than \
                 --recovery-agent-removal-limit=50% allows to be marked unreachable: check that agents can reach \
                 this master, or raise the limit, then restart the master"
            );
        }
    }
}
