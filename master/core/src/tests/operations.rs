//! Reservations and volumes, from an ACCEPT or operator call to the acknowledged terminal status.

mod limits;
mod quota;
mod rescinding;

use std::time::Duration;

use mezzo_authorization::Acls;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentOperation, ApplyOperation, LaunchPosition};
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::Capability;
use mezzo_proto::v1::framework_info::capability::Type as CapabilityType;
use mezzo_proto::v1::offer::Operation;
use mezzo_proto::v1::scheduler::{Event, call};
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{OperationState, TaskState};
use mezzo_types::{ResourceOperation, Resources};

use super::cluster::{Cluster, framework_info, task};
use crate::{Answer, Input, LinkId, RefusalKind, StreamId};

const AGENT: &str = "cpus:4;mem:1024;disk:1000";

/// A framework in role `web` with all capabilities that these tests need.
fn capable_framework() -> v1::FrameworkInfo {
    let capability = |kind: CapabilityType| Capability { r#type: Some(kind as i32) };
    let mut info = framework_info(true);
    info.roles = vec!["web".to_owned()];
    info.capabilities.extend([
        capability(CapabilityType::MultiRole),
        capability(CapabilityType::ReservationRefinement),
        capability(CapabilityType::SharedResources),
    ]);
    info
}

struct Fixture {
    cluster: Cluster,
    stream: StreamId,
    id: v1::FrameworkId,
    link: LinkId,
    agent: String,
    offer: v1::Offer,
    /// Offers that [`Fixture::take_events`] set aside for [`Fixture::next_offer`].
    offers: Vec<v1::Offer>,
}

impl Fixture {
    /// Sets up one framework and one agent, with an offer of all the agent's resources.
    fn new() -> Fixture {
        let mut cluster = Cluster::new();
        let (link, agent) = cluster.agent(AGENT);
        let (stream, id) = cluster.framework(capable_framework());
        let offer = v1::Offer::default();
        let offers = Vec::new();
        let mut fixture = Fixture { cluster, stream, id, link, agent, offer, offers };
        fixture.next_offer();
        fixture
    }

    /// Advances the time until all decline filters have expired, and returns the next offer's
    /// resources.
    fn next_offer(&mut self) -> Resources {
        self.cluster.advance(Duration::from_secs(6));
        self.take_events();
        self.offer = self.offers.pop().expect("an offer");
        assert!(self.offers.is_empty(), "one offer: {:?}", self.offers);
        Resources::from_proto(&self.offer.resources).expect("valid").unallocated()
    }

    /// Takes the new events, keeping their offers for [`Self::next_offer`].
    fn take_events(&mut self) -> Vec<Event> {
        let events = self.cluster.take_events(self.stream);
        for event in &events {
            if let Some(rescind) = &event.rescind {
                self.offers.retain(|offer| offer.id != rescind.offer_id);
            }
            self.offers.extend(event.offers.iter().flat_map(|offers| offers.offers.clone()));
        }
        events
    }

    /// Takes the new events, and returns whether an offer was rescinded.
    fn saw_rescind(&mut self) -> bool {
        self.take_events().iter().any(|event| event.rescind.is_some())
    }

    fn set_acls(&mut self, acls: &str) {
        self.cluster.input(Input::Acls(acls.parse::<Acls>().expect("valid").into()));
    }

    /// Takes the new operation statuses.
    fn take_statuses(&mut self) -> Vec<v1::OperationStatus> {
        let events = self.take_events().into_iter();
        events.filter_map(|event| Some(event.update_operation_status?.status)).collect()
    }

    fn accept(&mut self, operations: Vec<Operation>) {
        let offer = self.offer.clone();
        self.cluster.accept(self.stream, &self.id, &[&offer], operations);
    }

    /// Takes the operations sent to the agent, discarding other messages.
    fn take_sent(&mut self) -> Vec<ApplyOperation> {
        let messages = self.cluster.take_messages(self.link);
        let apply = |message| match message {
            ToAgent::ApplyOperation(apply) => Some(*apply),
            _ => None,
        };
        messages.into_iter().filter_map(apply).collect()
    }

    fn finish(&mut self, operation: &ApplyOperation, uuid: u8) {
        let finished = OperationState::OperationFinished;
        self.cluster.operation_update(self.link, &operation.operation_uuid, finished, uuid);
    }

    fn acknowledge(&mut self, id: &str, uuid: u8) {
        let acknowledge = call::AcknowledgeOperationStatus {
            agent_id: Some(v1::AgentId { value: self.agent.clone() }),
            operation_id: v1::OperationId { value: id.to_owned() },
            uuid: vec![uuid; 16].into(),
            ..Default::default()
        };
        let kind = call::Type::AcknowledgeOperationStatus;
        let result = self.cluster.call(self.stream, &self.id, kind, |call| {
            call.acknowledge_operation_status = Some(acknowledge);
        });
        assert_eq!(result, Ok(Answer::Accepted));
    }

    fn reconcile(&mut self, operations: &[(&str, Option<&str>)]) -> Vec<v1::OperationStatus> {
        self.take_events();

        let operations = operations
            .iter()
            .map(|(id, agent)| call::reconcile_operations::Operation {
                operation_id: v1::OperationId { value: (*id).to_owned() },
                agent_id: agent.map(|value| v1::AgentId { value: value.to_owned() }),
                resource_provider_id: None,
            })
            .collect();

        let kind = call::Type::ReconcileOperations;
        let result = self.cluster.call(self.stream, &self.id, kind, |call| {
            call.reconcile_operations = Some(call::ReconcileOperations { operations });
        });
        assert_eq!(result, Ok(Answer::Accepted));
        self.take_statuses()
    }

    /// Fails over to a new master and resubscribes the framework.
    fn fail_over(mut self) -> Fixture {
        self.cluster = self.cluster.fail_over();
        let info = v1::FrameworkInfo { id: Some(self.id.clone()), ..capable_framework() };
        self.stream = self.cluster.subscribe(info);
        self.offers.clear();
        self.take_events();
        self
    }
}

/// Resources in the text syntax, dynamically reserved for `web`.
fn reserved(text: &str) -> Vec<v1::Resource> {
    let mut resources = super::cluster::resources(text);
    for resource in &mut resources {
        resource.reservations.push(v1::resource::ReservationInfo {
            r#type: Some(v1::resource::reservation_info::Type::Dynamic as i32),
            role: Some("web".to_owned()),
            ..Default::default()
        });
    }
    resources
}

pub(super) fn volume(id: &str, mb: u32) -> v1::Resource {
    let mut volume = reserved(&format!("disk:{mb}")).remove(0);
    volume.disk = Some(Box::new(v1::resource::DiskInfo {
        persistence: Some(v1::resource::disk_info::Persistence {
            id: id.to_owned(),
            principal: None,
        }),
        volume: Some(v1::Volume {
            mode: v1::volume::Mode::Rw as i32,
            container_path: "data".to_owned(),
            ..Default::default()
        }),
        source: None,
    }));
    volume
}

fn shared(id: &str, mb: u32) -> v1::Resource {
    v1::Resource { shared: Some(Default::default()), ..volume(id, mb) }
}

fn operation_of_type(kind: v1::offer::operation::Type) -> Operation {
    Operation { r#type: Some(kind as i32), ..Operation::default() }
}

fn reserve(text: &str) -> Operation {
    let resources = reserved(text);
    let body = v1::offer::operation::Reserve { source: Vec::new(), resources };
    Operation { reserve: Some(body), ..operation_of_type(v1::offer::operation::Type::Reserve) }
}

fn unreserve(text: &str) -> Operation {
    let body = v1::offer::operation::Unreserve { resources: reserved(text) };
    Operation { unreserve: Some(body), ..operation_of_type(v1::offer::operation::Type::Unreserve) }
}

fn create(volume: v1::Resource) -> Operation {
    let body = v1::offer::operation::Create { volumes: vec![volume] };
    Operation { create: Some(body), ..operation_of_type(v1::offer::operation::Type::Create) }
}

fn destroy(volume: v1::Resource) -> Operation {
    let body = v1::offer::operation::Destroy { volumes: vec![volume] };
    Operation { destroy: Some(body), ..operation_of_type(v1::offer::operation::Type::Destroy) }
}

fn grow(volume: v1::Resource, mb: u32) -> Operation {
    let addition = reserved(&format!("disk:{mb}")).remove(0);
    let body = v1::offer::operation::GrowVolume { volume, addition };
    Operation {
        grow_volume: Some(Box::new(body)),
        ..operation_of_type(v1::offer::operation::Type::GrowVolume)
    }
}

fn launch(task: v1::TaskInfo) -> Operation {
    let body = v1::offer::operation::Launch { task_infos: vec![task] };
    Operation { launch: Some(body), ..operation_of_type(v1::offer::operation::Type::Launch) }
}

fn with_id(mut operation: Operation, id: &str) -> Operation {
    operation.id = Some(v1::OperationId { value: id.to_owned() });
    operation
}

/// Returns a task that uses these resources.
fn task_using(id: &str, agent: &str, resources: Vec<v1::Resource>) -> v1::TaskInfo {
    v1::TaskInfo { resources, ..task(id, agent, "cpus:1") }
}

#[test]
fn operation_results_are_usable_in_same_accept() {
    let mut fixture = Fixture::new();
    let log_len = fixture.cluster.log.len();
    let mut resources = reserved("cpus:1");
    resources.push(volume("v", 100));
    fixture.accept(vec![
        reserve("cpus:1;disk:200"),
        create(volume("v", 100)),
        launch(task_using("t", &fixture.agent.clone(), resources)),
    ]);

    let committed = &fixture.cluster.log[log_len..];
    let kinds: Vec<_> = committed.iter().map(|c| c.command.clone()).collect();
    let [Some(CommandKind::PlaceTasks(tasks)), Some(CommandKind::PutOperations(operations))] =
        kinds.as_slice()
    else {
        panic!("{kinds:?}")
    };

    let sent = fixture.cluster.to_agents.remove(&fixture.link).expect("messages");
    let mut positions: Vec<u64> = Vec::new();
    for (message, after) in &sent {
        assert_eq!(
            after.0,
            (log_len + 2) as u64,
            "each message waits for both entries: {message:?}"
        );
        let position = match message {
            ToAgent::ApplyOperation(apply) => apply.position,
            ToAgent::RunTask(run) => run.position,
            other => panic!("{other:?}"),
        };
        positions.push(position.expect("a position").sequence);
    }
    assert_eq!(positions, [1, 2, 3], "operations and launches share one sequence");
    assert_eq!(tasks.placements[0].launch_sequence, 3);
    assert_eq!(operations.operations[1].launch_sequence, 2);

    let remaining = fixture.next_offer();
    assert_eq!(remaining.to_string(), "cpus:3; disk:800; disk(dynamic web):100; mem:1024");
    assert!(fixture.take_statuses().is_empty(), "an operation without an id gets no status");
}

#[test]
fn operation_results_bypass_decline_filter() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![reserve("cpus:2")]);
    fixture.cluster.advance(Duration::from_millis(200));
    let offers = fixture.cluster.take_offers(fixture.stream);
    let offered = Resources::from_proto(&offers[0].resources).expect("valid").unallocated();
    // The ACCEPT implicitly declined its unused resources. They are offered again at once, because
    // the new offer also has the reservation, and a decline filter blocks only offers that add
    // nothing to the declined resources.
    assert_eq!(offered.to_string(), "cpus:2; cpus(dynamic web):2; disk:1000; mem:1024");
}

