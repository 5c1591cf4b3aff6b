//! Operator commands: validation, commit before the reply, effects, and persistence across
//! failover.

use std::time::Duration;

use mezzo_proto::internal::v1::LaunchPosition;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability::Type as CapabilityType;
use mezzo_proto::v1::maintenance::{Schedule, Window};
use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::{DrainState, TaskState};
use mezzo_types::Position;

use super::cluster::{Cluster, framework_info, task};
use crate::{Answer, Effect, Input, OperatorCommand, Refusal, RefusalKind, RequestId};

pub(super) fn run_command(
    cluster: &mut Cluster,
    command: OperatorCommand,
) -> Result<Answer, Refusal> {
    let request = RequestId(cluster.now.mono_ns + cluster.log.len() as u64 + 500_000);
    cluster.input(Input::Command { request, command: Box::new(command) });
    cluster.replies.remove(&request).expect("every command is answered")
}

pub(super) fn assert_done(cluster: &mut Cluster, command: OperatorCommand) {
    assert_eq!(run_command(cluster, command), Ok(Answer::Done));
}

pub(super) fn assert_refused(cluster: &mut Cluster, command: OperatorCommand, expected: &str) {
    let before = cluster.log.len();
    let refusal = run_command(cluster, command).expect_err("refused");
    assert!(matches!(refusal.kind, RefusalKind::Invalid | RefusalKind::Conflict), "{refusal:?}");
    assert!(refusal.to_string().contains(expected), "{refusal} lacks {expected}");
    assert_eq!(cluster.log.len(), before, "rejected commands are not persisted");
}

