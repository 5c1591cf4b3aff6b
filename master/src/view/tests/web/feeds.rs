//! Updates of open queries.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::{FutureExt, StreamExt};
use mezzo_master_web::{Feeds, Replies};

use super::*;

async fn next(replies: &mut Replies) -> Value {
    serde_json::from_str(&replies.next().await.expect("open").expect("data")).expect("JSON")
}

#[tokio::test]
async fn slow_tab_gets_one_difference_to_newest_state() {
    let view = view_with_tasks(2);
    let started = Instant::now();
    let feeds = Feeds::new(source(&view));
    let open =
        || feeds.subscribe(&unrestricted(), query("window", &window("tasks")), Arc::default());
    let mut fast = open();
    let mut slow = open();
    assert_eq!(next(&mut fast).await, next(&mut slow).await);

    for (number, state) in [(2, TaskState::TaskRunning), (0, TaskState::TaskFailed)] {
        view.apply(timed_task(number, state, 9));
        assert_eq!(column(&next(&mut fast).await["rows"], "taskId"), json!([format!("t{number}")]));
    }
    assert!(started.elapsed() >= Duration::from_millis(500), "at most four updates a second");

    let merged = next(&mut slow).await;
    let fresh = next(&mut open()).await;
    assert_eq!(merged["keys"], json!(["f/t2", "f/t1", "f/t0"]));
    assert_eq!(merged["rows"], json!([fresh["rows"][0], fresh["rows"][2]]));
    assert!(slow.next().now_or_never().is_none());
}

#[tokio::test]
async fn tabs_share_feed_only_if_they_see_same_objects() {
    // The term counts the computations.
    let computations = AtomicU64::new(0);
    let masters = move || Masters {
        term: computations.fetch_add(1, Ordering::Relaxed),
        ..Masters::default()
    };
    let feeds = Feeds::new(Source::new(None, View::default(), masters));
    let user = |name| caller_with_acls(name, visibility::ACLS);
    let ann = user("ann");
    let ann_with_new_acls = user("ann");

    let mut tabs = Vec::new();
    for (caller, computation) in
        [(&user("ops"), 0), (&user("root"), 0), (&ann, 1), (&ann, 1), (&ann_with_new_acls, 2)]
    {
        let mut tab = feeds.subscribe(caller, query("masters", &json!({})), Arc::default());
        assert_eq!(next(&mut tab).await["term"], computation);
        tabs.push(tab);
    }

    drop(tabs);
    tokio::task::yield_now().await;
    assert_eq!(Arc::strong_count(&feeds), 1, "all feeds have ended");
}
