//! Tests of lists that are read in pages.

use mezzo_access::Caller;
use mezzo_proto::v1::master::{Call, ListPageRequest, ListPageResponse, call};

use super::*;
use crate::access::callers::unrestricted;
use crate::view::PageQuery;

pub(super) const LISTS: [(call::Type, Read); 3] = [
    (call::Type::GetTasks, Read::Tasks),
    (call::Type::GetFrameworks, Read::Frameworks),
    (call::Type::GetAgents, Read::Agents),
];

/// Returns a page and the token for the next page.
fn page(
    view: &View,
    caller: &Caller,
    kind: call::Type,
    page_size: u32,
    token: &str,
) -> (Response, String) {
    let call = Some(Call { r#type: Some(kind as i32), ..Call::default() });
    let request = ListPageRequest { call, page_size, page_token: token.to_owned() };
    let query = PageQuery::new(&request).expect("a valid request");
    let page = view.snapshot().page(caller, &query).concat();
    let page = ListPageResponse::decode(page).expect("a page");
    (page.response.expect("a response"), page.next_page_token)
}

/// Reads a list in pages of one object. Returns the merged pages and their number.
pub(super) fn merged_pages(view: &View, caller: &Caller, kind: call::Type) -> (Response, usize) {
    let mut merged = Response::default();
    let mut token = String::new();
    for count in 1..100 {
        let (response, next) = page(view, caller, kind, 1, &token);
        merged.merge(response.encode_to_vec().as_slice()).expect("a response");
        if next.is_empty() {
            return (merged, count);
        }
        token = next;
    }
    panic!("the pages of {kind:?} do not end");
}

/// Returns the ids of a page's tasks, sorted and separated by spaces, and the token for the next
/// page.
fn task_page(view: &View, page_size: u32, token: &str) -> (String, String) {
    let (response, next) = page(view, &unrestricted(), call::Type::GetTasks, page_size, token);
    let lists = response.get_tasks.expect("tasks");
    let tasks = lists.tasks.iter().chain(&lists.completed_tasks);
    let mut ids: Vec<&str> = tasks.map(|task| task.task_id.value.as_str()).collect();
    ids.sort_unstable();
    (ids.join(" "), next)
}

fn launch(view: &View, framework: &str, id: &str) {
    view.apply(ViewChange::Task(task(framework, id, "a", TaskState::TaskRunning)));
}

fn complete(view: &View, framework: &str, id: &str) {
    view.apply(ViewChange::TaskCompleted(framework.into(), id.into()));
}

#[test]
fn pages_add_up_to_full_list() {
    let view = View::default();
    view.apply(agent("a", AgentState::Active));
    view.apply(agent("b", AgentState::Gone));
    view.apply(agent("c", AgentState::Unreachable));
    view.apply(agent("d", AgentState::Recovered));
    for id in ["f", "g", "h"] {
        view.apply(framework(id));
        launch(&view, id, "t");
    }
    view.apply(ViewChange::Task(task("f", "u", "c", TaskState::TaskUnreachable)));
    view.apply(ViewChange::OrphanTask(task("h", "t", "a", TaskState::TaskKilling)));
    view.apply(ViewChange::Offer(new_offer(offer("o", "f", "a"))));
    view.apply(ViewChange::FrameworkCompleted { id: "h".into(), unix_ns: SECOND });

    for ((kind, list), count) in LISTS.into_iter().zip([4, 3, 4]) {
        let full = view.snapshot().response(list, Encoding::Protobuf).concat();
        let full = Response::decode(full).expect("a response");
        assert_eq!(merged_pages(&view, &unrestricted(), kind), (full, count), "{kind:?}");
    }
}

#[test]
fn changes_between_pages_neither_skip_nor_repeat_tasks() {
    let view = View::default();
    for (framework_id, ids) in [("g", ["g3", "g2", "g1"]), ("f", ["f3", "f1", "f2"])] {
        view.apply(framework(framework_id));
        for id in ids {
            launch(&view, framework_id, id);
        }
    }

    let (ids, token) = task_page(&view, 2, "");
    assert_eq!(ids, "f1 f2");

    launch(&view, "f", "f0");
    complete(&view, "f", "f2");
    complete(&view, "f", "f3");
    let (ids, token) = task_page(&view, 2, &token);
    assert_eq!(ids, "f3 g1");

    // A new leader has its own view, which may lack the task that the token names.
    let view = View::default();
    view.apply(framework("g"));
    launch(&view, "g", "g2");
    launch(&view, "g", "g3");
    assert_eq!(task_page(&view, 2, &token), ("g2 g3".to_owned(), String::new()));
}

#[test]
fn tasks_with_same_id_stay_on_one_page() {
    let view = View::default();
    view.apply(framework("f"));
    launch(&view, "f", "t");
    complete(&view, "f", "t");
    launch(&view, "f", "t");
    launch(&view, "f", "u");
    let (ids, token) = task_page(&view, 1, "");
    assert_eq!(ids, "t t");
    assert_eq!(task_page(&view, 1, &token), ("u".to_owned(), String::new()));
}

#[test]
fn page_of_large_tasks_ends_early() {
    let view = View::default();
    view.apply(framework("f"));
    for id in ["t", "u", "v"] {
        let name = "x".repeat(600 << 10);
        let large = v1::Task { name, ..task("f", id, "a", TaskState::TaskRunning) };
        view.apply(ViewChange::Task(large));
    }
    let (ids, token) = task_page(&view, 10, "");
    assert_eq!(ids, "t u");
    assert_eq!(task_page(&view, 10, &token), ("v".to_owned(), String::new()));
}

#[test]
fn pages_and_full_list_have_conditions_but_json_does_not() {
    let view = View::default();
    for (id, state) in [("a", AgentState::Active), ("b", AgentState::Recovered)] {
        let mut change = agent(id, state);
        if let ViewChange::Agent { condition, port_blocked, .. } = &mut change {
            let agent_id = v1::AgentId { value: id.to_owned() };
            *condition = Some(v1::AgentCondition {
                agent_id,
                shutting_down: Some(true),
                ..Default::default()
            });
            *port_blocked = true;
        }
        view.apply(change);
    }

    let (merged, _) = merged_pages(&view, &unrestricted(), call::Type::GetAgents);
    assert_eq!(merged, read(&view, Read::Agents));
    let lists = merged.get_agents.expect("agents");
    assert_eq!((lists.conditions.len(), lists.agents[0].port_blocked()), (2, true));

    let json = view.snapshot().response(Read::Agents, Encoding::Json).concat();
    let json = String::from_utf8_lossy(&json);
    assert!(!json.contains("conditions") && !json.contains("port_blocked"), "{json}");
}