pub(super) fn in_role(role: &str) -> v1::FrameworkInfo {
    let info = framework_info(true);
    let mut capabilities = info.capabilities.clone();
    let multi = CapabilityType::MultiRole as i32;
    capabilities.push(v1::framework_info::Capability { r#type: Some(multi) });
    v1::FrameworkInfo { capabilities, roles: vec![role.to_owned()], ..info }
}

fn weight(role: &str, weight: f64) -> v1::WeightInfo {
    v1::WeightInfo { role: Some(role.to_owned()), weight }
}

pub(super) fn quota(role: &str, guarantee: f64, limit: f64) -> QuotaConfig {
    let cpus = |value: f64| {
        if value >= 0.0 {
            [("cpus".to_owned(), v1::value::Scalar { value })].into()
        } else {
            Default::default()
        }
    };
    QuotaConfig {
        role: role.to_owned(),
        guarantees: cpus(guarantee),
        limits: cpus(limit),
        preemptible: None,
    }
}

/// Placeholder amount that stands for no guarantee or no limit.
pub(super) const NONE: f64 = -1.0;

pub(super) fn quotas(quotas: Vec<QuotaConfig>) -> OperatorCommand {
    OperatorCommand::UpdateQuotas { quotas, force: false }
}

fn cpus(offers: &[v1::Offer]) -> f64 {
    let all = offers.iter().flat_map(|offer| &offer.resources);
    all.filter(|r| r.name == "cpus").filter_map(|r| r.scalar).map(|s| s.value).sum()
}

fn offers_of(events: &[v1::scheduler::Event]) -> Vec<v1::Offer> {
    events.iter().flat_map(|event| &event.offers).flat_map(|o| o.offers.clone()).collect()
}

/// Takes the new offers.
fn take_new_offers(cluster: &mut Cluster, stream: crate::StreamId) -> Vec<v1::Offer> {
    offers_of(&cluster.take_events(stream))
}

fn take_event_types(cluster: &mut Cluster, stream: crate::StreamId) -> Vec<&'static str> {
    let events = cluster.take_events(stream);
    events.iter().map(|e| e.r#type().as_str_name()).collect()
}

#[test]
fn command_reply_waits_for_commit() {
    let mut cluster = Cluster::new();
    let (_, agent) = cluster.agent("cpus:8;mem:1024");
    let window = Window {
        machine_ids: vec![v1::MachineId { hostname: Some("other".into()), ip: None }],
        unavailability: v1::Unavailability::default(),
    };
    let commands = [
        OperatorCommand::UpdateWeights(vec![weight("eng", 2.0)]),
        quotas(vec![quota("eng", 1.0, 2.0)]),
        OperatorCommand::RemoveQuota { role: "eng".into() },
        OperatorCommand::UpdateSchedule(Schedule { windows: vec![window.clone()] }),
        OperatorCommand::StartMaintenance(window.machine_ids.clone()),
        OperatorCommand::StopMaintenance(window.machine_ids.clone()),
        OperatorCommand::Deactivate(agent.as_str().into()),
        OperatorCommand::Reactivate(agent.as_str().into()),
        OperatorCommand::Drain { agent: agent.as_str().into(), config: v1::DrainConfig::default() },
    ];

    let mut log_len = cluster.log.len() as u64;
    for operator_command in commands {
        let text = format!("{operator_command:?}");
        let input = Input::Command { request: RequestId(1), command: Box::new(operator_command) };
        cluster.master.handle(cluster.now, input);

        let effects: Vec<Effect> = std::iter::from_fn(|| cluster.master.poll_effect()).collect();
        let mut reply_position = None;
        for effect in effects {
            match effect {
                Effect::Persist(command) => {
                    cluster.registry.apply(&command);
                    log_len += 1;
                }
                Effect::Reply { result, after, .. } => {
                    assert_eq!(result, Ok(Answer::Done), "{text}");
                    assert!(after > Position(0) && after <= Position(log_len), "{text}: {after:?}");
                    reply_position = Some(after);
                }
                _ => {}
            }
        }
        assert!(reply_position.is_some(), "{text}");
    }
}

#[test]
fn weights_must_be_positive_and_rescind_affected_offers() {
    let mut cluster = Cluster::new();
    let (stream, _) = cluster.framework(in_role("eng/web"));
    cluster.agent("cpus:8;mem:1024");
    cluster.take_events(stream);

    assert_refused(
        &mut cluster,
        OperatorCommand::UpdateWeights(vec![weight("eng", 0.0)]),
        "positive",
    );
    assert_refused(
        &mut cluster,
        OperatorCommand::UpdateWeights(vec![weight("eng", f64::NAN)]),
        "positive",
    );
    assert_refused(
        &mut cluster,
        OperatorCommand::UpdateWeights(vec![weight("a//b", 1.0)]),
        "invalid",
    );

    assert_done(&mut cluster, OperatorCommand::UpdateWeights(vec![weight("ops", 3.0)]));
    assert_eq!(take_event_types(&mut cluster, stream), [""; 0], "no framework has that role");

    assert_done(
        &mut cluster,
        OperatorCommand::UpdateWeights(vec![weight(" eng ", 2.0), weight("ops", 1.0)]),
    );
    assert_eq!(take_event_types(&mut cluster, stream), ["RESCIND"]);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(take_event_types(&mut cluster, stream), ["OFFERS"]);

    let cluster = cluster.fail_over();
    assert_eq!(*cluster.master.weights.by_role(), [("eng".to_owned(), 2.0)].into());
}

#[test]
fn quota_limit_applies_across_failover() {
    let mut cluster = Cluster::new();
    assert_done(&mut cluster, quotas(vec![quota("eng", NONE, 3.0)]));
    let (stream, id) = cluster.framework(in_role("eng/web"));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    assert_eq!(cpus(&offers), 3.0);

    cluster.launch(stream, &id, &[&offers[0]], vec![task("t", &agent, "cpus:2;mem:32")]);
    cluster.take_messages(link);
    cluster.advance(Duration::from_secs(6));
    let rest = cluster.take_offers(stream);
    assert_eq!(cpus(&rest), 1.0, "{rest:?}");

    cluster.launch(stream, &id, &[&rest[0]], vec![task("ended", &agent, "cpus:1;mem:32")]);
    cluster.update(link, &id, "ended", TaskState::TaskFinished, 1);
    cluster.acknowledge(stream, &id, &agent, "ended", 1);

    // After the failover, the old agent does not reregister. The new leader must still count that
    // agent's tasks towards the quota, using the registry, and offer only the rest of the quota on
    // a new agent.
    let mut cluster = cluster.fail_over();
    let info = v1::FrameworkInfo { id: Some(id), ..in_role("eng/web") };
    let (stream, _) = cluster.framework(info);
    cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    assert_eq!(cpus(&offers), 1.0, "{offers:?}");
}

#[test]
fn changing_quota_limit_updates_offers() {
    let mut cluster = Cluster::new();
    let (stream, _) = cluster.framework(in_role("eng"));
    cluster.agent("cpus:8;mem:1024");
    assert_eq!(cpus(&cluster.take_offers(stream)), 8.0);

    assert_done(&mut cluster, quotas(vec![quota("eng", NONE, 2.0)]));
    cluster.advance(Duration::from_secs(1));
    let events = cluster.take_events(stream);
    assert!(events[0].rescind.is_some(), "{events:?}");
    assert_eq!(cpus(&offers_of(&events)), 2.0);

    assert_done(&mut cluster, OperatorCommand::RemoveQuota { role: "eng".into() });
    cluster.advance(Duration::from_secs(1));
    assert_eq!(
        cpus(&cluster.take_offers(stream)),
        6.0,
        "the resources that the limit withheld are offered"
    );
    assert_eq!(cluster.registry.quotas.len(), 0);
}

#[test]
fn guaranteed_resources_are_kept_free() {
    let mut cluster = Cluster::new();
    let (other, _) = cluster.framework(in_role("ops"));
    let (link, _) = cluster.agent("cpus:8;mem:1024");
    assert_eq!(cpus(&cluster.take_offers(other)), 8.0);

    assert_done(&mut cluster, quotas(vec![quota("eng", 6.0, NONE)]));
    cluster.advance(Duration::from_secs(1));
    let events = cluster.take_events(other);
    assert!(events[0].rescind.is_some(), "{events:?}");
    assert_eq!(
        cpus(&offers_of(&events)),
        2.0,
        "the remaining CPUs are kept free for the guarantee"
    );

    let stream = cluster.subscribe(in_role("eng"));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cpus(&take_new_offers(&mut cluster, stream)), 6.0);
    assert!(cluster.take_messages(link).is_empty());
}

#[test]
fn quotas_are_checked_against_consumption_and_capacity() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(in_role("eng/web"));
    let (_, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    cluster.launch(stream, &id, &[&offers[0]], vec![task("t", &agent, "cpus:2;mem:32")]);

    assert_refused(
        &mut cluster,
        quotas(vec![quota("eng/web", NONE, 1.0)]),
        "consumes cpus:2 already",
    );
    assert_refused(&mut cluster, quotas(vec![quota("eng", 2.0, 1.0)]), "may not exceed its limit");
    assert_refused(&mut cluster, quotas(vec![quota("eng", NONE, 1.0)]), "consumes cpus:2 already");

    let two_quotas = vec![quota("ops", 5.0, NONE), quota("eng", 4.0, NONE)];
    assert_refused(&mut cluster, quotas(two_quotas.clone()), "add up to cpus:9");
    assert_eq!(cluster.master.quotas.by_role().len(), 0, "a rejected call sets no quota");

    assert_done(&mut cluster, OperatorCommand::UpdateQuotas { quotas: two_quotas, force: true });
    assert_done(
        &mut cluster,
        OperatorCommand::UpdateQuotas { quotas: vec![quota("eng", NONE, 1.0)], force: true },
    );
    assert_eq!(cluster.fail_over().master.quotas.by_role().len(), 2);
}

#[test]
fn nested_guarantees_fit_into_ancestors() {
    let mut cluster = Cluster::new();
    cluster.agent("cpus:8;mem:1024");
    let nested = || quotas(vec![quota("eng", 6.0, NONE), quota("eng/web/shop", 4.0, NONE)]);
    assert_done(&mut cluster, nested());
    let mut cluster = cluster.fail_over();
    for change in [quota("eng/batch", 3.0, NONE), quota("eng", 3.0, NONE), quota("eng", NONE, 3.0)]
    {
        let forced = OperatorCommand::UpdateQuotas { quotas: vec![change], force: true };
        assert_refused(&mut cluster, forced, "the sub-roles of 'eng' would be guaranteed");
    }
}

#[test]
fn quota_consumption_includes_executors() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(in_role("eng/web"));
    let (_, agent) = cluster.agent("cpus:8;mem:1024;disk:100");
    let offers = cluster.take_offers(stream);
    let executor = Some(super::executors::executor("cpus:1;mem:64;disk:10"));
    let task = v1::TaskInfo { command: None, executor, ..task("t", &agent, "cpus:2;mem:32") };
    cluster.launch(stream, &id, &[&offers[0]], vec![task]);
    assert_refused(&mut cluster, quotas(vec![quota("eng", NONE, 2.0)]), "consumes cpus:3 already");
    assert_done(&mut cluster, quotas(vec![quota("eng", NONE, 3.0), quota("ops", NONE, 0.0)]));
}

