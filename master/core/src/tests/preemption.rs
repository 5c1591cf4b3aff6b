//! Preemption for a guarantee in a full cluster.

use std::time::Duration;

use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::preempt::Container;
use mezzo_proto::internal::v1::{AgentTask, LaunchPosition};
use mezzo_proto::v1;
use mezzo_proto::v1::offer::{Operation, operation};
use mezzo_proto::v1::offer_filters::{MinAllocatableResources, ResourceQuantities};
use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_proto::v1::scheduler::call;
use prost::Message;

use super::cluster::{Cluster, PREEMPT_AFTER, task};
use super::conditions::{opted_in, set_suspect};
use super::operator_commands::{NONE, assert_done, in_role, quota};
use crate::{LinkId, OperatorCommand, StreamId};

const STEP: Duration = Duration::from_millis(20);

/// Agents with four CPUs, which the role `batch` has filled with the one-CPU tasks `AGENT.0` to
/// `AGENT.3`.
struct Fixture {
    cluster: Cluster,
    links: Vec<LinkId>,
    batch: v1::FrameworkId,
    victims: Vec<String>,
}

impl Fixture {
    fn new(agents: usize, batch_quota: QuotaConfig, web_guarantee: f64) -> Self {
        Self::fill(Cluster::new(), agents, batch_quota, web_guarantee)
    }

    fn fill(
        mut cluster: Cluster,
        agents: usize,
        batch_quota: QuotaConfig,
        web_guarantee: f64,
    ) -> Self {
        let (stream, batch) = cluster.framework(in_role("batch"));
        let mut links = Vec::new();
        for number in 0..agents {
            let (link, agent) = cluster.agent("cpus:4");
            cluster.advance(STEP);
            let offer = cluster.take_offers(stream).remove(0);
            let tasks = (0..4).map(|index| task(&format!("{number}.{index}"), &agent, "cpus:1"));
            cluster.launch(stream, &batch, &[&offer], tasks.collect());
            links.push(link);
        }

        let quotas = vec![batch_quota, quota("web", web_guarantee, NONE)];
        assert_done(&mut cluster, OperatorCommand::UpdateQuotas { quotas, force: true });
        Fixture { cluster, links, batch, victims: Vec::new() }
    }

    /// Advances the time, and ends the preempted tasks.
    fn step(&mut self) {
        self.cluster.advance(STEP);
        for &link in &self.links {
            for message in self.cluster.take_messages(link) {
                if let ToAgent::Preempt(preempt) = message
                    && let Some(Container::TaskId(id)) = preempt.container
                {
                    self.cluster.update(link, &self.batch, &id, v1::TaskState::TaskGone, 1);
                    self.victims.push(id);
                }
            }
        }
    }

    /// Lets a framework launch a task on each whole offer for `duration`. Returns the number of
    /// launches.
    fn run(&mut self, (stream, id): &(StreamId, v1::FrameworkId), duration: Duration) -> usize {
        let end = self.cluster.now.plus(duration);
        let mut launches = 0;
        while !self.cluster.now.reached(end) {
            self.step();
            let events = self.cluster.take_events(*stream).into_iter();
            for offer in events.filter_map(|event| event.offers).flat_map(|offers| offers.offers) {
                let template = task(&offer.id.value, &offer.agent_id.value, "cpus:1");
                let task = v1::TaskInfo { resources: offer.resources.clone(), ..template };
                self.cluster.launch(*stream, id, &[&offer], vec![task]);
                launches += 1;
            }
        }
        launches
    }
}

fn preemptible(guarantee: f64) -> QuotaConfig {
    QuotaConfig { preemptible: Some(true), ..quota("batch", guarantee, NONE) }
}

fn demanding(cpus: f64) -> v1::FrameworkInfo {
    let quantities = [("cpus".to_owned(), v1::value::Scalar { value: cpus })].into();
    let minimum = MinAllocatableResources { quantities: vec![ResourceQuantities { quantities }] };
    let filters = v1::OfferFilters { min_allocatable_resources: Some(minimum) };
    v1::FrameworkInfo { offer_filters: [("web".to_owned(), filters)].into(), ..in_role("web") }
}

#[test]
fn guarantee_of_twenty_slots_costs_twenty_victims_and_one_wait() {
    let mut fixture = Fixture::new(70, preemptible(NONE), 20.0);
    let web = fixture.cluster.framework(demanding(1.0));
    assert_eq!(fixture.run(&web, PREEMPT_AFTER - STEP), 0);
    assert_eq!(fixture.run(&web, PREEMPT_AFTER), 20);
    assert_eq!(fixture.run(&web, 2 * PREEMPT_AFTER), 0);
    assert_eq!(fixture.victims.len(), 20);
}

#[test]
fn evicts_newest_tasks_only_if_allowed_and_useful() {
    let cases: [(&str, _, _, _, &[&str]); 6] = [
        ("newest first", preemptible(NONE), 2.0, demanding(2.0), &["0.2", "0.3"]),
        ("victim keeps its guarantee", preemptible(3.0), 4.0, demanding(1.0), &["0.3"]),
        ("not preemptible", quota("batch", NONE, 9.0), 4.0, demanding(1.0), &[]),
        ("no guarantee", preemptible(NONE), NONE, demanding(1.0), &[]),
        ("no demand", preemptible(NONE), 4.0, in_role("web"), &[]),
        ("no offer would result", preemptible(NONE), 5.0, demanding(5.0), &[]),
    ];

    for (case, batch_quota, guarantee, info, expected) in cases {
        let mut fixture = Fixture::new(1, batch_quota, guarantee);
        let web = fixture.cluster.framework(info);
        fixture.run(&web, 4 * PREEMPT_AFTER);
        fixture.victims.sort();
        assert_eq!(fixture.victims, expected, "{case}");
    }
}

