//! Limits on the memory and the work that operations cause.

use super::*;

fn reserve_all(resources: Vec<v1::Resource>) -> Operation {
    let mut operation = reserve("cpus:1");
    operation.reserve.get_or_insert_default().resources = resources;
    operation
}

/// Returns a RESERVE with `count` labels that have this key.
fn labelled(key: &str, count: usize) -> Operation {
    let mut resources = reserved("cpus:0.001");
    let labels = vec![v1::Label { key: key.to_owned(), value: None }; count];
    resources[0].reservations[0].labels = Some(v1::Labels { labels });
    reserve_all(resources)
}

fn is_too_large(mut fixture: Fixture, operations: Vec<Operation>) -> bool {
    let accept =
        Some(call::Accept { offer_ids: vec![fixture.offer.id], operations, filters: None });
    let answer = fixture
        .cluster
        .call(fixture.stream, &fixture.id, call::Type::Accept, |c| c.accept = accept);
    answer.is_err_and(|refusal| refusal.kind == RefusalKind::TooLarge)
}

#[test]
fn rejects_many_ranges_before_merging_them() {
    let mut resources = vec![reserved("ports:[1-1]").remove(0); 1000];
    let ranges = (0..1000).map(|n| v1::value::Range { begin: 2 * n, end: 2 * n });
    resources[0].ranges.get_or_insert_default().range = ranges.collect();
    let executor = Some(v1::ExecutorInfo { resources: resources.clone(), ..Default::default() });

    for operation in [
        reserve_all(resources.clone()),
        launch(v1::TaskInfo { resources: resources.clone(), ..Default::default() }),
        launch(v1::TaskInfo { executor, ..Default::default() }),
    ] {
        assert!(is_too_large(Fixture::new(), vec![operation]));
    }

    let mut fixture = Fixture::new();
    let answer = fixture.cluster.operate(&fixture.agent, reserve_all(resources));
    assert_eq!(answer.unwrap_err().kind, RefusalKind::TooLarge);
}

#[test]
fn work_limit_counts_empty_labels_that_the_call_adds() {
    let mut operations = vec![labelled("k", 1); 100];
    assert!(!is_too_large(Fixture::new(), operations.clone()));
    operations[0] = labelled("", 10_000);
    assert!(is_too_large(Fixture::new(), operations));
}

#[test]
fn work_limit_counts_all_resource_lists_of_an_operation() {
    let mut decoy = reserve_all(Vec::new());
    decoy.set_type(v1::offer::operation::Type::Create);
    decoy.create.get_or_insert_default().volumes = vec![volume("v", 1); 1000];
    assert!(is_too_large(Fixture::new(), vec![decoy; 3]));
}

#[test]
fn limits_reservation_labels_by_decoded_size() {
    let mut fixture = Fixture::new();
    let refused =
        fixture.cluster.operate(&fixture.agent, labelled("", 20_000)).expect_err("too large");
    assert!(refused.to_string().contains("the role 'web'"), "{refused}");

    // An earlier release accepted reservations with 50,000 labels, so an agent can already be over
    // the size limit. Operations on such an agent must still succeed.
    let mut total = crate::tests::cluster::resources("cpus:3.999;mem:1024;disk:1000");
    total.extend(labelled("", 50_000).reserve.expect("set").resources);
    let last = LaunchPosition::default();
    fixture.cluster.register_with(
        Some(&fixture.agent),
        AGENT,
        last,
        vec![],
        "boot-1",
        vec![],
        total,
    );
    fixture.cluster.operate(&fixture.agent, reserve("cpus:1")).expect("reserved");
}

#[test]
fn reconciles_a_repeated_operation_once() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![with_id(reserve("cpus:1"), "op")]);
    assert_eq!(fixture.reconcile(&[("op", None); 100]).len(), 1);
}