#[test]
fn supports_deprecated_quota_calls() {
    let mut cluster = Cluster::new();
    cluster.agent("cpus:8;mem:1024");
    let request = |role: &str, value, force| {
        OperatorCommand::SetQuota(v1::quota::QuotaRequest {
            force: Some(force),
            role: Some(role.to_owned()),
            guarantee: vec![v1::Resource {
                name: "cpus".into(),
                r#type: v1::value::Type::Scalar as i32,
                scalar: Some(v1::value::Scalar { value }),
                ..v1::Resource::default()
            }],
        })
    };

    assert_refused(&mut cluster, request("eng", 9.0, false), "add up to cpus:9");
    let result = run_command(&mut cluster, request("eng", 9.0, false));
    assert!(
        matches!(result, Err(Refusal { kind: RefusalKind::Conflict, .. })),
        "409, as with Mesos: {result:?}"
    );

    assert_done(&mut cluster, request("eng", 9.0, true));
    assert_eq!(cluster.master.quotas.by_role()["eng"], quota("eng", 9.0, 9.0));
    assert_refused(&mut cluster, request("eng", 1.0, true), "has a quota already");

    assert_done(&mut cluster, OperatorCommand::RemoveQuota { role: "eng".into() });
    assert_refused(
        &mut cluster,
        OperatorCommand::RemoveQuota { role: "eng".into() },
        "no quota to remove",
    );
}