#[test]
fn resized_volumes_are_unusable_in_same_accept() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![reserve("disk:300"), create(volume("v", 100))]);
    fixture.next_offer();

    let agent = fixture.agent.clone();
    fixture.accept(vec![
        grow(volume("v", 100), 50),
        with_id(destroy(volume("v", 150)), "early"),
        launch(task_using("t", &agent, vec![volume("v", 150)])),
    ]);

    let events = fixture.take_events();
    let refused = events.iter().find_map(|e| e.update_operation_status.clone()).expect("an event");
    assert_eq!(refused.status.state(), OperationState::OperationError);
    let task_status = events.iter().find_map(|e| e.update.clone()).expect("an event").status;
    assert_eq!(
        (task_status.state(), task_status.reason()),
        (TaskState::TaskError, Reason::TaskInvalid)
    );

    let offer = fixture.next_offer();
    assert_eq!(
        offer.to_string(),
        "cpus:4; disk:700; disk(dynamic web):150; disk(dynamic web)[volume v]:150; mem:1024"
    );
}

#[test]
fn invalid_operations_with_id_get_specific_errors() {
    let for_role = |role: String| {
        let mut operation = reserve("cpus:1");
        let reservations = &mut operation.reserve.as_mut().expect("set").resources[0].reservations;
        reservations[0].role = Some(role);
        operation
    };

    let cases = [
        (reserve("cpus:5"), "the operation needs cpus:5, but only cpus:4 is available"),
        (for_role("r".repeat(2000)), "role of 2000 bytes is too long"),
        (
            for_role("ops".to_owned()),
            "is to be reserved for role 'ops' but was offered to role 'web'",
        ),
        (unreserve("cpus:1"), "the operation needs cpus(dynamic web):1"),
        (destroy(volume("v", 10)), "the agent has no persistent volume"),
        (operation_of_type(v1::offer::operation::Type::CreateDisk), "needs a resource provider"),
        (operation_of_type(v1::offer::operation::Type::DestroyDisk), "needs a resource provider"),
        (operation_of_type(v1::offer::operation::Type::Reserve), "it has no 'reserve'"),
    ];

    for (operation, expected) in cases {
        let mut fixture = Fixture::new();
        fixture.accept(vec![with_id(operation.clone(), "op")]);
        let statuses = fixture.take_statuses();
        let [status] = statuses.as_slice() else { panic!("{operation:?}: {statuses:?}") };
        assert_eq!(status.state(), OperationState::OperationError, "{status:?}");
        assert!(status.message().contains(expected), "{:?} lacks {expected}", status.message());
        assert_eq!(status.uuid, None, "the status needs no acknowledgement");
        assert!(fixture.take_sent().is_empty(), "nothing reaches the agent");
    }
}

