//! Scheduler calls: caller checks, subscription, failover, decline, suppress, revive, kill and
//! teardown.

use std::time::Duration;

use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::{Call, call, event};
use mezzo_proto::v1::task_status::Reason;

use super::cluster::{Cluster, framework_info, task};
use crate::{Answer, Input, Refusal, RefusalKind, RequestId, StreamId};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn calls_are_refused_in_mesos_order() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let mut refusal = |stream: Option<StreamId>, id: Option<&str>| {
        let request = RequestId(1);
        let call = Call {
            framework_id: id.map(|value| v1::FrameworkId { value: value.to_owned() }),
            r#type: Some(call::Type::Revive as i32),
            ..Call::default()
        };
        let input = Input::Call { request, stream, call: Box::new(call), task_infos: vec![] };
        cluster.input(input);
        cluster.replies.remove(&request).expect("answered").expect_err("refused")
    };

    assert_eq!(
        refusal(Some(stream), None),
        Refusal::invalid(
            "Failed to validate scheduler::Call: Expecting 'framework_id' to be present"
        )
    );
    assert_eq!(
        refusal(Some(stream), Some("nobody")),
        Refusal::invalid("Framework cannot be found: no framework has the id 'nobody'")
    );

    let missing = refusal(None, Some(&id.value));
    assert_eq!(missing.kind, RefusalKind::Invalid);
    assert!(missing.message.contains("Mesos-Stream-Id"), "{missing}");

    let wrong = refusal(Some(StreamId(0)), Some(&id.value));
    assert_eq!(wrong.kind, RefusalKind::Invalid);
    assert!(wrong.message.contains("didn't match"), "{wrong}");

    cluster.input(Input::StreamClosed { stream });
    let mut revive_refusal = |stream| {
        let result = cluster.call(stream, &id, call::Type::Revive, |_| {});
        result.expect_err("refused")
    };
    let refused = revive_refusal(stream);
    assert_eq!(refused.kind, RefusalKind::Denied);
    assert!(refused.message.contains("not subscribed"), "{refused}");
}

#[test]
fn ignores_revive_and_suppress_for_unsubscribed_role() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let roles = || vec!["*".to_owned(), "web".to_owned()];

    let suppress = call::Suppress { roles: roles() };
    let result = cluster.call(stream, &id, call::Type::Suppress, |c| c.suppress = Some(suppress));
    assert_eq!(result, Ok(Answer::Accepted));
    cluster.agent("cpus:1;mem:32");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.take_offers(stream).len(), 1, "the whole call is dropped, role * included");

    let suppress = call::Suppress { roles: vec!["*".to_owned()] };
    cluster
        .call(stream, &id, call::Type::Suppress, |c| c.suppress = Some(suppress))
        .expect("taken");
    cluster.agent("cpus:1;mem:32");
    let revive = call::Revive { roles: roles() };
    let result = cluster.call(stream, &id, call::Type::Revive, |c| c.revive = Some(revive));
    assert_eq!(result, Ok(Answer::Accepted));
    cluster.advance(Duration::from_secs(1));
    assert!(cluster.take_offers(stream).is_empty(), "REVIVE is ignored too");
}

#[test]
fn resubscription_keeps_immutable_fields_and_update_rejects_changes() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let changed = |checkpoint: bool| v1::FrameworkInfo {
        id: Some(id.clone()),
        user: "daemon".to_owned(),
        checkpoint: Some(checkpoint),
        ..framework_info(true)
    };

    let update = call::UpdateFramework { framework_info: changed(true), ..Default::default() };
    let refused = cluster.call(stream, &id, call::Type::UpdateFramework, |c| {
        c.update_framework = Some(Box::new(update));
    });
    let refused = refused.unwrap_err();
    assert_eq!(refused.kind, RefusalKind::Invalid);
    assert!(refused.message.contains("framework_info.user"), "{refused}");

    let (stream, same_id) = cluster.framework(changed(false));
    assert_eq!(same_id, id, "the framework should be accepted, or it would lose its tasks");

    let kept = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };
    let update = call::UpdateFramework { framework_info: kept, ..Default::default() };
    let result = cluster.call(stream, &id, call::Type::UpdateFramework, |c| {
        c.update_framework = Some(Box::new(update));
    });
    assert_eq!(result, Ok(Answer::Done), "user and checkpoint should be unchanged");
}