fn drain(agent: &str, mark_gone: bool) -> OperatorCommand {
    let config = v1::DrainConfig { mark_gone: Some(mark_gone), ..Default::default() };
    OperatorCommand::Drain { agent: agent.into(), config }
}

fn drain_state(cluster: &Cluster, agent: &str) -> Option<DrainState> {
    let recorded = cluster.registry.agents[agent].drain_info.map(|info| info.state());
    let in_master =
        cluster.master.agents.get(agent).expect("known").drain().map(|(info, _)| info.state());
    assert_eq!(recorded, in_master, "the drain state is persisted");
    in_master
}

#[test]
fn a_drained_agent_ends_its_tasks_and_is_offered_again_when_reactivated() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    cluster.launch(stream, &id, &[&offers[0]], vec![task("t", &agent, "cpus:2;mem:32")]);
    cluster.advance(Duration::from_secs(6));
    assert_eq!(take_event_types(&mut cluster, stream), ["OFFERS"]);

    cluster.take_messages(link);
    assert_done(&mut cluster, drain(&agent, false));
    assert_eq!(take_event_types(&mut cluster, stream), ["RESCIND"]);
    let sent = cluster.to_agents.remove(&link).expect("a message");
    let [(ToAgent::Drain(message), after)] = sent.as_slice() else { panic!("{sent:?}") };
    assert_eq!((message.ended, *after), (false, Position(cluster.log.len() as u64)));
    assert_eq!(drain_state(&cluster, &agent), Some(DrainState::Draining));
    for text in ["still in the DRAINING state", "--max-grace"] {
        assert_refused(&mut cluster, OperatorCommand::Reactivate(agent.as_str().into()), text);
    }

    cluster.update(link, &id, "t", TaskState::TaskKilled, 1);
    assert_eq!(drain_state(&cluster, &agent), Some(DrainState::Drained));
    cluster.acknowledge(stream, &id, &agent, "t", 1);
    cluster.advance(Duration::from_secs(60));
    assert!(!take_event_types(&mut cluster, stream).contains(&"OFFERS"));

    cluster.take_messages(link);
    assert_done(&mut cluster, OperatorCommand::Reactivate(agent.as_str().into()));
    assert!(matches!(cluster.take_messages(link).as_slice(), [ToAgent::Drain(d)] if d.ended));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(take_event_types(&mut cluster, stream), ["OFFERS"]);

    assert_refused(
        &mut cluster,
        OperatorCommand::Reactivate(agent.as_str().into()),
        "not deactivated",
    );
    assert_refused(&mut cluster, drain("nobody", false), "Unknown agent");
}

/// A framework that never acknowledges updates must not keep an agent from being drained or
/// reactivated.
#[test]
fn a_drain_ends_without_the_acknowledgement_of_final_updates() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    let tasks = ["t", "u"].map(|id| task(id, &agent, "cpus:2;mem:32"));
    cluster.launch(stream, &id, &[&offers[0]], tasks.to_vec());

    assert_done(&mut cluster, drain(&agent, false));
    cluster.update(link, &id, "t", TaskState::TaskKilled, 1);
    assert_eq!(drain_state(&cluster, &agent), Some(DrainState::Draining), "one task still runs");

    cluster.update(link, &id, "u", TaskState::TaskKilled, 2);
    assert_eq!(drain_state(&cluster, &agent), Some(DrainState::Drained));

    assert_done(&mut cluster, OperatorCommand::Reactivate(agent.as_str().into()));
    let framework = cluster.master.frameworks.get(&id.value).expect("known");
    let unacknowledged = framework.tasks().unacknowledged().count();
    assert_eq!(unacknowledged, 2, "the framework can still acknowledge the updates");
}

#[test]
fn drain_continues_after_failover() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (_, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    cluster.launch(stream, &id, &[&offers[0]], vec![task("t", &agent, "cpus:2;mem:32")]);

    let config = v1::DrainConfig {
        max_grace_period: Some(v1::DurationInfo { nanoseconds: 7 }),
        mark_gone: Some(false),
        move_timeout: None,
    };
    assert_done(&mut cluster, OperatorCommand::Drain { agent: agent.as_str().into(), config });

    let mut cluster = cluster.fail_over();
    assert_eq!(drain_state(&cluster, &agent), Some(DrainState::Draining));
    let info = v1::FrameworkInfo { id: Some(id), ..framework_info(true) };
    let (stream, _) = cluster.framework(info);

    // The agent reregisters without tasks: it lost them during the master failover.
    let last = LaunchPosition { term: 1, sequence: 1 };
    let (link, _) = cluster.register(Some(&agent), "cpus:8;mem:1024", last, vec![], "boot-1");
    let messages = cluster.take_messages(link);
    assert!(messages.iter().any(|it| matches!(it, ToAgent::Drain(d) if d.config == Some(config))));
    assert_eq!(
        drain_state(&cluster, &agent),
        Some(DrainState::Drained),
        "an agent without tasks is drained"
    );
    assert_eq!(
        take_event_types(&mut cluster, stream),
        ["UPDATE"],
        "a drained agent is not offered"
    );
}