#[test]
fn audits_each_operation_with_its_outcome() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![reserve("cpus:1"), destroy(volume("v", 10))]);

    let audited = fixture
        .cluster
        .decisions
        .iter()
        .map(|decision| (decision.description.clone(), decision.outcome.is_ok()));
    let expected = [
        (format!("RESERVE cpus(dynamic web):1 on {}", fixture.agent), true),
        (format!("DESTROY disk(dynamic web)[volume v]:10 on {}", fixture.agent), false),
    ];
    assert_eq!(Vec::from_iter(audited), expected);
}

#[test]
fn rejects_destroying_used_volume_and_duplicate_ids() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent.clone();
    fixture.accept(vec![
        reserve("disk:300"),
        create(shared("v", 100)),
        launch(task_using("t", &agent, vec![shared("v", 100)])),
        launch(task_using("u", &agent, vec![shared("v", 100)])),
        with_id(destroy(shared("v", 100)), "used"),
        with_id(create(volume("v", 50)), "taken"),
        with_id(reserve("cpus:1"), "twice"),
        with_id(reserve("cpus:1"), "twice"),
    ]);

    let statuses: Vec<_> =
        fixture.take_statuses().into_iter().map(|s| s.message.unwrap_or_default()).collect();
    assert_eq!(statuses.len(), 3, "{statuses:?}");
    assert!(statuses[0].contains("a task uses the persistent volume"), "{}", statuses[0]);
    assert!(statuses[1].contains("the persistence id 'v' is in use"), "{}", statuses[1]);
    assert!(statuses[2].contains("operation id 'twice' is in use"), "{}", statuses[2]);

    // A shared volume in use is still offered, as a single copy.
    let offer = fixture.next_offer();
    assert!(offer.to_string().contains("[volume v]<shared>:100"), "{offer}");
    assert!(!offer.to_string().contains("x2"), "{offer}");

    for task in ["t", "u"] {
        fixture.cluster.update(fixture.link, &fixture.id.clone(), task, TaskState::TaskFinished, 1);
    }
    fixture.accept(vec![with_id(destroy(shared("v", 100)), "unused")]);
    assert!(fixture.take_statuses().is_empty());
    let offer = fixture.next_offer();
    assert_eq!(
        offer.to_string(),
        "cpus:3; cpus(dynamic web):1; disk:700; disk(dynamic web):300; mem:1024"
    );
}

