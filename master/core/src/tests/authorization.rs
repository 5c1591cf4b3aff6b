//! ACL checks for frameworks and operators.

use std::time::Duration;

use mezzo_authorization::Acls;
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{ResourceOperation, Resources, TaskId};

use super::cluster::{Cluster, framework_info, resources, task};
use crate::authorization::may_apply_operation;
use crate::{Input, Refusal, RefusalKind, RequestId, StreamId};

const ACLS: &str = r#"{
    "permissive": false,
    "register_frameworks": [{"principals": {"type": "ANY"}, "roles": {"values": ["*", "web"]}}],
    "run_tasks": [{"principals": {"values": ["ann"]}, "users": {"values": ["nobody"]}}],
    "teardown_frameworks": [{"principals": {"values": ["ops"]}, "framework_principals": {"values": ["ann"]}}],
    "reserve_resources": [{"principals": {"values": ["ann"]}, "roles": {"values": ["web"]}}],
    "unreserve_resources": [{"principals": {"values": ["ann"]}, "reserver_principals": {"values": ["ann"]}}],
    "create_volumes": [{"principals": {"values": ["ann"]}, "roles": {"values": ["web"]}}],
    "destroy_volumes": [{"principals": {"values": ["ann"]}, "creator_principals": {"values": ["ann"]}}]
}"#;

fn acls() -> Acls {
    ACLS.parse().expect("valid")
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::with(|config| config.root_submissions = true);
    cluster.input(Input::Acls(acls().into()));
    cluster
}

/// Subscribes a framework as `principal`, and returns its stream and id.
fn framework(cluster: &mut Cluster, principal: &str) -> (StreamId, v1::FrameworkId) {
    let stream = cluster.subscribe_as(Some(principal), framework_info(true));
    let first = cluster.take_subscription_result(stream);
    (stream, first.subscribed.expect("SUBSCRIBED").framework_id)
}

#[test]
fn rejects_subscription_to_unauthorized_role() {
    let mut cluster = cluster();
    #[expect(deprecated, reason = "the field of frameworks with one role")]
    let info = v1::FrameworkInfo { role: Some("db".to_owned()), ..framework_info(true) };
    let stream = cluster.subscribe_as(Some("ann"), info);
    let refused = cluster.take_events(stream).remove(0).error.expect("ERROR").message;
    assert_eq!(
        refused,
        "Not authorized: 'ann' may not register_frameworks with roles 'db', because no rule in \
         --acls allows it"
    );
    framework(&mut cluster, "ann");
}