#[test]
fn drain_with_mark_gone_removes_agent_when_drained() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    cluster.launch(stream, &id, &[&offers[0]], vec![task("t", &agent, "cpus:2;mem:32")]);

    assert_done(&mut cluster, drain(&agent, true));
    cluster.take_messages(link);
    cluster.update(link, &id, "t", TaskState::TaskGoneByOperator, 1);
    cluster.acknowledge(stream, &id, &agent, "t", 1);
    assert!(cluster.master.agents.is_gone(agent.as_str()));
    let messages = cluster.take_messages(link);
    assert!(
        messages.iter().any(|m| matches!(m, ToAgent::Refused(r) if r.shutdown)),
        "{messages:?}"
    );

    // A drain with `mark_gone` marks an agent without tasks as gone immediately.
    let (link, idle) = cluster.agent("cpus:8;mem:1024");
    assert_done(&mut cluster, drain(&idle, true));
    assert!(cluster.master.agents.is_gone(idle.as_str()));
    assert!(!cluster.take_messages(link).is_empty());
}

#[test]
fn an_unreachable_agent_is_drained_when_it_returns() {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    cluster.input(Input::LinkClosed { link });
    cluster.advance(Duration::from_secs(601));
    assert_done(&mut cluster, drain(&agent, false));
    assert_eq!(drain_state(&cluster, &agent), Some(DrainState::Draining));
    let last = LaunchPosition::default();
    let (link, _) = cluster.register(Some(&agent), "cpus:8;mem:1024", last, vec![], "boot-1");
    assert!(matches!(cluster.take_messages(link).as_slice(), [ToAgent::Drain(_)]));
    assert_eq!(drain_state(&cluster, &agent), Some(DrainState::Drained));
}

#[test]
fn deactivation_survives_reregistration_and_failover() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    cluster.take_events(stream);

    assert_done(&mut cluster, OperatorCommand::Deactivate(agent.as_str().into()));
    assert_eq!(take_event_types(&mut cluster, stream), ["RESCIND"]);
    assert!(cluster.take_messages(link).is_empty(), "deactivation sends no message to the agent");

    let reregister = |cluster: &mut Cluster| {
        let last = LaunchPosition::default();
        cluster.register(Some(&agent), "cpus:8;mem:1024", last, vec![], "boot-1").0
    };
    reregister(&mut cluster);
    cluster.advance(Duration::from_secs(20));
    assert!(!take_event_types(&mut cluster, stream).contains(&"OFFERS"));

    let mut cluster = cluster.fail_over();
    let (stream, _) = cluster.framework(v1::FrameworkInfo { id: Some(id), ..framework_info(true) });
    reregister(&mut cluster);
    cluster.advance(Duration::from_secs(20));
    assert!(!take_event_types(&mut cluster, stream).contains(&"OFFERS"));

    assert_done(&mut cluster, OperatorCommand::Reactivate(agent.as_str().into()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(take_event_types(&mut cluster, stream), ["OFFERS"]);
}

pub(super) fn machine(hostname: &str) -> v1::MachineId {
    v1::MachineId { hostname: Some(hostname.to_owned()), ip: None }
}

pub(super) fn schedule(hostnames: &[&str], start: i64) -> OperatorCommand {
    let machine_ids = hostnames.iter().map(|name| machine(name)).collect::<Vec<_>>();
    let unavailability = v1::Unavailability {
        start: v1::TimeInfo { nanoseconds: start },
        duration: Some(v1::DurationInfo { nanoseconds: 5 }),
    };
    let windows =
        if machine_ids.is_empty() { vec![] } else { vec![Window { machine_ids, unavailability }] };
    OperatorCommand::UpdateSchedule(Schedule { windows })
}

#[test]
fn scheduled_maintenance_sends_inverse_offers() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    // The agent's hostname is "host"; the schedule below must match it regardless of case.
    let (_, agent) = cluster.agent("cpus:8;mem:1024");
    cluster.take_events(stream);

    assert_done(&mut cluster, schedule(&["HOST"], 100));
    assert_eq!(
        take_event_types(&mut cluster, stream),
        ["RESCIND"],
        "the offer had no unavailability"
    );

    cluster.advance(Duration::from_secs(1));
    let events = cluster.take_events(stream);
    let offer =
        events[0].offers.clone().expect("the first event should have offers").offers.remove(0);
    assert_eq!(offer.unavailability.map(|u| u.start.nanoseconds), Some(100));

    let inverse_offer = events[1]
        .inverse_offers
        .clone()
        .expect("the second event should have inverse offers")
        .inverse_offers
        .remove(0);
    assert_eq!(inverse_offer.unavailability.start.nanoseconds, 100);
    assert_eq!(inverse_offer.agent_id.map(|id| id.value), Some(agent.clone()));
    for url in [offer.url, inverse_offer.url] {
        assert_eq!(url.and_then(|url| url.address.ip).as_deref(), Some("10.0.0.7"));
    }

    let answer = call::AcceptInverseOffers {
        inverse_offer_ids: vec![inverse_offer.id.clone()],
        filters: Some(v1::Filters { refuse_seconds: Some(30.0) }),
    };
    let accept = |c: &mut v1::scheduler::Call| c.accept_inverse_offers = Some(answer.clone());
    let result = cluster.call(stream, &id, call::Type::AcceptInverseOffers, accept);
    assert_eq!(result, Ok(Answer::Accepted));
    let answers = cluster.master.inverse_offers.answers_for(&(&machine("host")).into());
    assert_eq!(answers.len(), 1);
    assert_eq!(answers[0].framework_id, id);

    // The framework still holds an offer of the agent, so it gets another inverse offer, but only
    // after its 30 s filter has expired.
    cluster.advance(Duration::from_secs(29));
    assert!(!take_event_types(&mut cluster, stream).contains(&"INVERSE_OFFERS"));
    cluster.advance(Duration::from_secs(2));
    assert!(take_event_types(&mut cluster, stream).contains(&"INVERSE_OFFERS"));

    // A schedule change discards inverse offers and responses.
    assert_done(&mut cluster, schedule(&["host"], 200));
    let types = take_event_types(&mut cluster, stream);
    assert_eq!(types, ["RESCIND", "RESCIND_INVERSE_OFFER", "OFFERS", "INVERSE_OFFERS"]);
    assert!(cluster.master.inverse_offers.answers_for(&(&machine("host")).into()).is_empty());

    cluster.advance(Duration::from_secs(1));
    cluster.take_events(stream);
    assert_done(&mut cluster, schedule(&["host"], 200));
    assert_eq!(take_event_types(&mut cluster, stream), [""; 0], "the same plan changes nothing");

    // A new leader sends inverse offers again.
    let mut cluster = cluster.fail_over();
    let (stream, _) = cluster.framework(v1::FrameworkInfo { id: Some(id), ..framework_info(true) });
    let last = LaunchPosition::default();
    cluster.register(Some(&agent), "cpus:8;mem:1024", last, vec![], "boot-1");
    assert_eq!(take_event_types(&mut cluster, stream), ["OFFERS", "INVERSE_OFFERS"]);
}