#[test]
fn operation_status_is_resent_until_acknowledged() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![with_id(reserve("cpus:1"), "op")]);
    let sent = fixture.take_sent();
    assert_eq!(sent[0].info.as_ref().and_then(|i| i.id.clone()).expect("an id").value, "op");

    fixture.finish(&sent[0], 7);
    let statuses = fixture.take_statuses();
    assert_eq!(statuses[0].state(), OperationState::OperationFinished);
    assert_eq!(statuses[0].operation_id.clone().expect("an id").value, "op");
    assert!(
        fixture.cluster.take_messages(fixture.link).is_empty(),
        "the agent gets no acknowledgement before the framework sends it"
    );

    // The status is resent when the framework resubscribes.
    let info = v1::FrameworkInfo { id: Some(fixture.id.clone()), ..capable_framework() };
    fixture.stream = fixture.cluster.subscribe(info);
    let statuses = fixture.take_statuses();
    assert_eq!(statuses.len(), 1, "{statuses:?}");

    fixture.acknowledge("op", 8);
    assert_eq!(fixture.cluster.registry.operations.len(), 1, "a wrong uuid acknowledges nothing");

    fixture.acknowledge("op", 7);
    assert!(fixture.cluster.registry.operations.is_empty());
    let messages = fixture.cluster.to_agents.remove(&fixture.link).expect("a message");
    let (ToAgent::AcknowledgeOperation(acknowledged), after) = &messages[0] else {
        panic!("{messages:?}")
    };
    assert_eq!(acknowledged.operation_uuid, sent[0].operation_uuid);
    assert_eq!(
        after.0,
        fixture.cluster.log.len() as u64,
        "the acknowledgement waits until the operation's removal is committed"
    );

    // The acknowledgement was lost, so the agent resends the status.
    fixture.finish(&sent[0], 7);
    assert!(fixture.take_statuses().is_empty());
    let messages = fixture.cluster.take_messages(fixture.link);
    assert!(matches!(messages.as_slice(), [ToAgent::AcknowledgeOperation(_)]), "{messages:?}");
}

