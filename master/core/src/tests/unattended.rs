//! Tests of unattended frameworks, which run without a scheduler.

use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::{self, TaskState};
use mezzo_types::UNATTENDED;

use super::cluster::{RunningTask, framework_info, running_task};
use crate::Input;

/// Regression test: the terminal status update of an unattended framework's task was never
/// acknowledged, so the task's agent could not be drained.
#[test]
fn master_acknowledges_updates_of_unattended_framework() {
    let RunningTask { mut cluster, stream, id, link, .. } = running_task();
    let label = v1::Label { key: UNATTENDED.to_owned(), value: None };
    let labels = Some(v1::Labels { labels: vec![label] });
    let info = v1::FrameworkInfo { id: Some(id.clone()), labels, ..framework_info(true) };
    let update = call::UpdateFramework { framework_info: info, ..Default::default() };
    cluster
        .call(stream, &id, call::Type::UpdateFramework, |call| {
            call.update_framework = Some(Box::new(update));
        })
        .expect("the call succeeds");
    cluster.take_messages(link);
    let count_acknowledgements = |messages: Vec<ToAgent>| {
        messages.iter().filter(|message| matches!(message, ToAgent::Acknowledge(_))).count()
    };

    cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
    assert_eq!(
        count_acknowledgements(cluster.take_messages(link)),
        0,
        "the scheduler is still there"
    );

    cluster.input(Input::StreamClosed { stream });
    assert_eq!(count_acknowledgements(cluster.take_messages(link)), 1);

    cluster.update(link, &id, "t", TaskState::TaskFinished, 2);
    assert_eq!(count_acknowledgements(cluster.take_messages(link)), 1);
    assert!(
        cluster.master.frameworks.iter().next().is_none(),
        "the framework is removed when its last task has ended"
    );
}