#[test]
fn a_machine_that_is_down_loses_its_agents_until_it_is_up() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    cluster.launch(stream, &id, &[&offers[0]], vec![task("t", &agent, "cpus:2;mem:32")]);
    cluster.take_messages(link);

    let start = |name| OperatorCommand::StartMaintenance(vec![machine(name)]);
    let stop = |name| OperatorCommand::StopMaintenance(vec![machine(name)]);
    assert_refused(&mut cluster, OperatorCommand::StartMaintenance(vec![]), "is empty");
    assert_refused(&mut cluster, start("host"), "not part of a maintenance schedule");

    assert_done(&mut cluster, schedule(&["host", "other"], 100));
    assert_refused(&mut cluster, stop("host"), "not in DOWN mode");
    assert_refused(&mut cluster, drain(&agent, false), "maintenance schedule");

    cluster.take_events(stream);
    assert_done(&mut cluster, start("Host"));
    let lost = cluster.take_statuses(stream);
    assert_eq!(
        lost[0].state(),
        TaskState::TaskLost,
        "the task is lost even for a PARTITION_AWARE framework"
    );
    let messages = cluster.take_messages(link);
    assert!(matches!(messages.as_slice(), [ToAgent::Refused(r)] if r.shutdown), "{messages:?}");
    assert_refused(&mut cluster, start("host"), "not in DRAINING mode");
    assert_refused(&mut cluster, schedule(&["other"], 100), "is down and cannot be removed");

    // The next leader also rejects agents on that machine.
    let mut cluster = cluster.fail_over();
    let new_link = crate::LinkId(99);
    let info = v1::AgentInfo { hostname: "host".into(), ..v1::AgentInfo::default() };
    let register = mezzo_proto::internal::v1::Register {
        agent_info: Some(info),
        ..mezzo_proto::internal::v1::Register::default()
    };
    let message = mezzo_proto::internal::v1::agent_to_master::Message::Register(Box::new(register));
    cluster.send_from_agent(new_link, message);
    let messages = cluster.take_messages(new_link);
    assert!(matches!(messages.as_slice(), [ToAgent::Refused(r)] if !r.shutdown), "{messages:?}");

    assert_done(&mut cluster, stop("host"));
    assert_eq!(
        cluster.registry.maintenance.machines.len(),
        1,
        "the other machine stays in the schedule"
    );

    cluster.agent("cpus:8;mem:1024");
    assert_done(&mut cluster, schedule(&[], 0));
    assert_eq!(cluster.registry.maintenance.machines.len(), 0);
}

