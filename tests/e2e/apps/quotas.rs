//! An app whose role is at its quota limit.

use serde_json::json;

use super::{Fixture, items, sleeper, text, wait, with};

#[test]
fn graceful_drain_moves_instances_at_quota_limit() {
    let fixture = Fixture::start();
    fixture.mezzo(&["quota", "set", "web", "--limit", "cpus:0.2"]);
    fixture.deploy(&with(sleeper("/web/a", 2), json!({ "role": "web" })));
    let tasks = || fixture.get("/v2/apps/web/a/tasks")["tasks"].take();
    let before = tasks();
    let drained = text(&before[0]["slaveId"]);

    let _second_agent = fixture.add_agent(&[]);
    fixture.mezzo(&["drain", "--graceful", "--deadline", "1h", drained]);
    wait("the instances to move", || {
        let tasks = tasks();
        let moved = items(&tasks).iter().filter(|task| task["slaveId"] != drained);
        (moved.count() == 2).then_some(())
    });
}