#[test]
fn framework_without_roles_needs_permission_for_some_role() {
    let multi_role = v1::framework_info::capability::Type::MultiRole as i32;
    let capabilities = vec![v1::framework_info::Capability { r#type: Some(multi_role) }];
    let info = v1::FrameworkInfo { capabilities, ..framework_info(true) };
    let mut cluster = cluster();
    let stream = cluster.subscribe_as(Some("ann"), info.clone());
    let id = cluster.take_events(stream).remove(0).subscribed.expect("SUBSCRIBED").framework_id;

    cluster.input(Input::Acls(Acls::closed().into()));
    let log_len = cluster.log.len();
    let renamed =
        v1::FrameworkInfo { id: Some(id.clone()), name: "renamed".to_owned(), ..info.clone() };
    let updated = cluster.call(stream, &id, call::Type::UpdateFramework, |call| {
        let update =
            call::UpdateFramework { framework_info: renamed.clone(), ..Default::default() };
        call.update_framework = Some(Box::new(update));
    });
    assert_eq!(updated.unwrap_err().kind, RefusalKind::Denied);

    for info in [info, renamed] {
        let stream = cluster.subscribe_as(Some("ann"), info);
        let refused = cluster.take_events(stream).remove(0).error.expect("ERROR").message;
        assert!(refused.contains("may not register_frameworks"), "{refused}");
    }
    assert_eq!(cluster.log.len(), log_len);
}

#[test]
fn privileged_container_needs_permission_for_root() {
    let mut cluster = cluster();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = framework(&mut cluster, "ann");
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);

    let docker_task = |id, privileged| {
        let docker = v1::container_info::DockerInfo {
            image: "app".into(),
            privileged,
            ..Default::default()
        };
        let kind = v1::container_info::Type::Docker as i32;
        let container =
            v1::ContainerInfo { r#type: kind, docker: Some(docker), ..Default::default() };
        v1::TaskInfo { container: Some(container), ..task(id, &agent, "cpus:1;mem:64") }
    };

    cluster.launch(
        stream,
        &id,
        &[&offer],
        vec![docker_task("t1", Some(true)), docker_task("t2", None)],
    );
    let refused = cluster.take_statuses(stream);
    assert_eq!(refused.len(), 1, "{refused:?}");
    assert!(refused[0].message().contains("may not run_tasks with users 'root'"));
}

#[test]
fn rejects_task_with_unauthorized_user() {
    let mut cluster = cluster();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = framework(&mut cluster, "ann");
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);

    let mut as_root = task("t1", &agent, "cpus:1;mem:64");
    as_root.command.as_mut().expect("a command").user = Some("root".to_owned());
    let as_nobody = task("t2", &agent, "cpus:1;mem:64");
    cluster.launch(stream, &id, &[&offer], vec![as_root, as_nobody]);

    let refused = cluster.take_statuses(stream);
    assert_eq!(refused.len(), 1, "{refused:?}");
    assert_eq!(
        (refused[0].task_id.value.as_str(), refused[0].reason()),
        ("t1", Reason::TaskUnauthorized)
    );
    assert!(refused[0].message().contains("may not run_tasks with users 'root'"));
    assert_eq!(cluster.registry.placements.len(), 1, "the authorized task is launched");

    let audited = cluster
        .decisions
        .iter()
        .map(|decision| (decision.principal.as_deref(), decision.description.as_str()));
    let description = format!("LAUNCH task 't1' on {agent}");
    assert_eq!(Vec::from_iter(audited), [(Some("ann"), description.as_str())]);
}

#[test]
fn rejects_group_executor_with_unauthorized_user() {
    let framework = |user: &str| v1::FrameworkInfo {
        user: user.to_owned(),
        principal: Some("ann".to_owned()),
        ..framework_info(true)
    };

    for (user, executor_user, is_allowed) in
        [("nobody", None, true), ("nobody", Some("root"), false), ("root", None, false)]
    {
        let mut cluster = cluster();
        let (_, agent) = cluster.agent("cpus:4;mem:1024;disk:100");
        let stream = cluster.subscribe_as(Some("ann"), framework(user));
        let first = cluster.take_subscription_result(stream);
        let id = first.subscribed.expect("SUBSCRIBED").framework_id;
        cluster.advance(Duration::from_secs(1));
        let offer = cluster.take_offers(stream).remove(0);

        let mut task = task("t", &agent, "cpus:1;mem:64");
        task.command.as_mut().expect("a command").user = Some("nobody".to_owned());
        let command = v1::CommandInfo {
            user: executor_user.map(str::to_owned),
            value: Some("true".to_owned()),
            ..v1::CommandInfo::default()
        };
        let executor = v1::ExecutorInfo {
            r#type: Some(v1::executor_info::Type::Custom as i32),
            executor_id: v1::ExecutorId { value: "e".to_owned() },
            command: Some(command),
            resources: resources("cpus:0.1;mem:32;disk:10"),
            ..v1::ExecutorInfo::default()
        };
        let group = v1::offer::operation::LaunchGroup {
            executor,
            task_group: v1::TaskGroupInfo { tasks: vec![task] },
        };
        let launch = v1::offer::Operation {
            r#type: Some(v1::offer::operation::Type::LaunchGroup as i32),
            launch_group: Some(Box::new(group)),
            ..v1::offer::Operation::default()
        };

        let accepted = cluster.call(stream, &id, call::Type::Accept, |call| {
            call.accept = Some(call::Accept {
                offer_ids: vec![offer.id.clone()],
                operations: vec![launch],
                ..call::Accept::default()
            });
        });
        accepted.expect("taken");
        let refused = cluster.take_statuses(stream);
        let reasons = Vec::from_iter(refused.iter().map(v1::TaskStatus::reason));
        let expected = if is_allowed { vec![] } else { vec![Reason::TaskGroupUnauthorized] };
        assert_eq!(reasons, expected, "{user} {executor_user:?} {refused:?}");
    }
}

#[test]
fn authorizes_each_task_of_a_pod_by_its_own_container() {
    for (user, privileged, is_allowed) in
        [("nobody", false, true), ("daemon", false, false), ("nobody", true, false)]
    {
        let mut cluster = cluster();
        let (_, agent) = cluster.agent("cpus:4;mem:1024;disk:100");
        let (stream, id) = framework(&mut cluster, "ann");
        cluster.advance(Duration::from_secs(1));
        let offer_ids = vec![cluster.take_offers(stream).remove(0).id];

        let mut task = task("t", &agent, "cpus:1;mem:64");
        task.command.as_mut().expect("a command").user = Some(user.to_owned());
        let docker = v1::container_info::DockerInfo {
            image: "nginx".to_owned(),
            privileged: Some(privileged),
            ..Default::default()
        };
        let r#type = v1::container_info::Type::Docker as i32;
        task.container =
            Some(v1::ContainerInfo { r#type, docker: Some(docker), ..Default::default() });
        let group = v1::offer::operation::LaunchGroup {
            executor: super::executors::pod(),
            task_group: v1::TaskGroupInfo { tasks: vec![task] },
        };
        let operations = vec![v1::offer::Operation {
            r#type: Some(v1::offer::operation::Type::LaunchGroup as i32),
            launch_group: Some(Box::new(group)),
            ..v1::offer::Operation::default()
        }];

        let accept = call::Accept { offer_ids, operations, filters: None };
        cluster
            .call(stream, &id, call::Type::Accept, |call| call.accept = Some(accept))
            .expect("taken");
        let reason = cluster.take_statuses(stream).first().map(v1::TaskStatus::reason);
        assert_eq!(
            reason,
            (!is_allowed).then_some(Reason::TaskGroupUnauthorized),
            "{user} {privileged}"
        );
    }
}

#[test]
fn kill_and_teardown_require_teardown_permission() {
    let mut cluster = cluster();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = framework(&mut cluster, "ann");
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);
    cluster.launch(stream, &id, &[&offer], vec![task("t", &agent, "cpus:1;mem:64")]);

    let forbidden = |answer| matches!(answer, Err(Refusal { kind: RefusalKind::Denied, .. }));
    for (index, (principal, is_forbidden)) in
        [(None, true), (Some("ann"), true), (Some("ops"), false)].into_iter().enumerate()
    {
        let principal = principal.map(str::to_owned);
        let kill = RequestId(index as u64);
        let teardown = RequestId(10 + index as u64);
        cluster.input(Input::KillTask {
            request: kill,
            principal: principal.clone(),
            framework: Some((&id).into()),
            task: TaskId::from("t"),
            policy: None,
        });
        cluster.input(Input::Teardown { request: teardown, principal, framework: (&id).into() });

        for request in [kill, teardown] {
            let answer = cluster.replies.remove(&request).expect("answered");
            assert_eq!(forbidden(answer), is_forbidden);
        }
    }
}

#[test]
fn kill_without_framework_id_does_not_reveal_forbidden_task() {
    let mut cluster = cluster();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = framework(&mut cluster, "ann");
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);

    let kill = |cluster: &mut Cluster, request, principal: &str| {
        cluster.input(Input::KillTask {
            request,
            principal: Some(principal.to_owned()),
            framework: None,
            task: TaskId::from("t"),
            policy: None,
        });
        cluster.replies.remove(&request).expect("answered").map(drop)
    };

    let before_launch = kill(&mut cluster, RequestId(0), "bob");
    assert!(
        matches!(before_launch, Err(Refusal { kind: RefusalKind::NotFound, .. })),
        "{before_launch:?}"
    );

    cluster.launch(stream, &id, &[&offer], vec![task("t", &agent, "cpus:1;mem:64")]);
    assert_eq!(kill(&mut cluster, RequestId(1), "bob"), before_launch);
    assert_eq!(kill(&mut cluster, RequestId(2), "ops"), Ok(()));
}

#[test]
fn kill_with_framework_id_does_not_reveal_hidden_task() {
    let mut cluster = cluster();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = framework(&mut cluster, "ann");
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);
    cluster.launch(stream, &id, &[&offer], vec![task("t", &agent, "cpus:1;mem:64")]);

    let acls = r#"{"permissive": false,
        "view_frameworks": [{"principals": {"values": ["viewer"]}, "users": {"type": "ANY"}}]}"#;
    cluster.input(Input::Acls(acls.parse::<Acls>().expect("valid").into()));
    let mut kill = |principal: &str, framework: &str, task: &str| {
        cluster.input(Input::KillTask {
            request: RequestId(0),
            principal: Some(principal.to_owned()),
            framework: Some(framework.into()),
            task: TaskId::from(task),
            policy: None,
        });
        cluster.replies.remove(&RequestId(0)).expect("answered").map(drop).expect_err("denied")
    };

    assert_eq!(kill("viewer", &id.value, "t"), kill("viewer", &id.value, "unknown"));
    assert_eq!(kill("bob", &id.value, "t"), kill("bob", &id.value, "unknown"));
    assert_eq!(kill("bob", &id.value, "t"), kill("bob", "unknown", "t"));
}