#[test]
fn framework_that_suppresses_or_holds_an_offer_does_not_preempt() {
    let mut fixture = Fixture::new(1, preemptible(NONE), 4.0);
    let (stream, id) = fixture.cluster.framework(demanding(1.0));
    for (kind, victims) in [(call::Type::Suppress, 0), (call::Type::Revive, 1)] {
        fixture.cluster.call(stream, &id, kind, |_| {}).expect("the call should succeed");
        for _ in 0..1000 {
            fixture.step();
        }
        assert_eq!(fixture.victims.len(), victims);
    }
}

#[test]
fn unused_offer_doubles_the_wait() {
    let mut fixture = Fixture::new(1, preemptible(NONE), 4.0);
    let (stream, id) = fixture.cluster.framework(demanding(1.0));
    for _ in 0..110 {
        fixture.step();
    }

    let offer = fixture.cluster.take_offers(stream).remove(0);
    fixture.cluster.launch(
        stream,
        &id,
        &[&offer],
        vec![task("small", &offer.agent_id.value, "cpus:0.5")],
    );

    let web = (stream, id);
    fixture.run(&web, PREEMPT_AFTER * 3 / 2);
    assert_eq!(fixture.victims.len(), 1);
    assert!(fixture.run(&web, PREEMPT_AFTER) > 0);
}

#[test]
fn new_leader_preempts_only_after_all_agents_have_returned() {
    let mut cluster = Cluster::new();
    let (_, awaited) = cluster.agent("mem:1");
    let mut fixture = Fixture::fill(cluster.fail_over(), 1, preemptible(NONE), 1.0);
    let web = fixture.cluster.framework(demanding(1.0));
    fixture.run(&web, 2 * PREEMPT_AFTER);
    assert!(fixture.victims.is_empty());
    fixture.cluster.register(Some(&awaited), "mem:1", Default::default(), Vec::new(), "boot-1");
    fixture.run(&web, 2 * PREEMPT_AFTER);
    assert_eq!(fixture.victims, ["0.3"]);
}

#[test]
fn spares_task_with_persistent_volume() {
    let mut cluster = Cluster::new();
    let (stream, batch) = cluster.framework(in_role("batch"));
    let (link, agent) = cluster.agent("cpus:2;disk(batch):1");
    cluster.advance(STEP);
    let offer = cluster.take_offers(stream).remove(0);

    let disk = offer.resources.iter().find(|resource| resource.name == "disk").unwrap();
    let volume = v1::Resource { disk: super::operations::volume("v", 1).disk, ..disk.clone() };
    let mut database = task("database", &agent, "cpus:1");
    database.resources.push(volume.clone());
    let create = Operation {
        r#type: Some(operation::Type::Create as i32),
        create: Some(operation::Create { volumes: vec![volume] }),
        ..Operation::default()
    };
    let launch = Operation {
        r#type: Some(operation::Type::Launch as i32),
        launch: Some(operation::Launch {
            task_infos: vec![task("plain", &agent, "cpus:1"), database],
        }),
        ..Operation::default()
    };

    cluster.accept(stream, &batch, &[&offer], vec![create, launch]);
    let quotas = vec![preemptible(NONE), quota("web", 2.0, NONE)];
    assert_done(&mut cluster, OperatorCommand::UpdateQuotas { quotas, force: true });

    let mut fixture = Fixture { cluster, links: vec![link], batch, victims: Vec::new() };
    let web = fixture.cluster.framework(demanding(1.0));
    assert_eq!(fixture.run(&web, 4 * PREEMPT_AFTER), 1);
    assert_eq!(fixture.victims, ["plain"]);
}

#[test]
fn evicts_nothing_on_a_suspect_that_the_framework_avoids() {
    let mut fixture = Fixture::new(1, preemptible(0.0), 1.0);
    set_suspect(&mut fixture.cluster, fixture.links[0], true);
    let web = fixture.cluster.framework(opted_in(demanding(1.0)));
    fixture.run(&web, PREEMPT_AFTER * 3);
    assert!(fixture.victims.is_empty());
    set_suspect(&mut fixture.cluster, fixture.links[0], false);
    assert_eq!(fixture.run(&web, PREEMPT_AFTER * 10), 1);
}

#[test]
fn overcommitted_agent_has_no_victims() {
    let mut fixture = Fixture::new(1, preemptible(0.0), 1.0);
    let agent = fixture.cluster.registry.agents.keys().next().unwrap().to_string();
    let tasks = Vec::from_iter((0..4).map(|index| AgentTask {
        framework_id: fixture.batch.value.clone(),
        task_info: task(&format!("0.{index}"), &agent, "cpus:1").encode_to_vec().into(),
        ..AgentTask::default()
    }));
    let last_launch = LaunchPosition { term: 1, sequence: 4 };
    let (link, _) = fixture.cluster.register(Some(&agent), "cpus:2", last_launch, tasks, "boot-1");
    fixture.links = vec![link];

    let web = fixture.cluster.framework(demanding(1.0));
    assert_eq!(fixture.run(&web, PREEMPT_AFTER * 2), 0);
    assert!(fixture.victims.is_empty(), "{:?}", fixture.victims);
}
