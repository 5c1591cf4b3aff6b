//! Requests that are too large for the replicated log, and clients that leave large frameworks
//! behind.

use mezzo_tests_harness::{Cluster, Options};

use crate::api::http::{JSON, SCHEDULER, request};

/// A size in bytes that exceeds the maximum size of a log entry.
const HUGE: usize = 17_000_000;

fn subscribe_body(name: &str, failover_timeout: u32) -> String {
    format!(
        r#"{{"type":"SUBSCRIBE","subscribe":{{"framework_info":{{"user":"root","name":"{name}","failover_timeout":{failover_timeout}}}}}}}"#
    )
}

#[test]
fn oversized_request_does_not_crash_master() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let leader = cluster.master_pid();

    let body = subscribe_body(&"n".repeat(HUGE), 0);
    let mut response = request(&cluster, "POST", SCHEDULER, &[JSON], body.as_bytes());
    let event = String::from_utf8_lossy(&response.record()).into_owned();
    assert!(event.contains("framework_info has"), "{event}");

    let machines = (0..900_000).map(|number| format!(r#"{{"hostname":"m{number}"}}"#));
    let machines = machines.collect::<Vec<_>>().join(",");
    let schedule = format!(
        r#"{{"windows":[{{"machine_ids":[{machines}],"unavailability":{{"start":{{"nanoseconds":1}}}}}}]}}"#
    );
    let path = "/maintenance/schedule";
    let response = request(&cluster, "POST", path, &[JSON], schedule.as_bytes());
    assert_eq!((response.code, response.body().contains("replicated log")), (413, true));

    let weights = (0..1_200_000).map(|number| format!(r#"{{"role":"r{number}","weight":2}}"#));
    let weights = format!("[{}]", weights.collect::<Vec<_>>().join(","));
    let response = request(&cluster, "PUT", "/weights", &[JSON], weights.as_bytes());
    assert_eq!((response.code, response.body().contains("replicated log")), (413, true));

    assert_eq!(cluster.master_pid(), leader);
    let run = cluster.mezzo(&["run", "--", "true"]).expect("mezzo should run");
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
}

#[test]
fn lists_disconnected_frameworks_of_maximum_size() {
    // The list exceeds 4 MiB, the default limit of a gRPC message.
    check_list_of_large_frameworks(100, 100);
}

/// Subscribes and disconnects `subscribed` frameworks, of which the master must list `kept`.
fn check_list_of_large_frameworks(subscribed: usize, kept: usize) {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    // Use a framework name of nearly the maximum size, to make the master's list of frameworks as
    // large as possible.
    let name = "n".repeat(65_000);
    for _ in 0..subscribed {
        let body = subscribe_body(&name, 31_536_000);
        request(&cluster, "POST", SCHEDULER, &[JSON], body.as_bytes()).record();
    }

    let disconnected = |cluster: &Cluster| {
        let count = cluster.master_metric("master/frameworks_disconnected").ok()?;
        (count == kept as f64).then_some(())
    };
    cluster
        .wait("the expected number of disconnected frameworks", disconnected)
        .expect("the frameworks should remain");

    let output = cluster.mezzo(&["frameworks", "--output", "json"]).expect("mezzo should run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let frameworks: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("the JSON should parse");
    assert_eq!(frameworks.as_array().map(Vec::len), Some(kept));
}

mod stress {
    #[test]
    fn lists_maximum_number_of_disconnected_frameworks_of_maximum_size() {
        super::check_list_of_large_frameworks(1010, 1000);
    }
}
