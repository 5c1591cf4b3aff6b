//! Logins, and the master's relay to agents, to the app scheduler and to the leader.

mod agents;
mod browsers;
mod scheduler;
mod sessions;
mod tab;

use std::process::Output;

use mezzo_tests_harness::{Cluster, Masters, Options};
use serde_json::{Value, json};

use self::tab::Tab;
use crate::apps::wait;
use crate::images::succeeded;
use crate::security::access::{Certificates, Keys};

/// The flags with which curl authenticates as an unrestricted and as a restricted principal.
const OPS: [&str; 2] = ["--user", "ops:open sesame"];
const BOB: [&str; 2] = ["--user", "bob:hunter2"];

const ACLS: &str = r#"--acls={
    "access_sandboxes": [{"principals": {"values": ["bob"]}, "users": {"type": "NONE"}}],
    "manage_apps": [{"principals": {"values": ["bob"]}, "apps": {"type": "NONE"}}]}"#;

/// Masters with TLS, credentials, a token issuer and [`ACLS`].
struct Secured {
    masters: Masters,
    keys: Keys,
    certificates: Certificates,
}

impl Secured {
    fn start(count: usize, flags: &[&str]) -> Secured {
        let keys = Keys::new();
        let certificates = Certificates::new();
        // The key is `secret`.
        keys.write("issuers", r#"{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}"#);
        let [ca, certificate, key] = certificates.flags_for("master");
        let known = keys.flag("credentials", "known");
        let issuers = keys.flag("jwt-keys", "issuers");

        let mut masters = Masters::prepare(count).expect("the masters should be set up");
        masters.set_flags(
            &[&[&*ca, &certificate, &key, &known, &issuers, ACLS, "--root-submissions"], flags]
                .concat(),
        );
        for index in 0..count {
            masters.start_founder(index).expect("the master should start");
        }

        let secured = Secured { masters, keys, certificates };
        for index in 0..count {
            secured.tab(index).wait_for_leader();
        }
        secured
    }

    /// Returns a tab that has not logged in.
    fn tab(&self, master: usize) -> Tab {
        Tab::new(self.masters.address(master), &self.certificates.path("ca.pem"))
    }

    fn agent(&self, flags: &[&str]) -> Cluster {
        let mut agent = Cluster::prepare(Options::default()).expect("the agent should be set up");
        agent.set_master(&self.masters.addresses());
        let [ca, certificate, key] = self.certificates.flags_for("agent");
        agent.set_agent_flags(&[&[&*ca, &certificate, &key], flags].concat());
        agent.start_agent_alone().expect("the agent should start");
        agent
    }

    /// Runs `mezzo` with the certificate of `ops`.
    fn mezzo(&self, arguments: &[&str]) -> Output {
        let [ca, certificate, key] = self.certificates.flags_for("ops");
        self.masters
            .mezzo(&[&[&*ca, &certificate, &key], arguments].concat())
            .expect("mezzo should run")
    }

    /// Starts the only task. Returns the parameters that name its `stdout`, and the URL path that
    /// downloads a file of it.
    fn run(&self, script: &str) -> (Value, impl Fn(&str) -> String + use<>) {
        succeeded(&self.mezzo(&["run", "--detach", "--name=task", "--", "sh", "-c", script]));
        let tasks = self.tab(0).curl("/tasks", &OPS).json();
        let [agent, framework, task] = ["slave_id", "framework_id", "id"].map(|field| {
            tasks["tasks"][0][field].as_str().expect("the task should be listed").to_owned()
        });
        let stdout = json!({ "frameworkId": framework, "taskId": task, "agentId": agent, "path": "stdout", "offset": 0 });
        (stdout, move |path: &str| {
            format!("/ui/api/agents/{agent}/download?framework={framework}&task={task}&path={path}")
        })
    }

    fn leader(&self) -> usize {
        let leads = |index: &usize| {
            self.tab(*index).curl("/metrics/snapshot", &OPS).json()["master/elected"] == 1.0
        };
        wait("a leader", || (0..3).find(leads))
    }
}
