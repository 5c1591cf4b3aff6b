//! Tests of framework state changes, and of the invariant check with deliberately corrupted
//! indexes.

use mezzo_proto::v1;

use super::*;
use crate::tasks::LaunchPosition;
use crate::validation::ConstraintsOfRoles;

const NOW: Now = Now { mono_ns: 1, unix_ns: 1 };

fn frameworks() -> (Frameworks, FrameworkId) {
    let id = FrameworkId::from("f");
    let info = v1::FrameworkInfo::default();
    let constraints = ConstraintsOfRoles::default();
    let mut frameworks = Frameworks::default();
    frameworks.insert(Framework::new(id.clone(), info, None, &constraints));
    (frameworks, id)
}

fn check(frameworks: &Frameworks) -> Result<(), Violation> {
    frameworks.check()?;
    frameworks.check_budgets(|_| 0)
}

#[test]
fn framework_is_connected_disconnected_or_banned() {
    let (mut frameworks, id) = frameworks();
    frameworks.track_disconnected(NOW, &id);
    assert!(frameworks.connect(&id, StreamId(7)).is_some());
    assert_eq!((frameworks.count(), frameworks.of_stream(StreamId(7))), ((1, 0), Some(&id)));
    assert_eq!(frameworks.disconnect(&id), Some(StreamId(7)));
    assert_eq!((frameworks.count(), frameworks.of_stream(StreamId(7))), ((0, 1), None));
    assert!(!frameworks.completed().contains(&id));
    assert_eq!(check(&frameworks), Ok(()));
    frameworks.remove(&id);
    assert!(frameworks.completed().contains(&id));
    assert_eq!(check(&frameworks), Ok(()));
}

#[test]
fn tasks_count_in_the_budget_until_they_are_removed() {
    let (mut frameworks, id) = frameworks();
    let key = (id.clone(), TaskId::from("t"));
    let agent = AgentId::from("a");
    let resources = mezzo_types::Resources::default();
    let launch = LaunchPosition::default();
    frameworks.insert_task(Task::new(key.clone(), agent, "*".to_owned(), resources, launch));
    let info = v1::TaskInfo { name: "a long name".to_owned(), ..v1::TaskInfo::default() };
    assert!(frameworks.describe_task(&key.0, &key.1, &info).is_some_and(|task| task.bytes() > 0));
    assert_eq!(check(&frameworks), Ok(()));
    assert!(frameworks.remove_task(&key.0, &key.1).is_some());
    assert_eq!(check(&frameworks), Ok(()));
}

#[test]
fn check_finds_a_lost_stream_and_a_wrong_budget() {
    let (mut frameworks, id) = frameworks();
    frameworks.connect(&id, StreamId(7));
    frameworks.by_stream.clear();
    assert_eq!(check(&frameworks).map_err(|violation| violation.name), Err("no-task-lost"));
    let (mut frameworks, _) = self::frameworks();
    frameworks.budgets = FrameworkBudgets::default();
    assert_eq!(check(&frameworks).map_err(|violation| violation.name), Err("bounded"));
}
