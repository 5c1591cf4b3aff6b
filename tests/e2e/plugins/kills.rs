//! `kill -9` of the agent or the plugin during each call: the invariant `tasks-survive-restarts`.

use mezzo_tests_harness::output_of;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::*;

const CALLS: [&str; 8] =
    ["Describe", "Synchronize", "Watch", "Prepare", "Isolate", "Attach", "Update", "Cleanup"];

#[test]
fn killed_agent_loses_no_task_and_leaves_no_state() {
    kill_in_each_call(Victim::Agent, 1);
}

#[test]
fn killed_plugin_loses_no_task_and_leaves_no_state() {
    kill_in_each_call(Victim::Plugin, 1);
}

/// Part of the suite `kills`.
mod suite {
    use super::*;

    #[test]
    fn five_kills_in_each_call_lose_no_task_and_leave_no_state() {
        kill_in_each_call(Victim::Agent, 5);
        kill_in_each_call(Victim::Plugin, 5);
    }
}

enum Victim {
    Agent,
    Plugin,
}

fn kill_in_each_call(victim: Victim, rounds: usize) {
    let mut cluster = start_master();
    let plugin = Plugin::scripted(&cluster, "p");
    start_agent(&mut cluster, &[&plugin.flag(), "--ebpf=off"]);
    mezzo(&cluster, &["run", "--detach", "--name=survivor", "--", "sleep", "10000"]);

    for (index, call) in CALLS.repeat(rounds).into_iter().enumerate() {
        let count = |plugin: &Plugin, field: &str, value: Value| {
            plugin.calls().iter().filter(|entry| entry[field] == value).count()
        };

        plugin.script(json!({call: "hang"}));
        let client = provoke(&cluster, &plugin, call, index);
        wait(call, || (count(&plugin, "hangs", json!(true)) > index).then_some(()));

        let sessions = count(&plugin, "call", json!("Watch"));
        plugin.script(json!({}));
        match victim {
            Victim::Plugin => crash(&plugin),
            Victim::Agent => {
                kill_agent(&mut cluster);
                cluster.start_agent().unwrap();
            }
        }

        wait("a new session", || (count(&plugin, "call", json!("Watch")) > sessions).then_some(()));
        if let Some(output) = client.map(|client| output_of(client).unwrap()) {
            let is_launch = ["Prepare", "Isolate", "Attach"].contains(&call);
            assert!(!is_launch || output.stdout.is_empty(), "the command ran without {call}");
        }
        plugin.wait_for_containers(&cluster, 1);
    }

    assert_eq!(listed_task(&cluster, "survivor")["state"], "TASK_RUNNING");
    let mut calls = plugin.calls();
    calls.retain(|entry| entry["container"]["task_id"] == "survivor" && entry["call"] != "Update");
    assert_eq!(calls.len(), 3, "recovery should repeat no call of the launch");

    mezzo(&cluster, &["kill", "survivor"]);
    plugin.wait_for_containers(&cluster, 0);
    // The plugin's own process would count as a leak.
    drop(plugin);
    wait("the containers to be removed", || cluster.leaks().is_empty().then_some(()));
}

/// Makes the agent send `call`. Returns the command that waits for the outcome, if any.
fn provoke(cluster: &Cluster, plugin: &Plugin, call: &str, index: usize) -> Option<Child> {
    let arguments: &[&str] = match call {
        "Describe" | "Synchronize" | "Watch" => {
            crash(plugin);
            return None;
        }
        "Update" => &["resize", "survivor", &format!("--mem={}", 64 + index)],
        _ => &["run", "--", "echo", "started"],
    };
    Some(cluster.mezzo_in_background(arguments).unwrap())
}

/// Kills the server of a scripted plugin, which then starts a new server.
fn crash(plugin: &Plugin) {
    let pid = fs::read_to_string(plugin.socket.with_extension("pid")).unwrap();
    kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGKILL).unwrap();
}