/// Several limits could refuse these operations, so the test checks which limit the error message
/// names.
#[test]
fn limits_memory_of_unacknowledged_operations() {
    let flood = |fixture: &mut Fixture, ids: std::ops::Range<usize>| {
        let framework = fixture.cluster.master.frameworks.iter().next().expect("one framework");
        let mut operation = labelled(&"k".repeat(500_000), 1);
        let resources = &mut operation.reserve.as_mut().expect("a RESERVE").resources;
        resources[0].reservations[0].principal.clone_from(&framework.info().principal);
        resources[0].reservations[0].role = framework.info().roles.first().cloned();
        let large = |id: usize| with_id(operation.clone(), &id.to_string());

        let mut statuses = Vec::new();
        for first in ids.step_by(10) {
            fixture.accept((first..first + 10).map(large).collect());
            statuses.extend(fixture.take_statuses());
            fixture.next_offer();
        }
        (fixture.take_sent(), statuses.pop().expect("a refusal").message().to_owned())
    };

    let mut fixture = Fixture::new();
    let (sent, refusal) = flood(&mut fixture, 0..40);
    assert_eq!(sent.len(), 34);
    assert!(refusal.contains("the framework has"), "{refusal}");

    fixture.finish(&sent[0], 1);
    fixture.acknowledge("0", 1);
    assert_eq!(flood(&mut fixture, 40..50).0.len(), 1, "an acknowledgement frees memory");

    fixture
        .cluster
        .call(fixture.stream, &fixture.id, call::Type::Teardown, |_| ())
        .expect("removed");
    fixture.stream = fixture.cluster.subscribe(capable_framework());
    fixture.id = fixture.take_events().remove(0).subscribed.expect("SUBSCRIBED").framework_id;
    fixture.next_offer();
    let (sent, refusal) = flood(&mut fixture, 0..10);
    assert_eq!(sent.len(), 0);
    assert!(refusal.contains("the principal has"), "{refusal}");

    fixture
        .cluster
        .call(fixture.stream, &fixture.id, call::Type::Teardown, |_| ())
        .expect("removed");
    // Use the role `batch` for the second principal, because `web` is too close to the per-role
    // size limit for another reservation of this size.
    let principal = Some("other".into());
    let roles = vec!["batch".into()];
    fixture.stream =
        fixture.cluster.subscribe(v1::FrameworkInfo { principal, roles, ..capable_framework() });
    fixture.id = fixture.take_events().remove(0).subscribed.expect("SUBSCRIBED").framework_id;
    fixture.next_offer();
    let (sent, refusal) = flood(&mut fixture, 0..20);
    assert_eq!(sent.len(), 17);
    assert!(refusal.contains("the agent has"), "{refusal}");

    let mut fixture = Fixture::new();
    *fixture.cluster.master.frameworks.budget_bytes_max() = 1 << 20;
    assert_eq!(flood(&mut fixture, 0..10).0.len(), 1, "the principal's budget");
}

#[test]
fn limits_memory_of_pending_operations_per_principal() {
    let mut fixture = Fixture::new();
    let large = labelled(&"k".repeat(500_000), 1);
    for _ in 0..34 {
        fixture.cluster.operate(&fixture.agent, large.clone()).expect("below the limit");
    }

    let refused =
        fixture.cluster.operate(&fixture.agent, reserve("cpus:1")).expect_err("at the limit");
    assert_eq!(refused.kind, RefusalKind::Conflict);
    assert!(refused.message.contains("bytes of"), "{refused}");
    let pending = fixture.take_sent();

    // The framework and the operator both lack a principal, so they share one limit on pending
    // operations.
    fixture.next_offer();
    fixture.accept(vec![reserve("cpus:1")]);
    assert!(fixture.take_sent().is_empty(), "an operation without an id is refused too");

    fixture
        .cluster
        .call(fixture.stream, &fixture.id, call::Type::Teardown, |_| ())
        .expect("removed");
    let principal = Some("other".to_owned());
    let mut resources = reserved("cpus:1");
    resources[0].reservations[0].principal.clone_from(&principal);
    fixture.stream =
        fixture.cluster.subscribe(v1::FrameworkInfo { principal, ..capable_framework() });
    fixture.id = fixture.take_events().remove(0).subscribed.expect("SUBSCRIBED").framework_id;
    fixture.next_offer();
    fixture.accept(vec![reserve_all(resources)]);
    assert_eq!(fixture.take_sent().len(), 1, "another principal is unaffected");

    fixture.finish(&pending[0], 1);
    fixture.cluster.operate(&fixture.agent, reserve("cpus:1")).expect("one operation has ended");
}

/// Returns a CREATE with enough volumes to reach the limit on pending volumes.
fn create_many() -> Operation {
    let mut operation = create(volume("0", 1));
    let volumes = (0..256).map(|number| volume(&number.to_string(), 1));
    operation.create.get_or_insert_default().volumes = volumes.collect();
    operation
}

#[test]
fn limits_pending_volumes_of_a_framework() {
    let mut fixture = Fixture::new();
    let excess = with_id(create(volume("v", 1)), "excess");
    fixture.accept(vec![reserve("disk:300"), create_many(), excess, reserve("cpus:1")]);
    assert_eq!(fixture.take_sent().len(), 3, "only the second CREATE is refused");
    let statuses = fixture.take_statuses();
    assert!(statuses[0].message().contains("256 volumes"), "{statuses:?}");
}

#[test]
fn limits_pending_volumes_of_an_operator_until_the_agent_confirms() {
    let mut fixture = Fixture::new();
    fixture.cluster.operate(&fixture.agent, reserve("disk:300")).expect("reserved");
    fixture.cluster.operate(&fixture.agent, create_many()).expect("created");
    let refused = fixture
        .cluster
        .operate(&fixture.agent, destroy(volume("0", 1)))
        .expect_err("the request should exceed the limit");
    assert_eq!(refused.kind, RefusalKind::Conflict);
    assert!(refused.message.contains("256 volumes"), "{refused}");

    let sent = fixture.take_sent();
    fixture.finish(&sent[0], 1);
    fixture.finish(&sent[1], 2);
    fixture.cluster.operate(&fixture.agent, destroy(volume("0", 1))).expect("destroyed");
}

