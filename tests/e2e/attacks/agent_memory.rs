//! Limits on the agent memory that a framework can consume.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_sdk::v1::offer::{self, operation};
use mezzo_sdk::v1::{self, TaskState};
use mezzo_sdk::{Event, Framework, Scheduler};
use mezzo_tests_harness::{Cluster, Options, scaled_timeout};

use crate::framework::scalar;

const LAUNCHES: usize = 160;
/// Number of launches per ACCEPT: the most that the master accepts in one call with tasks of this
/// size.
const LAUNCHES_PER_CALL: usize = 8;
const DATA_BYTES: usize = 2_800_000;
const CPUS: f64 = 0.01;
const MEM: f64 = 1.0;
/// Maximum peak memory that the test allows the agent, in KiB. It includes the roughly 100 MiB of
/// tasks that the agent may queue for one framework.
const PEAK_KIB_MAX: u64 = 512 << 10;

/// Builds a task for an executor that never subscribes.
fn task(number: usize, agent: &v1::AgentId) -> v1::TaskInfo {
    let command = v1::CommandInfo { value: Some("exec sleep 1000".into()), ..Default::default() };
    let executor = v1::ExecutorInfo {
        r#type: Some(v1::executor_info::Type::Custom as i32),
        executor_id: v1::ExecutorId { value: "silent".into() },
        command: Some(command),
        resources: vec![scalar("cpus", 0.1), scalar("mem", 32.0)],
        ..v1::ExecutorInfo::default()
    };
    v1::TaskInfo {
        name: number.to_string(),
        task_id: v1::TaskId { value: number.to_string() },
        agent_id: agent.clone(),
        executor: Some(executor),
        resources: vec![scalar("cpus", CPUS), scalar("mem", MEM)],
        data: Some(vec![7; DATA_BYTES].into()),
        ..v1::TaskInfo::default()
    }
}

/// Returns the number of tasks that fit in an offer. An offer may be small, because it may hold
/// only the resources that a few rejected tasks have just freed.
fn tasks_that_fit(offer: &v1::Offer) -> usize {
    let amount = |name: &str| -> f64 {
        let matching = offer.resources.iter().filter(|resource| resource.name == name);
        matching.filter_map(|resource| resource.scalar.as_ref()).map(|scalar| scalar.value).sum()
    };
    // Round to the nearest number, because the sums have floating-point errors.
    (amount("cpus") / CPUS + 0.5).min(amount("mem") / MEM + 0.5) as usize
}

fn peak_kib(pid: i32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))
        .expect("the agent should be running");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .expect("the agent's status should have its peak memory");
    line.trim().trim_end_matches(" kB").parse().expect("the text should be a number")
}

/// Tests an attack in which a framework sends large tasks for an executor that never subscribes.
#[tokio::test]
async fn agent_limits_memory_of_tasks_queued_for_executor() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let framework = Framework::new("greedy", "root");
    let (calls, mut events) = Scheduler::connect(cluster.address(), framework)
        .await
        .expect("the framework should subscribe");

    let mut launched = 0;
    let mut refused = BTreeSet::new();
    let attack = async {
        // The agent queues about 100 MB of tasks, which is fewer than 40 tasks. It must reject all
        // the other tasks.
        while launched < LAUNCHES || refused.len() < LAUNCHES - 40 {
            match events.next().await.expect("the subscription should stay open") {
                Event::Offers(offers) if launched < LAUNCHES => {
                    for offer in offers {
                        let count = LAUNCHES_PER_CALL.min(tasks_that_fit(&offer));
                        let numbers = launched..(launched + count).min(LAUNCHES);
                        launched = numbers.end;
                        let task_infos =
                            numbers.map(|number| task(number, &offer.agent_id)).collect();
                        let launch = offer::Operation {
                            r#type: Some(operation::Type::Launch as i32),
                            launch: Some(operation::Launch { task_infos }),
                            ..offer::Operation::default()
                        };

                        let is_last = launched == LAUNCHES;
                        let refuse = Duration::from_secs(if is_last { 3600 } else { 0 });
                        let accepted = calls.accept(vec![offer.id], vec![launch], Some(refuse));
                        accepted.await.expect("ACCEPT should succeed");
                    }
                }
                Event::Update(status) => {
                    assert_eq!(status.state(), TaskState::TaskDropped, "{status:?}");
                    assert!(status.message().contains("of the agent's memory"), "{status:?}");
                    refused.insert(status.task_id.value);
                }
                _ => {}
            }
        }
    };
    tokio::time::timeout(scaled_timeout(120), attack)
        .await
        .expect("most tasks should be refused in time");

    let peak = peak_kib(cluster.agent_pid().expect("the agent should be running"));
    assert!(peak < PEAK_KIB_MAX, "{peak} KiB");
}
