//! The signals that a task in an image gets when it is killed.

use std::fs;

use mezzo_tests_harness::{Cluster, output_of};

use super::{Fixture, assert_failed};

/// Adds `/bin/server`, which prints the name of its first signal. The delay shows that the server
/// has time to stop.
pub(super) const SERVER: &str = r#"cat >bin/server <<'END'
#!/bin/sh
for signal in INT QUIT TERM USR1 USR2; do trap "echo $signal; sleep 0.2; echo stopped; exit 7" $signal; done
echo ready
while :; do sleep 0.05; done
END
chmod +x bin/server"#;

impl Fixture {
    fn push_server(&self, stop_signal: &str) -> String {
        let config = ["--config.cmd=server", "--config.stopsignal", stop_signal];
        self.registry.push_busybox("server", SERVER, &config).expect("the image should be pushed")
    }

    /// Runs a task until its output ends with `ready`, calls `before_kill`, and kills the task.
    /// Returns the words of the output, followed by the exit code.
    pub(super) fn run_and_kill(
        &mut self,
        image: &str,
        arguments: &[&str],
        before_kill: impl FnOnce(&mut Cluster),
    ) -> String {
        let earlier = self.cluster.sandboxes();
        let name = format!("task{}", earlier.len());
        let run = [&["run", "--grace=60s", "--name", &name, "--image", image], arguments].concat();
        let client = self.cluster.mezzo_in_background(&run).expect("mezzo should run");

        let ready = |cluster: &Cluster| {
            let sandbox = cluster.sandboxes().into_iter().find(|path| !earlier.contains(path))?;
            let stdout = sandbox.join("stdout");
            fs::read_to_string(&stdout).ok()?.ends_with("ready\n").then_some(stdout)
        };
        let stdout =
            self.cluster.wait("the task to be ready", ready).expect("the task should start");

        before_kill(&mut self.cluster);
        self.mezzo(&["kill", &name]);
        let code =
            output_of(client).expect("mezzo should end").status.code().expect("an exit code");
        let stdout = fs::read_to_string(stdout).expect("the output should be readable");
        format!("{}{code}", stdout.replace('\n', " "))
    }
}

pub(super) fn restart_agent_and_launcher(cluster: &mut Cluster) {
    cluster.kill_agent().expect("the agent should be killed");
    assert!(cluster.kill_launcher().expect("the launcher should be killed"));
    cluster.start_agent().expect("the agent should start");
}

#[test]
fn task_gets_stop_signal_of_image_or_parameter_even_after_restart() {
    let mut fixture = Fixture::start(&[]);
    let image = fixture.push_server("SIGINT");
    assert_eq!(
        fixture.run_and_kill(&image, &[], restart_agent_and_launcher),
        "ready INT stopped 7"
    );
    // The restarted agent reads the image's configuration from its store.
    assert_eq!(fixture.run_and_kill(&image, &[], |_| ()), "ready INT stopped 7");
    let parameter = ["--docker-option=stop-signal=usr1"];
    assert_eq!(fixture.run_and_kill(&image, &parameter, |_| ()), "ready USR1 stopped 7");
}

#[test]
fn rejects_unknown_stop_signal() {
    let fixture = Fixture::start(&[]);
    fixture.assert_refused(&["--docker-option=stop-signal=65"], "the stop signal \"65\"");
    let refused = fixture.cluster.mezzo(&["run", "--image", &fixture.push_server("SIGNONE")]);
    assert_failed(&refused.expect("mezzo should run"), "STOPSIGNAL \"SIGNONE\"");
}

#[test]
fn signal_reaches_command_that_changed_its_user_without_cap_kill() {
    let mut fixture = Fixture::start(&["--allow-privilege-escalation"]);
    let script =
        format!("{SERVER}; chmod u+s bin/busybox; echo guest::7:7::/:/bin/sh >>etc/passwd");
    let image =
        fixture.registry.push_busybox("setuid", &script, &[]).expect("the image should be pushed");

    for flag in ["--docker-option=cap-drop=KILL", "--user=app"] {
        let arguments = [flag, "--", "su", "guest", "-c", "exec server"];
        assert_eq!(
            fixture.run_and_kill(&image, &arguments, |_| ()),
            "ready TERM stopped 7",
            "{flag}"
        );

        let has_kill = "for set in $(awk '/^Cap[IPEA]/ { print $2 }' /proc/self/status); do printf $((0x$set >> 5 & 1)); done";
        assert_eq!(fixture.shell(&[flag], has_kill), "0000", "{flag}");
    }
}

#[test]
fn workers_get_no_signal_while_their_parent_runs() {
    let mut fixture = Fixture::start(&[]);
    let image = fixture.push_server("");
    let parent = "trap 'sleep 0.2; kill -USR2 $!; wait; exit 3' TERM; server & wait";
    assert_eq!(
        fixture.run_and_kill(&image, &["--", "sh", "-c", parent], |_| ()),
        "ready USR2 stopped 3"
    );
}

#[test]
fn server_below_shell_keeps_its_grace_period() {
    let mut fixture = Fixture::start(&[]);
    let image = fixture.push_server("");
    for signal in ["TERM", "USR1", "INT", "QUIT"] {
        let parameter = format!("--docker-option=stop-signal={signal}");
        let output =
            fixture.run_and_kill(&image, &[&parameter, "--", "sh", "-c", "server; exit"], |_| ());
        assert!(output.starts_with(&format!("ready {signal} stopped ")), "{signal}: {output}");
    }
}

#[test]
fn server_below_script_gets_the_signal_unless_the_script_traps_it() {
    let mut fixture = Fixture::start(&[]);
    let scripts = r#"printf '#!/bin/sh\nserver; exit' >plain.sh
        printf '#!/bin/sh\ntrap "exit 3" INT TERM; sh -c "echo ready; sleep 3; echo undisturbed"; while :; do sleep 0.05; done' >trap.sh
        chmod +x plain.sh trap.sh"#;
    let image = fixture
        .registry
        .push_busybox("scripts", &format!("{SERVER}\n{scripts}"), &["--config.stopsignal=SIGINT"])
        .expect("the image should be pushed");
    let output = fixture.run_and_kill(&image, &["--", "/plain.sh"], |_| ());
    assert!(output.starts_with("ready INT stopped "), "{output}");
    assert_eq!(fixture.run_and_kill(&image, &["--", "/trap.sh"], |_| ()), "ready undisturbed 3");
}
