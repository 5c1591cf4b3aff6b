//! The example allocation policy.

use std::collections::VecDeque;

use mezzo_sdk::{Calls, Event, Events, Framework, OfferCapacity, Scheduler};
use mezzo_tests_harness::scaled_timeout;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::*;
use crate::framework::task;

const LASTING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/plugins/lasting_policy.py");

/// Number of tasks that fit on the agent.
const SLOTS: usize = 8;

/// Two frameworks that launch as many tasks as they can.
struct SameIndex {
    frameworks: [(Calls, Events); 2],
    /// The framework's index and the id of each task, oldest first.
    tasks: VecDeque<(usize, String)>,
    launched: usize,
}

impl SameIndex {
    async fn connect(cluster: &Cluster) -> Self {
        let connect = async |role| {
            let framework = Framework::new(role, "root").roles([role]);
            Scheduler::connect(cluster.address(), framework).await.unwrap()
        };
        let frameworks = [connect("a").await, connect("b").await];
        SameIndex { frameworks, tasks: VecDeque::new(), launched: 0 }
    }

    async fn fill(&mut self) {
        while self.tasks.len() < SLOTS {
            let [(_, a), (_, b)] = &mut self.frameworks;
            let (index, event) = tokio::select! {
                event = a.next() => (0, event),
                event = b.next() => (1, event),
                () = tokio::time::sleep(scaled_timeout(60)) => panic!("no offer arrived"),
            };
            let Event::Offers(offers) = event.unwrap() else { continue };

            let mut capacity = OfferCapacity::of(&offers[0]);
            let mut tasks = Vec::new();
            while let Some(info) =
                capacity.fit(&task(&self.launched.to_string()).cpus(1.0).argv(["sleep", "1000"]))
            {
                self.tasks.push_back((index, info.task_id.value.clone()));
                self.launched += 1;
                tasks.push(info);
            }
            self.frameworks[index].0.launch(&offers[0], tasks).await.unwrap();
        }
    }

    /// Replaces every task `lifetimes` times, and returns the number of tasks of each framework.
    async fn shares_after(&mut self, lifetimes: usize) -> [usize; 2] {
        self.fill().await;
        for _ in 0..lifetimes * SLOTS {
            let (index, value) = self.tasks.pop_front().unwrap();
            self.frameworks[index]
                .0
                .kill(mezzo_sdk::v1::TaskId { value }, None, None)
                .await
                .unwrap();
            self.fill().await;
        }
        [0, 1].map(|index| self.tasks.iter().filter(|task| task.0 == index).count())
    }
}

#[tokio::test]
async fn shares_follow_the_policy_even_while_the_plugin_hangs() {
    let resources = format!("cpus:{SLOTS};mem:{}", 32 * SLOTS);
    let mut cluster = Cluster::prepare(Options { resources, ..Options::default() }).unwrap();
    let weights = cluster.directory().join("weights.json");
    replace(&weights, &json!({"a": 1, "b": 1}));
    let table = Plugin::example(&cluster, "policy", &[&weights]).check(&cluster);
    assert!(table.contains("PolicyPlugin.Watch"));

    let mut plugin = Plugin::new(&cluster, "lasting", LASTING.as_ref());
    plugin.command.arg(&weights).arg(Path::new(EXAMPLES).join("policy.py"));
    plugin.restart();
    cluster.options().master_flags = vec![format!("--allocation-policy={}", plugin.address())];
    cluster.start_master().and_then(|()| cluster.start_agent()).unwrap();
    let mut rivals = SameIndex::connect(&cluster).await;
    assert_eq!(rivals.shares_after(1).await, [4, 4]);

    replace(&weights, &json!({"a": 3, "b": 1}));
    wait("a policy that reflects the file and the usage", || {
        let row = rows(&cluster, &["explain", "role", "a"]).remove(0);
        (row["policy_role_weight"] == 3.0 && row["policy_framework_weight"].as_f64()? < 1.0)
            .then_some(())
    });
    assert_eq!(rivals.shares_after(3).await, [6, 2]);

    replace(&weights, &json!({"a": 5, "b": -1}));
    plugin
        .wait_for_row(&cluster, |row| row["last_error"].to_string().contains("invalid weight -1"));

    let pid = plugin.process.as_ref().unwrap().id().try_into().unwrap();
    kill(Pid::from_raw(pid), Signal::SIGSTOP).unwrap();
    assert!(mezzo(&cluster, &["explain", "role", "a"]).contains("role weight 3"));
    assert_eq!(rivals.shares_after(1).await, [6, 2]);

    cluster.kill_master().and_then(|()| cluster.start_master()).unwrap();
    let _probe = Probe::connect_in_role(&cluster, "a").await;
    assert!(!mezzo(&cluster, &["explain", "role", "a"]).contains("POLICY"));
}