#[test]
fn offers_to_a_role_that_the_framework_leaves_are_rescinded() {
    let mut cluster = Cluster::new();
    let info = |roles: &[&str]| {
        let multi = v1::framework_info::Capability {
            r#type: Some(v1::framework_info::capability::Type::MultiRole as i32),
        };
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        v1::FrameworkInfo { capabilities: vec![multi], roles, ..framework_info(true) }
    };

    let (stream, id) = cluster.framework(info(&["left", "stays"]));
    cluster.agent("cpus:1;mem:32");
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);

    // Either role may have received the offer; the framework leaves that role.
    let role = |offer: &v1::Offer| {
        offer.allocation_info.as_ref().and_then(|a| a.role.clone()).expect("a role")
    };
    let kept_role = if role(&offer) == "left" { "stays" } else { "left" };
    let update = call::UpdateFramework {
        framework_info: v1::FrameworkInfo { id: Some(id.clone()), ..info(&[kept_role]) },
        ..Default::default()
    };
    cluster
        .call(stream, &id, call::Type::UpdateFramework, |c| {
            c.update_framework = Some(Box::new(update));
        })
        .expect("done");

    cluster.advance(Duration::from_secs(1));
    let events = cluster.take_events(stream);
    let rescinded: Vec<_> = events.iter().filter_map(|e| e.rescind.as_ref()).collect();
    assert_eq!(rescinded.len(), 1);
    assert_eq!(rescinded[0].offer_id, offer.id);

    let offers: Vec<_> =
        events.iter().filter_map(|e| e.offers.as_ref()).flat_map(|o| &o.offers).collect();
    assert_eq!(offers.into_iter().map(role).collect::<Vec<_>>(), [kept_role]);
}

#[test]
fn a_kill_that_names_another_agent_is_dropped() {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent("cpus:1;mem:32");
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);
    cluster.launch(stream, &id, &[&offer], vec![task("t", &agent, "cpus:1")]);
    cluster.take_messages(link);

    for (agent_id, kills) in [("another", 0), (agent.as_str(), 1)] {
        let kill = call::Kill {
            task_id: v1::TaskId { value: "t".to_owned() },
            agent_id: Some(v1::AgentId { value: agent_id.to_owned() }),
            kill_policy: None,
        };
        cluster.call(stream, &id, call::Type::Kill, |c| c.kill = Some(kill)).expect("taken");
        assert_eq!(cluster.take_messages(link).len(), kills, "{agent_id}");
    }
}

#[test]
fn a_bad_subscription_ends_with_an_error_event() {
    let mut cluster = Cluster::new();
    let mut info = framework_info(true);
    info.failover_timeout = Some(-1.0);
    let stream = cluster.subscribe(info);
    let events = cluster.take_events(stream);
    assert_eq!(events[0].r#type, Some(event::Type::Error as i32));
    assert!(events[0].error.as_ref().is_some_and(|e| e.message.contains("failover_timeout")));
    assert_eq!(cluster.closed_streams, [stream]);
    assert!(cluster.log.is_empty(), "nothing was persisted");
}

#[test]
fn subscribed_waits_for_commit_and_framework_ids_increase() {
    let mut cluster = Cluster::new();
    let (_, first) = cluster.framework(framework_info(true));
    let (_, second) = cluster.framework(framework_info(true));
    assert_eq!((first.value.as_str(), second.value.as_str()), ("c-0000", "c-0001"));
    assert_eq!(cluster.registry.frameworks.len(), 2);
}

#[test]
fn resubscription_replaces_previous_stream() {
    let mut cluster = Cluster::new();
    let (old, id) = cluster.framework(framework_info(true));

    let info = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };
    let (new, same_id) = cluster.framework(info);
    assert_eq!(id, same_id);
    let events = cluster.take_events(old);
    let last = events.last().and_then(|e| e.error.clone()).expect("ERROR on the old stream");
    assert_eq!(last.message, "Framework failed over");
    assert_eq!(cluster.closed_streams, [old]);

    // The end of the old connection must not end the new subscription.
    cluster.input(Input::StreamClosed { stream: old });
    assert_eq!(cluster.call(new, &id, call::Type::Revive, |_| {}), Ok(Answer::Accepted));
}

#[test]
fn a_framework_may_come_back_within_its_failover_timeout_only() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let resubscription = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };

    cluster.input(Input::StreamClosed { stream });
    cluster.advance(Duration::from_secs(59));
    let (stream, _) = cluster.framework(resubscription.clone());

    cluster.input(Input::StreamClosed { stream });
    cluster.advance(Duration::from_secs(61));
    let stream = cluster.subscribe(resubscription.clone());
    let error = cluster.take_events(stream)[0].error.clone().expect("ERROR");
    assert!(error.message.starts_with("Framework has been removed"), "{}", error.message);

    // The next leader also rejects the removed framework.
    let mut cluster = cluster.fail_over();
    let stream = cluster.subscribe(resubscription);
    assert!(cluster.take_events(stream)[0].error.is_some());
}

#[test]
fn declined_resources_come_back_when_the_filter_ends() {
    let mut cluster = Cluster::new();
    cluster.agent("cpus:4;mem:1024");
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.advance(SECOND);
    let offer = cluster.take_offers(stream).remove(0);

    let decline = call::Decline {
        offer_ids: vec![offer.id],
        filters: Some(v1::Filters { refuse_seconds: Some(3.0) }),
    };
    cluster
        .call(stream, &id, call::Type::Decline, |c| c.decline = Some(decline))
        .expect("accepted");

    cluster.advance(Duration::from_millis(2900));
    assert!(cluster.take_events(stream).is_empty());
    cluster.advance(Duration::from_millis(200));
    assert_eq!(cluster.take_offers(stream).len(), 1);
}