#[test]
fn master_acknowledges_operations_without_id() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![reserve("cpus:1")]);
    let sent = fixture.take_sent();
    assert_eq!(fixture.cluster.registry.operations.len(), 1);

    fixture.finish(&sent[0], 7);
    assert!(fixture.take_statuses().is_empty());
    assert!(fixture.cluster.registry.operations.is_empty());
    let messages = fixture.cluster.take_messages(fixture.link);
    assert!(matches!(messages.as_slice(), [ToAgent::AcknowledgeOperation(_)]), "{messages:?}");

    let record = fixture.cluster.registry.agents.values().next().expect("one agent");
    let total = Resources::from_proto(&record.total_resources).expect("valid");
    assert_eq!(total.to_string(), "cpus:3; cpus(dynamic web):1; disk:1000; mem:1024");
}

#[test]
fn failed_operation_rolls_back_agent_total() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent.clone();
    fixture.accept(vec![
        with_id(reserve("cpus:2;disk:10"), "first"),
        with_id(create(volume("v", 10)), "second"),
        launch(task_using("t", &agent, reserved("cpus:1"))),
    ]);
    let sent = fixture.take_sent();

    let failed = OperationState::OperationFailed;
    fixture.cluster.operation_update(fixture.link, &sent[0].operation_uuid, failed, 1);
    let statuses = fixture.take_statuses();
    assert_eq!(statuses[0].state(), failed);

    let dropped = OperationState::OperationDropped;
    fixture.cluster.operation_update(fixture.link, &sent[1].operation_uuid, dropped, 2);
    // The task was launched on a reservation that failed. The resources that the task holds are
    // offered again only after the agent reports that the task has ended.
    fixture.cluster.update(fixture.link, &fixture.id.clone(), "t", TaskState::TaskDropped, 3);
    let offer = fixture.next_offer();
    assert_eq!(offer.to_string(), "cpus:4; disk:1000; mem:1024");
}