#[test]
fn an_agent_that_comes_back_to_a_machine_that_is_down_is_removed() {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    cluster.input(Input::LinkClosed { link });
    cluster.advance(Duration::from_secs(601));
    assert_done(&mut cluster, schedule(&["host"], 100));
    assert_done(&mut cluster, OperatorCommand::StartMaintenance(vec![machine("host")]));
    assert!(
        cluster.master.agents.contains(agent.as_str()),
        "the agent is unreachable, not removed"
    );

    let new_link = crate::LinkId(98);
    let info = v1::AgentInfo {
        hostname: "host".into(),
        id: Some(v1::AgentId { value: agent.clone() }),
        ..v1::AgentInfo::default()
    };
    let register = mezzo_proto::internal::v1::Register {
        agent_info: Some(info),
        ..mezzo_proto::internal::v1::Register::default()
    };
    let message = mezzo_proto::internal::v1::agent_to_master::Message::Register(Box::new(register));

    cluster.send_from_agent(new_link, message);
    let messages = cluster.take_messages(new_link);
    assert!(matches!(messages.as_slice(), [ToAgent::Refused(r)] if r.shutdown), "{messages:?}");
    assert!(!cluster.master.agents.contains(agent.as_str()));
}

#[test]
fn rescinds_offer_after_timeout() {
    let mut cluster = Cluster::with(|config| config.offer_timeout = Some(Duration::from_secs(30)));
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);

    cluster.advance(Duration::from_secs(29));
    assert!(!take_event_types(&mut cluster, stream).contains(&"RESCIND"));

    cluster.advance(Duration::from_secs(2));
    let events = cluster.take_events(stream);
    let rescinded = events.iter().find_map(|e| e.rescind.as_ref()).expect("a rescind");
    assert_eq!(rescinded.offer_id, offers[0].id);

    cluster.advance(Duration::from_secs(6));
    assert!(
        take_event_types(&mut cluster, stream).contains(&"OFFERS"),
        "the resources are offered again"
    );

    let decline = call::Decline { offer_ids: vec![offers[0].id.clone()], filters: None };
    let late = cluster.call(stream, &id, call::Type::Decline, |c| c.decline = Some(decline));
    assert_eq!(late, Ok(Answer::Accepted));
}

#[test]
fn expired_offer_goes_to_framework_with_higher_share() {
    let mut cluster = Cluster::with(|config| config.offer_timeout = Some(Duration::from_secs(30)));
    let (busy, id) = cluster.framework(framework_info(true));
    let (_, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(busy);
    cluster.launch(busy, &id, &[&offers[0]], vec![task("t", &agent, "cpus:2;mem:32")]);
    let (silent, _) = cluster.framework(framework_info(true));
    cluster.advance(Duration::from_secs(29));
    assert!(!take_event_types(&mut cluster, busy).contains(&"OFFERS"));
    cluster.advance(Duration::from_secs(3));
    assert!(take_event_types(&mut cluster, silent).contains(&"RESCIND"));
    assert!(take_event_types(&mut cluster, busy).contains(&"OFFERS"));
}

#[test]
fn forwards_framework_updates_to_agents() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    cluster.launch(stream, &id, &[&offers[0]], vec![task("t", &agent, "cpus:2;mem:32")]);
    let (idle, _) = cluster.agent("cpus:8;mem:1024");
    cluster.take_messages(link);

    let info = v1::FrameworkInfo {
        id: Some(id.clone()),
        name: "renamed".to_owned(),
        ..framework_info(true)
    };
    let update = call::UpdateFramework { framework_info: info.clone(), ..Default::default() };
    let result = cluster.call(stream, &id, call::Type::UpdateFramework, |c| {
        c.update_framework = Some(Box::new(update));
    });
    assert_eq!(result, Ok(Answer::Done));

    let sent = cluster.to_agents.remove(&link).expect("a message");
    let [(ToAgent::UpdateFramework(message), after)] = sent.as_slice() else { panic!("{sent:?}") };
    assert_eq!(message.framework_info.as_ref(), Some(&info));
    assert_eq!(*after, Position(cluster.log.len() as u64));
    assert!(cluster.take_messages(idle).is_empty(), "the agent has no tasks of the framework");

    // A reregistering agent gets `UpdateFramework` only if the `FrameworkInfo` that it reports is
    // outdated.
    cluster.input(Input::LinkClosed { link });
    for (reported, expected_updates) in [(&framework_info(true), 1), (&info, 0)] {
        let reported = v1::FrameworkInfo { id: Some(id.clone()), ..reported.clone() };
        let (link, _) = cluster.register_with_frameworks(&agent, "cpus:8;mem:1024", vec![reported]);
        let received = cluster.take_messages(link);
        let updates: Vec<_> =
            received.iter().filter(|m| matches!(m, ToAgent::UpdateFramework(_))).collect();
        assert_eq!(updates.len(), expected_updates);
    }
}

