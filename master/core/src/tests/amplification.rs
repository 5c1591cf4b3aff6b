//! Regression tests for small requests that made the master copy one large value many times.

use mezzo_proto::v1::offer::operation::{LaunchGroup, Type};
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::{memory_of, v1};
use prost::Message;

use super::cluster::{Cluster, framework_info, task};

fn tasks(agent: &str, count: usize) -> Vec<v1::TaskInfo> {
    (0..count).map(|number| task(&format!("t{number}"), agent, "cpus:0.01;mem:1")).collect()
}

fn group(tasks: Vec<v1::TaskInfo>) -> v1::offer::Operation {
    v1::offer::Operation {
        r#type: Some(Type::LaunchGroup as i32),
        launch_group: Some(Box::new(LaunchGroup {
            task_group: v1::TaskGroupInfo { tasks },
            ..Default::default()
        })),
        ..Default::default()
    }
}

#[test]
fn errors_do_not_repeat_a_long_value_for_each_task() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (_, agent) = cluster.agent("cpus:8;mem:1024");
    let offer = cluster.take_offers(stream).remove(0);
    let long = "é".repeat(200_000);

    let forged = v1::Offer { id: v1::OfferId { value: long.clone() }, ..offer.clone() };
    let with_id = v1::offer::Operation {
        id: Some(v1::OperationId { value: "op".into() }),
        ..Default::default()
    };
    cluster.accept(stream, &id, &[&forged], vec![group(tasks(&agent, 10)), with_id]);
    let mut invalid = tasks(&agent, 10);
    invalid[0].task_id.value.clone_from(&long);
    invalid[0].name = long;
    cluster.accept(stream, &id, &[&offer], vec![group(invalid)]);

    let events = cluster.take_events(stream);
    assert_eq!(events.iter().filter(|event| event.offers.is_none()).count(), 21);
    let large = events.iter().filter(|event| event.encoded_len() > 5000);
    assert_eq!(large.count(), 1, "only the status of the task with the long id is large");
    let audited = cluster.decisions.iter().filter_map(|decision| decision.outcome.as_ref().err());
    let longest = audited.map(|refusal| refusal.message.len()).max();
    assert!(longest.is_some_and(|longest| longest <= 4096));
}

#[test]
fn rejects_groups_with_too_many_tasks() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let accept =
        call::Accept { operations: vec![group(tasks("a", 5001)); 2], ..Default::default() };
    let answer = cluster.call(stream, &id, call::Type::Accept, |call| call.accept = Some(accept));
    assert!(
        answer
            .expect_err("the request should exceed the limit")
            .to_string()
            .contains("tasks has 10002 entries")
    );
}

#[test]
fn limits_copies_of_the_framework_info_in_one_accept() {
    let mut cluster = Cluster::new();
    let labels = Some(v1::Labels { labels: vec![v1::Label::default(); 15_000] });
    let info = v1::FrameworkInfo { labels, ..framework_info(true) };
    let (stream, id) = cluster.framework(info.clone());
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    let offer = cluster.take_offers(stream).remove(0);
    cluster.launch(stream, &id, &[&offer], tasks(&agent, 200));
    let copied = cluster.take_messages(link).len() * memory_of(&info);
    assert!((16 << 20..32 << 20).contains(&copied), "{copied} bytes");
}

#[test]
fn roles_are_limited_in_depth_and_charged_by_level() {
    let mut cluster = Cluster::new();
    *cluster.master.frameworks.budget_bytes_max() = 1 << 20;
    let mut error_of = |roles: usize, levels: usize| {
        let mut info = framework_info(true);
        let multi_role = v1::framework_info::capability::Type::MultiRole;
        info.capabilities.push(v1::framework_info::Capability { r#type: Some(multi_role as i32) });
        info.roles = (0..roles).map(|top| format!("{top}{}", "/a".repeat(levels - 1))).collect();
        let stream = cluster.subscribe(info);
        cluster.take_events(stream).remove(0).error.map(|error| error.message)
    };

    assert_eq!(error_of(1, 16), None);
    assert_eq!(error_of(100, 1), None);
    assert!(error_of(1, 17).expect("too deep").contains("17 levels"));
    assert!(error_of(100, 16).expect("over budget").contains("of the master's memory"));
}
