//! Resizes of the task `t`, which has one of its agent's four CPUs.

use std::time::Duration;

use bytes::Bytes;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::v1;
use mezzo_proto::v1::OperationState::{OperationFailed, OperationFinished};
use mezzo_types::Resources;

use super::cluster::{Cluster, RunningTask, resources, running_task};
use super::operator_commands::{NONE, assert_done, quota};
use crate::{Input, OperatorCommand, Refusal, RequestId};

const REQUEST: RequestId = RequestId(1);

/// Starts a resize as an operator, and returns the UUID of its operation.
fn resize(fixture: &mut RunningTask, text: &str) -> Result<Bytes, Refusal> {
    let size = v1::TaskSize { resources: resources(text), ..Default::default() };
    fixture.cluster.input(Input::ResizeTask {
        request: REQUEST,
        principal: None,
        framework: None,
        task: "t".into(),
        size,
    });

    assert_eq!(fixture.cluster.replies.remove(&REQUEST).transpose()?, None);
    match fixture.cluster.take_messages(fixture.link).pop() {
        Some(ToAgent::ApplyOperation(apply)) => Ok(apply.operation_uuid),
        other => panic!("the agent received {other:?}"),
    }
}

#[track_caller]
fn assert_refused(fixture: &mut RunningTask, size: &str, expected: &str) {
    let outcome = format!("{:?}", resize(fixture, size));
    assert!(outcome.contains(expected), "{outcome}");
}

#[track_caller]
fn assert_holds(cluster: &Cluster, expected: &str) {
    let task =
        cluster.master.frameworks.iter().find_map(|framework| framework.tasks().iter().next());
    assert_eq!(
        task.map(|task| task.resources.clone().unallocated()),
        expected.parse::<Resources>().ok()
    );
}

#[test]
fn task_holds_the_larger_amounts_until_the_outcome_even_after_failover() {
    for (outcome, expected) in [
        (None, "cpus:1;mem:64"),
        (Some(OperationFinished), "cpus:0.5;mem:64"),
        (Some(OperationFailed), "cpus:1"),
    ] {
        let mut fixture = running_task();
        let uuid = resize(&mut fixture, "cpus:0.5;mem:64").unwrap();
        assert_refused(&mut fixture, "cpus:2", "is pending");

        if let Some(state) = outcome {
            fixture.cluster.operation_update(fixture.link, &uuid, state, 2);
            assert_eq!(fixture.cluster.replies[&REQUEST].is_ok(), state == OperationFinished);
        }
        assert_holds(&fixture.cluster, expected);
        assert_holds(&fixture.cluster.fail_over(), expected);
    }
}

#[test]
fn growth_rescinds_offers_and_is_freed_with_the_task() {
    let mut fixture = running_task();
    fixture.cluster.advance(Duration::from_secs(6));
    let uuid = resize(&mut fixture, "cpus:4").unwrap();
    let RunningTask { mut cluster, stream, id, link, .. } = fixture;
    assert!(cluster.take_events(stream).iter().any(|event| event.rescind.is_some()));

    cluster.update(link, &id, "t", v1::TaskState::TaskFailed, 2);
    cluster.operation_update(link, &uuid, OperationFailed, 3);
    cluster.advance(Duration::from_secs(1));
    let offers = cluster
        .take_events(stream)
        .into_iter()
        .filter_map(|event| event.offers)
        .flat_map(|offers| offers.offers);
    let offered =
        Resources::from_proto(&Vec::from_iter(offers.flat_map(|offer| offer.resources))).unwrap();
    assert_eq!(offered.quantities().get(&"cpus".into()).to_string(), "4");
}

#[test]
fn refusals_name_their_cause() {
    let mut fixture = running_task();
    assert_refused(&mut fixture, "cpus:5", "needs 4 more cpus, but the agent has 3");
    assert_refused(&mut fixture, "disk:5", "only 'cpus' and 'mem'");
    assert_refused(&mut fixture, "cpus(web):2", "differs from the task's");
    let quotas = vec![quota("other", 2.0, NONE)];
    assert_done(&mut fixture.cluster, OperatorCommand::UpdateQuotas { quotas, force: true });
    assert_refused(&mut fixture, "cpus:3", "guarantee");
    let acls = r#"{"resize_tasks": [{"principals": {"type": "ANY"}, "framework_principals": {"type": "NONE"}}]}"#;
    fixture.cluster.input(Input::Acls(acls.parse::<mezzo_authorization::Acls>().unwrap().into()));
    assert_refused(&mut fixture, "cpus:2", "no live task that you may resize");
    assert_holds(&fixture.cluster, "cpus:1");
}