#[test]
fn reconciliation_reports_operation_states() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent.clone();
    fixture.accept(vec![with_id(reserve("cpus:1"), "op"), reserve("cpus:1")]);
    let states = |statuses: Vec<v1::OperationStatus>| -> Vec<String> {
        statuses.iter().map(|s| s.state().as_str_name().replace("OPERATION_", "")).collect()
    };

    assert_eq!(
        states(fixture.reconcile(&[])),
        ["PENDING"],
        "only operations with an id are reconciled"
    );
    let requested =
        [("op", None), ("no", Some(agent.as_str())), ("no", None), ("no", Some("c-S99"))];
    assert_eq!(states(fixture.reconcile(&requested)), ["PENDING", "UNKNOWN", "UNKNOWN", "UNKNOWN"]);

    let sent = fixture.take_sent();
    fixture.finish(&sent[0], 1);
    assert_eq!(states(fixture.reconcile(&[("op", None)])), ["FINISHED"]);

    let mut fixture = fixture.fail_over();
    assert_eq!(states(fixture.reconcile(&[("op", None)])), ["RECOVERING"]);
    assert_eq!(states(fixture.reconcile(&[("no", Some(&agent))])), ["RECOVERING"]);

    fixture.cluster.advance(Duration::from_secs(601));
    assert_eq!(states(fixture.reconcile(&[("op", None)])), ["UNREACHABLE"]);
    assert_eq!(states(fixture.reconcile(&[("no", Some(&agent))])), ["UNREACHABLE"]);
}

#[test]
fn an_operation_that_never_arrived_is_dropped_once() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent.clone();
    fixture.accept(vec![
        with_id(reserve("cpus:1"), "arrived"),
        with_id(reserve("cpus:1"), "lost"),
        with_id(reserve("cpus:1"), "stopped"),
    ]);
    let sent = fixture.take_sent();

    // The agent tells the next leader that it has received only the first operation.
    let mut fixture = fixture.fail_over();
    let finished = v1::OperationStatus {
        state: OperationState::OperationFinished as i32,
        ..v1::OperationStatus::default()
    };
    let reported = AgentOperation {
        operation_uuid: sent[0].operation_uuid.clone(),
        latest: Some(finished),
        ..AgentOperation::default()
    };
    let mut total = super::cluster::resources("cpus:3;mem:1024;disk:1000");
    total.extend(reserved("cpus:1"));
    let last = LaunchPosition { term: 1, sequence: 1 };

    let (link, _) = fixture.cluster.register_with(
        Some(&agent),
        AGENT,
        last,
        vec![],
        "boot-1",
        vec![reported],
        total,
    );
    fixture.link = link;

    let statuses = fixture.take_statuses();
    let dropped: Vec<_> = statuses
        .iter()
        .map(|s| (s.operation_id.clone().unwrap_or_default().value, s.state()))
        .collect();
    let state = OperationState::OperationDropped;
    assert_eq!(dropped, [("lost".to_owned(), state), ("stopped".to_owned(), state)]);
    assert_eq!(
        fixture.cluster.registry.operations.len(),
        1,
        "dropped operations are removed from the registry"
    );

    let offer = fixture.next_offer();
    assert_eq!(offer.to_string(), "cpus:3; cpus(dynamic web):1; disk:1000; mem:1024");

    fixture.finish(&sent[0], 1);
    assert_eq!(fixture.take_statuses().len(), 1);
    fixture.acknowledge("arrived", 1);
    assert!(fixture.cluster.registry.operations.is_empty());
}

