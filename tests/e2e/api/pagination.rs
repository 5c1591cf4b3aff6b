//! Reading the master's lists in pages.

use mezzo_proto::v1::master::call::Type;
use mezzo_sdk::{Master, OperatorError};
use mezzo_tests_harness::{Cluster, Options};

#[test]
fn client_reads_tasks_in_pages() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    for name in ["a", "b", "c"] {
        let arguments = ["run", "--detach", "--name", name, "--", "sleep", "1000"];
        let output = cluster.mezzo(&arguments).expect("mezzo should run");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("the runtime should start");
    let master = runtime.block_on(Master::connect(cluster.address()));
    let master = master.expect("connect should succeed");
    let are_listed =
        |_: &Cluster| (runtime.block_on(master.tasks()).ok()?.tasks.len() == 3).then_some(());
    cluster.wait("the master to list the tasks", are_listed).expect("the wait should succeed");

    let task_page = |token: &str| {
        let page = runtime.block_on(master.list_page(Type::GetTasks, 2, token));
        let page = page.expect("the call should succeed");
        let lists = page.response.and_then(|response| response.get_tasks);
        (lists.expect("the page should list tasks").tasks, page.next_page_token)
    };

    let (first, token) = task_page("");
    let (second, last_token) = task_page(&token);
    assert_eq!((first.len(), second.len(), last_token.as_str()), (2, 1, ""));
    let mut ids: Vec<&str> =
        first.iter().chain(&second).map(|task| task.task_id.value.as_str()).collect();
    ids.sort_unstable();
    assert_eq!(ids, ["a", "b", "c"]);

    let error = runtime.block_on(master.list_page(Type::GetAgents, 2, &token));
    let error = error.expect_err("a token for tasks should not be valid for agents");
    assert!(matches!(error, OperatorError::Refused { code: 400, .. }), "{error}");
    assert!(error.to_string().contains("invalid page_token"), "{error}");
}
