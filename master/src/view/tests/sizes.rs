//! Tests of the history's size limit and of chunked lists.

use super::*;
use crate::view::HistoryLimits;

fn large_task(framework: &str, id: &str, bytes: usize) -> v1::Task {
    let label = v1::Label { key: "k".to_owned(), value: Some("v".repeat(bytes)) };
    let labels = Some(v1::Labels { labels: vec![label] });
    v1::Task { labels, ..task(framework, id, "a", TaskState::TaskFinished) }
}

fn complete_task(view: &View, framework: &str, number: u32, bytes: usize) {
    let id = format!("{number:04}");
    view.apply(ViewChange::Task(large_task(framework, &id, bytes)));
    view.apply(ViewChange::TaskCompleted(framework.into(), id.as_str().into()));
}

#[test]
fn history_limit_evicts_from_largest_framework() {
    let history_limits =
        HistoryLimits { completed_tasks_bytes: 1_000_000, ..HistoryLimits::default() };
    let view = View::new(history_limits, 10);
    for id in ["small", "large", "over"] {
        view.apply(framework(id));
    }
    view.apply(agent("a", AgentState::Active));

    for number in 0..50 {
        complete_task(&view, "small", number, 100);
        complete_task(&view, "over", number, 10_000);
    }
    view.apply(ViewChange::FrameworkCompleted { id: "over".into(), unix_ns: 1 });
    for number in 0..200 {
        complete_task(&view, "large", number, 50_000);
    }

    let tasks = read(&view, Read::Tasks).get_tasks.expect("tasks").completed_tasks;
    let bytes: usize = tasks.iter().map(Message::encoded_len).sum();
    assert!(bytes <= 1_000_000, "{bytes} bytes are kept");
    let count = |id: &str| tasks.iter().filter(|task| task.framework_id.value == id).count();
    assert_eq!(count("small"), 50, "frameworks with small tasks lose nothing");
    assert!(count("large") >= 4 && count("over") > 0, "{} and {}", count("large"), count("over"));
    let has_newest = tasks.iter().any(|task| task.task_id.value == "0199");
    assert!(has_newest, "the newest are kept");
}

#[test]
fn chunks_merge_to_full_list() {
    let view = View::default();
    view.apply(framework("f"));
    view.apply(agent("a", AgentState::Active));
    for number in 0..500 {
        complete_task(&view, "f", number, 10_000);
    }

    for read in [Read::Tasks, Read::Frameworks, Read::Agents, Read::Executors, Read::State] {
        let snapshot = view.snapshot();
        let pieces = snapshot.pieces(read);
        assert!(pieces.iter().all(|piece| piece.bytes < 3_000_000 || read == Read::State));
        assert_eq!(pieces.len() > 3, read == Read::Tasks, "{read:?} has {} pieces", pieces.len());

        // Concatenate the pieces and decode them as one message. Protobuf merges them, so the
        // result must equal the unsplit response.
        let merged: Vec<u8> = pieces.into_iter().flat_map(|piece| piece.concat()).collect();
        let merged = Response::decode(merged.as_slice()).expect("responses");
        let whole = Response::decode(snapshot.response(read, Encoding::Protobuf).concat());
        assert_eq!(merged, whole.expect("a response"));
    }
}