#[test]
fn rejects_agent_total_with_changed_quantities() {
    let mut cluster = Cluster::new();
    let link = LinkId(77);
    let mut info = v1::AgentInfo { hostname: "h".to_owned(), ..Default::default() };
    info.resources = super::cluster::resources(AGENT);
    let register = mezzo_proto::internal::v1::Register {
        agent_info: Some(info),
        total_resources: super::cluster::resources("cpus:5"),
        ..Default::default()
    };

    cluster.send_from_agent(
        link,
        mezzo_proto::internal::v1::agent_to_master::Message::Register(Box::new(register)),
    );
    let messages = cluster.take_messages(link);
    let [ToAgent::Refused(refused)] = messages.as_slice() else { panic!("{messages:?}") };
    assert!(refused.message.contains("must not change the amounts"), "{}", refused.message);
}

#[test]
fn maintenance_ends_the_operations_of_its_agents() {
    use super::operator_commands::{assert_done, machine, schedule};
    let mut fixture = Fixture::new();
    fixture.accept(vec![with_id(reserve("cpus:1"), "op")]);
    assert_done(&mut fixture.cluster, schedule(&["host"], 100));
    assert_done(
        &mut fixture.cluster,
        crate::OperatorCommand::StartMaintenance(vec![machine("host")]),
    );
    let states = Vec::from_iter(fixture.take_statuses().iter().map(|status| status.state()));
    assert_eq!(states, [OperationState::OperationUnknown]);
    assert!(fixture.cluster.registry.operations.is_empty());
}

#[test]
fn marking_agent_gone_ends_its_operations() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![with_id(reserve("cpus:1"), "op"), reserve("cpus:1")]);
    let request = crate::RequestId(9_999);
    let agent = fixture.agent.as_str().into();
    fixture.cluster.input(Input::MarkAgentGone { request, agent });
    let statuses = fixture.take_statuses();
    assert_eq!(statuses.len(), 1);
    assert_eq!(statuses[0].state(), OperationState::OperationGoneByOperator);
    assert!(fixture.cluster.registry.operations.is_empty());
}

#[test]
fn master_acknowledges_operations_of_removed_framework() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![with_id(reserve("cpus:1"), "told"), with_id(reserve("cpus:1"), "flying")]);
    let sent = fixture.take_sent();
    fixture.finish(&sent[0], 1);

    let result = fixture.cluster.call(fixture.stream, &fixture.id, call::Type::Teardown, |_| {});
    assert_eq!(result, Ok(Answer::Accepted));
    let messages = fixture.cluster.take_messages(fixture.link);
    assert!(messages.iter().any(|m| matches!(m, ToAgent::AcknowledgeOperation(_))), "{messages:?}");

    fixture.finish(&sent[1], 2);
    assert!(fixture.cluster.registry.operations.is_empty());
    let messages = fixture.cluster.take_messages(fixture.link);
    assert!(messages.iter().any(|m| matches!(m, ToAgent::AcknowledgeOperation(_))), "{messages:?}");
}

#[test]
fn operator_operation_rescinds_needed_offers() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent.clone();

    let result = fixture.cluster.operate(&agent, reserve("cpus:1"));
    assert_eq!(result, Ok(Answer::Accepted));
    let events = fixture.take_events();
    assert!(events.iter().any(|event| event.rescind.is_some()), "{events:?}");
    let sent = fixture.take_sent();
    assert_eq!((sent.len(), sent[0].framework_id.as_str()), (1, ""));
    assert_eq!(fixture.cluster.registry.operations.len(), 1, "committed");

    let offered = fixture.next_offer();
    assert_eq!(offered.to_string(), "cpus:3; cpus(dynamic web):1; disk:1000; mem:1024");

    fixture.finish(&sent[0], 1);
    assert!(
        fixture.cluster.registry.operations.is_empty(),
        "the master should acknowledge the operation itself"
    );
}