#[test]
fn denied_teardown_names_owner_only_to_viewer() {
    let mut cluster = cluster();
    let (_, id) = framework(&mut cluster, "ann");
    let acls = r#"{"permissive": false,
        "view_frameworks": [{"principals": {"values": ["viewer"]}, "users": {"type": "ANY"}}]}"#;
    cluster.input(Input::Acls(acls.parse::<Acls>().expect("valid").into()));

    for (principal, names_owner) in [("viewer", true), ("bob", false)] {
        let request = RequestId(0);
        let principal = Some(principal.to_owned());
        cluster.input(Input::Teardown { request, principal, framework: (&id).into() });
        let refusal = cluster.replies.remove(&request).expect("answered").expect_err("denied");
        assert_eq!(refusal.http_code(), 403);
        assert_eq!(refusal.to_string().contains("'ann'"), names_owner, "{refusal}");
    }
}

#[test]
fn authorizes_reserve_by_role_and_unreserve_by_reserver() {
    let operation = |kind: v1::offer::operation::Type, role: &str, reserver: &str| {
        let reservation = v1::resource::ReservationInfo {
            r#type: Some(v1::resource::reservation_info::Type::Dynamic as i32),
            role: Some(role.to_owned()),
            principal: Some(reserver.to_owned()),
            ..v1::resource::ReservationInfo::default()
        };
        let mut resources = Resources::parse("cpus:1", "*").expect("resources").to_proto();
        for resource in &mut resources {
            resource.reservations = vec![reservation.clone()];
        }

        let mut operation =
            v1::offer::Operation { r#type: Some(kind as i32), ..v1::offer::Operation::default() };
        match kind {
            v1::offer::operation::Type::Reserve => {
                let source = Vec::new();
                operation.reserve = Some(v1::offer::operation::Reserve { source, resources });
            }
            _ => operation.unreserve = Some(v1::offer::operation::Unreserve { resources }),
        }
        ResourceOperation::from_proto(&operation).expect("valid")
    };

    use v1::offer::operation::Type::{Reserve, Unreserve};
    for (kind, role, reserver, is_allowed) in [
        (Reserve, "web", "ann", true),
        (Reserve, "db", "ann", false),
        (Unreserve, "db", "ann", true),
        (Unreserve, "web", "bob", false),
    ] {
        let empty = Resources::default();
        let result =
            may_apply_operation(&acls(), Some("ann"), &operation(kind, role, reserver), &empty);
        assert_eq!(result.is_ok(), is_allowed, "{kind:?} {role} {reserver}");
        may_apply_operation(&acls(), Some("bob"), &operation(kind, role, reserver), &empty)
            .expect_err("bob has no permission");
    }
}

fn volume(role: &str, creator: &str) -> Resources {
    let persistence = v1::resource::disk_info::Persistence {
        id: "v".to_owned(),
        principal: Some(creator.to_owned()),
    };
    let mount = v1::Volume {
        container_path: "data".to_owned(),
        mode: v1::volume::Mode::Rw as i32,
        ..v1::Volume::default()
    };
    let disk = v1::resource::DiskInfo {
        persistence: Some(persistence),
        volume: Some(mount),
        ..Default::default()
    };

    let mut volumes = Resources::parse("disk:9", role).expect("resources").to_proto();
    volumes[0].disk = Some(Box::new(disk));
    Resources::from_proto(&volumes).expect("valid")
}

/// The attack: a principal that is confined to `web/test` launches a task with a volume of `web`,
/// and names itself as the volume's creator. The permission to create volumes must not give access
/// to existing data.
#[test]
fn volume_of_parent_role_needs_permission_for_that_role() {
    let acls = r#"{"permissive": false,
        "register_frameworks": [{"principals": {"type": "ANY"}, "roles": {"values": ["web/test"]}},
                                {"principals": {"values": ["ann"]}, "roles": {"values": ["web"]}}],
        "create_volumes": [{"principals": {"type": "ANY"}, "roles": {"type": "ANY"}}],
        "run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "ANY"}}]}"#;

    // Ann may use the role `web`, Bob creates the volume, and Eve is the attacker.
    for (principal, is_allowed) in [("ann", true), ("bob", true), ("eve", false)] {
        let mut cluster = cluster();
        cluster.input(Input::Acls(acls.parse::<Acls>().expect("valid").into()));
        let (_, agent) = cluster.agent("cpus:4;mem:1024;disk(web):9");
        let create = v1::offer::operation::Create { volumes: volume("web", "bob").to_proto() };
        cluster.input(Input::Operate {
            request: RequestId(1),
            principal: Some("bob".to_owned()),
            agent: agent.as_str().into(),
            operation: Box::new(v1::offer::Operation {
                r#type: Some(v1::offer::operation::Type::Create as i32),
                create: Some(create),
                ..Default::default()
            }),
        });

        #[expect(deprecated, reason = "the field of frameworks with one role")]
        let info = v1::FrameworkInfo { role: Some("web/test".to_owned()), ..framework_info(true) };
        let stream = cluster.subscribe_as(Some(principal), info);
        let subscribed = cluster.take_subscription_result(stream).subscribed;
        let id = subscribed.expect("SUBSCRIBED").framework_id;
        cluster.advance(Duration::from_secs(1));
        let offer = cluster.take_offers(stream).remove(0);
        assert!(offer.resources.iter().any(|resource| resource.disk.is_some()));

        let mut resources = offer.resources.clone();
        for persistence in
            resources.iter_mut().filter_map(|resource| resource.disk.as_mut()?.persistence.as_mut())
        {
            persistence.principal = Some(principal.to_owned());
        }
        let with_volume = v1::TaskInfo { resources, ..task("t", &agent, "cpus:1") };
        cluster.launch(stream, &id, &[&offer], vec![with_volume]);
        let reasons =
            Vec::from_iter(cluster.take_statuses(stream).iter().map(|status| status.reason()));
        let expected = if is_allowed { vec![] } else { vec![Reason::TaskUnauthorized] };
        assert_eq!(reasons, expected, "{principal}");
    }
}

#[test]
fn authorizes_destroy_by_actual_creator() {
    // The request names ann as the creator of the volume, although bob created it.
    let destroy = ResourceOperation::Destroy { volumes: volume("web", "ann") };
    may_apply_operation(&acls(), Some("ann"), &destroy, &volume("web", "bob"))
        .expect_err("ann may not destroy bob's volume");
    may_apply_operation(&acls(), Some("ann"), &destroy, &volume("web", "ann"))
        .expect("ann may destroy her own volume");
}

#[test]
fn denied_destroy_reveals_neither_creator_nor_existence() {
    let destroy = |role: &str, total: &Resources| {
        let operation = ResourceOperation::Destroy { volumes: volume(role, "ann") };
        may_apply_operation(&acls(), Some("ann"), &operation.with_volumes_of(total), total)
    };
    let denied = destroy("db", &volume("db", "bob")).expect_err("bob created the volume");
    assert!(!denied.to_string().contains("bob"), "{denied}");
    assert_eq!(destroy("db", &Resources::default()), Err(denied));
    destroy("web", &Resources::default())
        .expect("validation reports a missing volume of ann's role");
}

/// Authorization parses the executor's container once for each task of a group. That is slow for a
/// huge group, so the size check must reject such a group first.
#[test]
fn measures_a_task_group_before_authorizing_its_tasks() {
    let mut cluster = cluster();
    let (_, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = framework(&mut cluster, "ann");
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);

    let mut forbidden = task("t", &agent, "cpus:1");
    forbidden.command.as_mut().expect("a command").user = Some("bob".to_owned());
    let group = v1::offer::operation::LaunchGroup {
        executor: v1::ExecutorInfo { name: Some("e".repeat(2 << 20)), ..Default::default() },
        task_group: v1::TaskGroupInfo { tasks: vec![forbidden] },
    };
    let operation = v1::offer::Operation {
        r#type: Some(v1::offer::operation::Type::LaunchGroup as i32),
        launch_group: Some(Box::new(group)),
        ..Default::default()
    };

    cluster.accept(stream, &id, &[&offer], vec![operation]);
    assert_eq!(cluster.take_statuses(stream)[0].reason(), Reason::TaskGroupInvalid);
}

#[test]
fn changing_the_labels_of_a_reservation_needs_permission_to_unreserve_it() {
    let labelled = |reserver: &str, key: &str| {
        let reservation = mezzo_types::Reservation {
            role: "web".into(),
            kind: mezzo_types::ReservationKind::Dynamic,
            principal: Some(reserver.into()),
            labels: mezzo_types::Labels::new([(key.to_owned(), None)]),
        };
        Resources::parse("cpus:1", "*").expect("resources").push_reservation(&reservation)
    };

    for (reserver, is_allowed) in [("ann", true), ("bob", false)] {
        let source = labelled(reserver, "old");
        let resources = labelled(reserver, "new");
        let operation = ResourceOperation::Reserve { source, resources };
        let result = may_apply_operation(&acls(), Some("ann"), &operation, &Resources::default());
        assert_eq!(result.is_ok(), is_allowed, "{reserver}");
    }
}

/// Returns `resources` with a further dynamic reservation by ann for `role`.
fn reserved(resources: &Resources, role: &str) -> Resources {
    resources.push_reservation(&mezzo_types::Reservation {
        role: role.into(),
        kind: mezzo_types::ReservationKind::Dynamic,
        principal: Some("ann".into()),
        labels: mezzo_types::Labels::default(),
    })
}

/// The attack: a RESERVE that changes nothing still writes to the replicated log and to the agent's
/// disk.
#[test]
fn reserve_that_changes_nothing_needs_permission() {
    let resources = reserved(&Resources::parse("cpus:1", "*").expect("resources"), "web");
    let operation = ResourceOperation::Reserve { source: resources.clone(), resources };
    let total = Resources::default();
    may_apply_operation(&Acls::closed(), Some("ann"), &operation, &total)
        .expect_err("no permission");
    may_apply_operation(&acls(), Some("ann"), &operation, &total).expect("ann may reserve for web");
}

/// The attack: one RESERVE refines memory that is already reserved for `db`, and also reserves
/// unreserved CPUs for `db`. The ACL check must notice the new reservation of the CPUs.
#[test]
fn refinement_does_not_hide_reservation_for_parent_role() {
    let acls =
        r#"{"reserve_resources": [{"principals": {"type": "NONE"}, "roles": {"values": ["db"]}}]}"#;
    let acls: Acls = acls.parse().expect("valid");
    let for_db = |text| reserved(&Resources::parse(text, "*").expect("resources"), "db");
    let check = |resources: Resources| {
        let operation =
            ResourceOperation::Reserve { source: resources.pop_reservation(), resources };
        may_apply_operation(&acls, Some("ann"), &operation, &Resources::default())
    };

    let refined = reserved(&for_db("mem:1"), "db/test");
    check(refined.clone()).expect("ann may reserve for db/test");
    check(refined + for_db("cpus:1")).expect_err("ann may not reserve for db");
}