#[test]
fn full_disk_rejects_operator_commands() {
    let mut cluster = Cluster::new();
    cluster.input(Input::DiskSpace { shortage: Some(Refusal::unavailable("the disk is full")) });
    let refusal =
        run_command(&mut cluster, OperatorCommand::UpdateWeights(vec![weight("eng", 2.0)]));
    assert_eq!(refusal, Err(Refusal::unavailable("the disk is full")));
}

#[test]
fn resubscription_cancels_the_timer_of_an_inverse_offer_filter() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (_, agent) = cluster.agent("cpus:8;mem:1024");
    assert_done(&mut cluster, schedule(&["host"], 100));
    cluster.advance(Duration::from_secs(1));

    let inverse_offers =
        cluster.take_events(stream).into_iter().find_map(|event| event.inverse_offers);
    let answer = call::AcceptInverseOffers {
        inverse_offer_ids: vec![
            inverse_offers.expect("INVERSE_OFFERS").inverse_offers.remove(0).id,
        ],
        filters: Some(v1::Filters { refuse_seconds: Some(3600.0) }),
    };
    let accept = |c: &mut v1::scheduler::Call| c.accept_inverse_offers = Some(answer);
    cluster.call(stream, &id, call::Type::AcceptInverseOffers, accept).expect("accepted");

    let due = cluster.now.plus(Duration::from_secs(3600));
    let timer = crate::timers::Timer::InverseOffer(agent.into(), (&id).into());
    assert!(cluster.master.timers.has(due, timer.clone()));

    cluster.subscribe(v1::FrameworkInfo { id: Some(id), ..framework_info(true) });
    assert!(!cluster.master.timers.has(due, timer));
}

#[test]
fn limits_the_work_of_one_roles_quota() {
    use mezzo_proto::storage::v1::command::Command as Kind;

    let mut cluster = Cluster::new();
    let names = (0..101).map(|number| (format!("r{number}"), v1::value::Scalar { value: 1.0 }));
    let wide = QuotaConfig { guarantees: names.collect(), ..quota("web", NONE, NONE) };
    let forced = OperatorCommand::UpdateQuotas { quotas: vec![wide], force: true };
    assert_refused(&mut cluster, forced, "101 resources");

    assert_done(&mut cluster, quotas(vec![quota("web", NONE, 1.0), quota("web", NONE, 2.0)]));
    let last = cluster.log.last().and_then(|command| command.command.as_ref());
    let Some(Kind::PutQuotas(put)) = last else { panic!("{last:?}") };
    assert_eq!(put.quotas, [quota("web", NONE, 2.0)]);
}

#[test]
fn limits_the_number_of_weights() {
    let mut cluster = Cluster::new();
    let weights = (0..10_000).map(|number| weight(&format!("r{number}"), 2.0)).collect();
    assert_done(&mut cluster, OperatorCommand::UpdateWeights(weights));

    assert_refused(
        &mut cluster,
        OperatorCommand::UpdateWeights(vec![weight("web", 2.0)]),
        "10001 roles",
    );

    assert_done(
        &mut cluster,
        OperatorCommand::UpdateWeights(vec![weight("web", 2.0), weight("r0", 1.0)]),
    );
}

#[test]
fn limits_all_quotas_together_and_the_roles_of_one_call() {
    let mut cluster = Cluster::new();
    let limited = |roles: u32| {
        quotas((0..roles).map(|number| quota(&format!("r{number}"), NONE, 1.0)).collect())
    };
    assert_refused(&mut cluster, limited(10_001), "10001 roles");

    let wide = |role: u32| {
        let one = v1::value::Scalar { value: 1.0 };
        let guarantees = (0..100).map(|number| (format!("r{role}-{number}"), one)).collect();
        QuotaConfig { guarantees, ..quota(&format!("r{role}"), NONE, NONE) }
    };
    let forced = OperatorCommand::UpdateQuotas { quotas: (0..11).map(wide).collect(), force: true };
    assert_refused(&mut cluster, forced, "1100 different guaranteed resources");

    cluster.agent(&Vec::from_iter((0..900).map(|number| format!("r{number}:1"))).join(";"));
    assert_eq!(run_command(&mut cluster, limited(6000)).unwrap_err().kind, RefusalKind::TooLarge);
    assert_done(&mut cluster, limited(10));
}