#[test]
fn invalid_operator_operations_get_specific_errors() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent.clone();
    let refused = |fixture: &mut Fixture, agent: &str, operation| {
        fixture.cluster.operate(agent, operation).expect_err("must be refused")
    };

    let unknown = refused(&mut fixture, "c-S9", reserve("cpus:1"));
    assert!(unknown.to_string().starts_with("No agent found with specified ID"), "{unknown}");
    assert_eq!(unknown.http_code(), 400);

    let invalid =
        refused(&mut fixture, &agent, operation_of_type(v1::offer::operation::Type::Reserve));
    assert_eq!(invalid.kind, RefusalKind::Invalid);
    assert!(invalid.message.contains("Invalid RESERVE operation"), "{invalid}");

    let too_much = refused(&mut fixture, &agent, reserve("cpus:5"));
    assert_eq!(too_much.http_code(), 409, "{too_much}");
    let events = fixture.take_events();
    assert!(events.is_empty(), "an impossible operation rescinds no offer: {events:?}");

    let tasks = vec![task("t", &agent, "cpus:3")];
    let offer = fixture.offer.clone();
    fixture.cluster.launch(fixture.stream, &fixture.id.clone(), &[&offer], tasks);
    let in_use = refused(&mut fixture, &agent, reserve("cpus:2"));
    assert_eq!(in_use.http_code(), 409);
    assert!(in_use.to_string().contains("in use by tasks or executors"), "{in_use}");

    let mut allocated = reserve("cpus:1");
    if let Some(reserve) = &mut allocated.reserve {
        reserve.resources[0].allocation_info =
            Some(v1::resource::AllocationInfo { role: Some("web".to_owned()) });
    }
    let allocated = refused(&mut fixture, &agent, allocated);
    assert_eq!(allocated.http_code(), 400, "{allocated}");
}

#[test]
fn rejects_launch_with_operation_id() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent.clone();
    fixture.accept(vec![with_id(launch(task("t", &agent, "cpus:1")), "op")]);
    let statuses = fixture.cluster.take_statuses(fixture.stream);
    assert_eq!(statuses[0].state(), TaskState::TaskError);
    assert!(statuses[0].message().contains("which LAUNCH cannot have"), "{statuses:?}");
}

#[test]
fn operation_round_trips_through_protobuf() {
    let operation = ResourceOperation::from_proto(&grow(volume("v", 10), 5)).expect("valid");
    assert_eq!(ResourceOperation::from_proto(&operation.to_proto()), Ok(operation));
}

/// Regression test: one ACCEPT with 700 operations, on an agent with 1,900 reservations, kept the
/// master busy for 15 seconds.
#[test]
fn limits_operations_per_accept_on_agent_with_many_volumes() {
    let mut fixture = Fixture::new();
    let mut total = super::cluster::resources("cpus:4;mem:1024;disk:100");
    total.extend((0..900).map(|number| volume(&number.to_string(), 1)));
    let last = LaunchPosition { term: 1, sequence: 1 };
    let agent = fixture.agent.clone();
    fixture.cluster.register_with(Some(&agent), AGENT, last, vec![], "boot-1", vec![], total);
    fixture.next_offer();

    let mut reserve_repeatedly = |times| {
        let accept = call::Accept {
            offer_ids: vec![fixture.offer.id.clone()],
            operations: vec![reserve("cpus:0.001"); times],
            ..call::Accept::default()
        };
        let stream = fixture.stream;
        let id = fixture.id.clone();
        fixture.cluster.call(stream, &id, call::Type::Accept, |call| call.accept = Some(accept))
    };

    let refused = reserve_repeatedly(40).unwrap_err();
    assert_eq!(refused.kind, RefusalKind::TooLarge);
    assert!(refused.message.contains("use several calls"), "{refused}");
    assert_eq!(reserve_repeatedly(20), Ok(Answer::Accepted));
}