#[test]
fn suppress_stops_offers_and_revive_forgets_filters() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));

    cluster.call(stream, &id, call::Type::Suppress, |_| {}).expect("accepted");
    cluster.agent("cpus:4;mem:1024");
    cluster.advance(SECOND);
    assert!(cluster.take_events(stream).is_empty());

    cluster.call(stream, &id, call::Type::Revive, |_| {}).expect("accepted");
    cluster.advance(SECOND);
    let offer = cluster.take_offers(stream).remove(0);

    let decline = call::Decline {
        offer_ids: vec![offer.id],
        filters: Some(v1::Filters { refuse_seconds: Some(3600.0) }),
    };
    cluster
        .call(stream, &id, call::Type::Decline, |c| c.decline = Some(decline))
        .expect("accepted");
    cluster.call(stream, &id, call::Type::Revive, |_| {}).expect("accepted");
    cluster.advance(SECOND);
    assert_eq!(cluster.take_offers(stream).len(), 1);
}

#[test]
fn heartbeats_come_every_fifteen_seconds() {
    let mut cluster = Cluster::new();
    let (stream, _) = cluster.framework(framework_info(true));
    cluster.advance(Duration::from_secs(46));
    let events = cluster.take_events(stream);
    assert_eq!(events.len(), 3);
    assert!(events.iter().all(|e| e.r#type == Some(event::Type::Heartbeat as i32)));
}

#[test]
fn kill_follows_launch_and_reconciles_unknown_tasks() {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.advance(SECOND);
    let offer = cluster.take_offers(stream).remove(0);
    cluster.launch(stream, &id, &[&offer], vec![task("t", &agent, "cpus:1")]);

    let kill = |task: &str, agent: Option<&str>| call::Kill {
        task_id: v1::TaskId { value: task.to_owned() },
        agent_id: agent.map(|value| v1::AgentId { value: value.to_owned() }),
        kill_policy: None,
    };
    cluster
        .call(stream, &id, call::Type::Kill, |c| c.kill = Some(kill("t", None)))
        .expect("accepted");
    let messages = cluster.take_messages(link);
    assert!(
        matches!(messages.as_slice(), [ToAgent::RunTask(_), ToAgent::KillTask(_)]),
        "{messages:?}"
    );

    let mut kill_unknown_task = |agent: Option<&str>| {
        cluster
            .call(stream, &id, call::Type::Kill, |c| c.kill = Some(kill("no", agent)))
            .expect("accepted");
        let status = cluster.take_statuses(stream).remove(0);
        assert_eq!(status.reason(), Reason::Reconciliation);
        status.state()
    };
    assert_eq!(kill_unknown_task(None), TaskState::TaskUnknown);
    assert_eq!(kill_unknown_task(Some(&agent)), TaskState::TaskGone);
    assert_eq!(kill_unknown_task(Some("never")), TaskState::TaskUnknown);
}

#[test]
fn teardown_removes_tasks_and_closes_stream() {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.advance(SECOND);
    let offer = cluster.take_offers(stream).remove(0);
    cluster.launch(stream, &id, &[&offer], vec![task("t", &agent, "cpus:1")]);
    cluster.take_messages(link);

    let answer = cluster.call(stream, &id, call::Type::Teardown, |_| {});
    assert_eq!(answer, Ok(Answer::Accepted));
    let messages = cluster.take_messages(link);
    assert!(matches!(messages.as_slice(), [ToAgent::ShutdownFramework(_)]), "{messages:?}");
    assert!(cluster.closed_streams.contains(&stream));
    assert!(cluster.registry.placements.is_empty());
}

/// Earlier releases did not limit the length of role names. A framework that already has a longer
/// role may keep it.
#[test]
fn frameworks_with_long_roles_can_come_back() {
    let mut cluster = Cluster::new();
    let multi_role = v1::framework_info::capability::Type::MultiRole as i32;
    let info = v1::FrameworkInfo {
        roles: vec!["web".to_owned()],
        capabilities: vec![v1::framework_info::Capability { r#type: Some(multi_role) }],
        ..framework_info(true)
    };
    let (_, id) = cluster.framework(info.clone());

    let long = "r".repeat(2000);
    let info = v1::FrameworkInfo { id: Some(id.clone()), roles: vec![long.clone()], ..info };
    let can_subscribe = |cluster: &mut Cluster| {
        let stream = cluster.subscribe(info.clone());
        cluster.take_events(stream)[0].subscribed.is_some()
    };
    assert!(!can_subscribe(&mut cluster), "the role is new");

    let framework = cluster.master.frameworks.get_mut(id.value.as_str()).expect("known");
    framework.set_roles([long].into());
    assert!(can_subscribe(&mut cluster));
}
