//! Drains that wait for frameworks to move their tasks.

use std::time::Duration;

use mezzo_proto::internal::v1::LaunchPosition;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::{self, DrainState, TaskState};

use super::agents::{RESOURCES, reported_task};
use super::cluster::{Cluster, RunningTask, framework_info, running_task};
use super::operator_commands::{assert_done, assert_refused};
use crate::{LinkId, OperatorCommand, StreamId};

const TIMEOUT: Duration = Duration::from_secs(10);

fn drain(agent: &str) -> OperatorCommand {
    let move_timeout = Some(v1::DurationInfo { nanoseconds: TIMEOUT.as_nanos() as i64 });
    OperatorCommand::Drain {
        agent: agent.into(),
        config: v1::DrainConfig { move_timeout, ..Default::default() },
    }
}

fn waiting_drain() -> RunningTask {
    let mut running = running_task();
    let RunningTask { cluster, agent, link, .. } = &mut running;
    assert_done(cluster, drain(agent));
    assert!(!got_drain(cluster, *link));
    running
}

fn got_drain(cluster: &mut Cluster, link: LinkId) -> bool {
    cluster.take_messages(link).iter().any(|message| matches!(message, ToAgent::Drain(_)))
}

fn inverse_offer(cluster: &mut Cluster, stream: StreamId) -> v1::InverseOffer {
    let event = cluster.take_events(stream).into_iter().find_map(|event| event.inverse_offers);
    event.expect("an inverse offer").inverse_offers.remove(0)
}

#[test]
fn completes_when_framework_has_left() {
    let RunningTask { mut cluster, stream, id, link, agent } = waiting_drain();
    assert!(inverse_offer(&mut cluster, stream).draining());
    cluster.update(link, &id, "t", TaskState::TaskKilled, 2);
    let info = cluster.registry.agents[agent.as_str()].drain_info;
    assert_eq!(info.map(|info| info.state()), Some(DrainState::Drained));
}

#[test]
fn stops_waiting_when_framework_declines() {
    let RunningTask { mut cluster, stream, id, link, agent } = waiting_drain();
    let inverse_offer_ids = vec![inverse_offer(&mut cluster, stream).id];
    let decline = call::DeclineInverseOffers { inverse_offer_ids, filters: None };
    let kind = call::Type::DeclineInverseOffers;
    cluster
        .call(stream, &id, kind, |call| call.decline_inverse_offers = Some(decline))
        .expect("a valid call");
    assert!(got_drain(&mut cluster, link));
    // A second graceful drain cannot return to the wait.
    assert_done(&mut cluster, drain(&agent));
    assert_refused(&mut cluster, OperatorCommand::Reactivate(agent.into()), "DRAINING");
}

#[test]
fn reactivation_cancels_waiting_drain() {
    let RunningTask { mut cluster, stream, link, agent, .. } = waiting_drain();
    assert_done(&mut cluster, OperatorCommand::Reactivate(agent.into()));
    assert!(cluster.take_events(stream).iter().any(|event| event.rescind_inverse_offer.is_some()));
    cluster.advance(TIMEOUT);
    assert!(!got_drain(&mut cluster, link));
}

#[test]
fn new_leader_asks_again_and_keeps_deadline() {
    let RunningTask { mut cluster, stream, id, agent, .. } = waiting_drain();
    let deadline = inverse_offer(&mut cluster, stream).unavailability;
    cluster.advance(TIMEOUT / 2);

    let mut cluster = cluster.fail_over();
    let tasks = vec![reported_task(&id, &agent, TaskState::TaskRunning)];
    let last = LaunchPosition { term: 1, sequence: 1 };
    let (link, _) = cluster.register(Some(&agent), RESOURCES, last, tasks, "boot-1");
    let stream = cluster.subscribe(v1::FrameworkInfo { id: Some(id), ..framework_info(true) });
    assert_eq!(inverse_offer(&mut cluster, stream).unavailability, deadline);
    assert!(!got_drain(&mut cluster, link));

    cluster.advance(TIMEOUT / 2);
    assert!(got_drain(&mut cluster, link));
}