#[test]
fn rejects_volume_whose_role_is_too_long_for_a_directory_name() {
    let create_in = |role: String| {
        let mut fixture = Fixture::new();
        let mut volume = volume("v", 1);
        volume.reservations[0].role = Some(role);
        let disk = v1::Resource { disk: None, ..volume.clone() };
        fixture.cluster.operate(&fixture.agent, reserve_all(vec![disk])).expect("reserved");
        fixture.cluster.operate(&fixture.agent, create(volume))
    };

    create_in("r".repeat(255)).expect("created");
    let refused = create_in(format!("eng/{}", "r".repeat(252))).expect_err("too long");
    assert_eq!(refused.kind, RefusalKind::Invalid);
    assert!(refused.message.contains("256 bytes"), "{refused}");
}

#[test]
fn operations_keep_the_creator_and_path_of_an_existing_volume() {
    let mut forged = volume("v", 100);
    let disk = forged.disk.as_mut().expect("a disk");
    disk.persistence.as_mut().expect("a volume").principal = Some("mallory".to_owned());
    disk.volume.as_mut().expect("a mount").container_path = "elsewhere".to_owned();

    for operation in [grow(forged.clone(), 50), destroy(forged)] {
        let mut fixture = Fixture::new();
        fixture.accept(vec![reserve("disk:200"), create(volume("v", 100)), operation]);
        let sent = fixture.take_sent();
        assert_eq!(sent.len(), 3);
        let last = format!("{:?}", sent[2]);
        assert!(!last.contains("mallory") && !last.contains("elsewhere"), "{last}");
    }
}

#[test]
fn work_limit_counts_the_tasks_that_each_destroy_scans() {
    let mut operations = vec![destroy(volume("v", 1)); 1000];
    assert!(!is_too_large(Fixture::new(), operations.clone()));
    operations.extend(vec![launch(v1::TaskInfo::default()); 1000]);
    assert!(is_too_large(Fixture::new(), operations));
}

#[test]
fn work_limit_counts_the_shared_volumes_that_each_destroy_scans() {
    let mut fixture = Fixture::new();
    let volumes = Vec::from_iter((0..100).map(|number| shared(&number.to_string(), 1)));
    let mut create_all = create(shared("0", 1));
    create_all.create.get_or_insert_default().volumes.clone_from(&volumes);

    let mut operations = vec![reserve("disk:300"), create_all];
    operations.extend((0..100).map(|number| {
        let mut task = task(&format!("t{number}"), &fixture.agent, "cpus:0.01;mem:1");
        task.resources.extend_from_slice(&volumes);
        launch(task)
    }));
    fixture.accept(operations);
    fixture.next_offer();

    assert!(is_too_large(fixture, vec![destroy(volume("v", 1)); 100]));
}

#[test]
fn work_limit_counts_the_reservations_that_each_launch_scans() {
    let with_labels_in = |role: &str| {
        let mut resources = labelled("", 9000).reserve.expect("a RESERVE").resources;
        resources[0].reservations[0].role = Some(role.to_owned());
        let mut fixture = Fixture::new();
        fixture.cluster.operate(&fixture.agent, reserve_all(resources)).expect("reserved");
        fixture.next_offer();
        fixture
    };
    let launches = |count: usize| vec![launch(v1::TaskInfo::default()); count];
    assert!(!is_too_large(with_labels_in("web"), launches(100)));
    assert!(is_too_large(with_labels_in("web"), launches(300)));

    let empty_group = Operation { launch_group: Some(Box::default()), ..Operation::default() };
    assert!(is_too_large(with_labels_in("web"), vec![empty_group; 300]));
    assert!(is_too_large(Fixture::new(), [vec![labelled("", 9000)], launches(300)].concat()));

    assert!(!is_too_large(with_labels_in("batch"), launches(300)));
    let shared_volume_launch =
        launch(v1::TaskInfo { resources: vec![shared("v", 1)], ..Default::default() });
    assert!(is_too_large(with_labels_in("batch"), vec![shared_volume_launch; 300]));
}

#[test]
fn limits_operation_status_of_an_agent() {
    use mezzo_proto::internal::v1::OperationUpdate;
    use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;

    let mut fixture = Fixture::new();
    fixture.accept(vec![with_id(reserve("cpus:1"), "op")]);

    let status = v1::OperationStatus {
        state: OperationState::OperationFinished as i32,
        message: Some("m".repeat(100_000)),
        uuid: Some(v1::Uuid { value: vec![1; 100_000].into() }),
        agent_id: Some(v1::AgentId { value: "a".repeat(100_000) }),
        ..v1::OperationStatus::default()
    };
    let operation_uuid = fixture.take_sent().remove(0).operation_uuid;
    let update = OperationUpdate { operation_uuid, status: Some(status), ..Default::default() };
    fixture.cluster.send_from_agent(fixture.link, ToMaster::OperationUpdate(Box::new(update)));

    let operation = fixture.cluster.master.operations.iter().next().expect("not acknowledged");
    assert!(operation.ended());
    assert!(mezzo_proto::memory_of(operation.latest()) < 10_000);
}
