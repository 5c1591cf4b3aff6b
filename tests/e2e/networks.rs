//! Tasks with their own networks. The network namespace of each test plays the host.

mod attacks;
mod bridge;
mod cni;
mod dns;
mod etc_files;
mod firewalls;
mod nginx;
mod recovery;
mod trust;

use std::process::{Command, Output};

use mezzo_tests_harness::{Cluster, Options, http_get, output};
use serde_json::Value;

use crate::apps::wait;
use crate::images::{assert_failed, succeeded};

/// The agent flag that gives the bridge the address [`GATEWAY`].
const SUBNET: &str = "--bridge-subnet=10.88.0.0/24";
const GATEWAY: &str = "10.88.0.1";

struct Fixture {
    cluster: Cluster,
}

impl Fixture {
    fn start(agent_flags: &[&str]) -> Fixture {
        let agent_flags = agent_flags.iter().map(|flag| (*flag).to_owned()).collect();
        Fixture::start_with(Options { agent_flags, ..Options::default() })
    }

    fn start_with(options: Options) -> Fixture {
        Fixture { cluster: Cluster::start(options).expect("the cluster should start") }
    }

    /// Runs `mezzo` and returns its stdout. The command must succeed.
    #[track_caller]
    fn mezzo(&self, arguments: &[&str]) -> String {
        succeeded(&self.cluster.mezzo(arguments).expect("mezzo should run"))
    }

    fn try_shell(&self, flags: &[&str], script: &str) -> Output {
        let arguments = [&["run"], flags, &["--", "sh", "-ec", script]].concat();
        self.cluster.mezzo(&arguments).expect("mezzo should run")
    }

    /// Runs a script as a task without an image, and returns its stdout. The script must succeed.
    #[track_caller]
    fn shell(&self, flags: &[&str], script: &str) -> String {
        succeeded(&self.try_shell(flags, script))
    }

    #[track_caller]
    fn assert_refused(&self, flags: &[&str], fragment: &str) {
        assert_failed(&self.try_shell(flags, "true"), fragment);
    }

    /// Starts an unprivileged web server on port 80 whose page is `name`. Returns its address once
    /// it answers.
    #[track_caller]
    fn serve(&self, name: &str, flags: &[&str]) -> String {
        let script = "printf $MESOS_TASK_ID >index.html; exec busybox httpd -f -p 80";
        self.shell(&[&["-d", "--user=nobody", "--name", name], flags].concat(), script);
        let address = text(&self.row(name)["addresses"][0]["ip_address"]);
        assert_eq!(page(&format!("{address}:80")), name);
        address
    }

    /// Returns the task's row of `mezzo ps --all`.
    #[track_caller]
    fn row(&self, name: &str) -> Value {
        let json = self.mezzo(&["ps", "--all", "--output=json"]);
        let rows: Vec<Value> = serde_json::from_str(&json).expect("the list should be JSON");
        rows.into_iter().find(|row| row["task_id"] == name).expect("the task should be listed")
    }

    fn wait_until_clean(&self) {
        wait("the containers to be removed", || self.cluster.leaks().is_empty().then_some(()));
        wait("the links to be removed", || {
            // The link of the agent's probe stays.
            on_host("ip -brief link show type veth | sed /-0@/d").is_empty().then_some(())
        });
    }
}

/// Waits for the web server at `address`, and returns its page.
#[track_caller]
fn page(address: &str) -> String {
    wait(address, || http_get(address, "/").ok())
}

#[track_caller]
pub(crate) fn on_host(script: &str) -> String {
    succeeded(&output(Command::new("sh").args(["-ec", script])).expect("the shell should run"))
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().expect("the value should be a string").to_owned()
}
