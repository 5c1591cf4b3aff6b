//! Builds, installs, starts, upgrades and removes the Debian package in a systemd container. A
//! running task must survive every step.

mod archive;
mod backup;
mod cluster;
mod machine;
mod reboot;
mod router;

use std::path::{Path, PathBuf};
use std::process::Command;

use mezzo_tests_harness::tests_release;

use self::machine::{Machine, text};

/// Builds the Debian package, and returns its path.
fn dist(revision: u32, output: &Path) -> PathBuf {
    run_dist(&["deb", &format!("--revision={revision}")], output, ".deb")
}

/// Runs `cargo xtask dist` for the programs under test, and returns the path of the file that ends
/// in `suffix`.
fn run_dist(arguments: &[&str], output: &Path, suffix: &str) -> PathBuf {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let profile = if tests_release() { "release" } else { "dev" };
    let mut command = Command::new(cargo);
    command.args(["run", "--quiet", "--locked", "--package", "xtask", "--", "dist"]);
    command.args(["--profile", profile]).args(arguments).arg("--output").arg(output);

    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the crate should be inside the repository");
    let result = command.current_dir(root).output().expect("cargo should run");
    assert!(result.status.success(), "{}{}", text(&result.stdout), text(&result.stderr));

    let stdout = text(&result.stdout);
    let path = stdout.lines().rfind(|line| line.ends_with(suffix));
    path.expect("`cargo xtask dist` should print the path").into()
}

/// Repacks a package with a modified launcher binary.
fn with_another_launcher(package: &Path, directory: &Path) -> PathBuf {
    let script = r#"set -e
        dpkg-deb --raw-extract "$1" "$2/tree"
        printf later >>"$2/tree/usr/bin/mezzo-launcher"
        (cd "$2/tree" && find usr etc -type f | sort | xargs md5sum >DEBIAN/md5sums)
        dpkg-deb --root-owner-group -Zgzip --build "$2/tree" "$2/another.deb""#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script, "sh"]).arg(package).arg(directory);
    let output = shell.output().expect("sh should run");
    assert!(output.status.success(), "{}", text(&output.stderr));
    directory.join("another.deb")
}

fn property(machine: &Machine, unit: &str, name: &str) -> String {
    machine.run_ok(&["systemctl", "show", "--value", "--property", name, unit])
}

fn is_active(machine: &Machine, unit: &str) -> bool {
    machine
        .run(&["systemctl", "is-active", "--quiet", unit])
        .expect("nsenter should run")
        .status
        .success()
}

/// Identifies a process by PID and start time, to detect PID reuse.
#[derive(Debug, PartialEq, Eq)]
struct Process {
    pid: String,
    start_time: String,
}

fn process(machine: &Machine, pid: &str) -> Option<Process> {
    let stat = text(&machine.run(&["cat", &format!("/proc/{pid}/stat")]).ok()?.stdout);
    let start_time = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.to_owned();
    Some(Process { pid: pid.to_owned(), start_time })
}

/// Returns the only process whose command line matches `pattern`.
fn find_process(machine: &Machine, pattern: &str) -> Process {
    let pids = machine.run_ok(&["pgrep", "--full", "--exact", pattern]);
    let [pid] = pids.lines().collect::<Vec<_>>()[..] else { panic!("one {pattern}: {pids}") };
    process(machine, pid).expect("the process should be running")
}

/// Returns the state of a task according to `mezzo ps`.
fn state(machine: &Machine, task: &str) -> Option<String> {
    let output = machine.run(&["mezzo", "ps", "--all", "--output", "json"]).ok()?;
    let tasks: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
    let task = tasks.as_array()?.iter().find(|row| row["task_id"] == task)?;
    Some(task["state"].as_str()?.to_owned())
}

fn wait_for_state(machine: &mut Machine, task: &str, expected: &str) {
    let description = format!("task {task} to be {expected}");
    machine
        .wait(&description, |machine| (state(machine, task)?.contains(expected)).then_some(()))
        .expect("the wait should succeed");
}

const AGENT: &str = "mezzo-agent.service";
const MARATHON: &str = "mezzo-marathon.service";
const MASTER: &str = "mezzo-master.service";
const ROUTER: &str = "mezzo-router.service";
const SERVICES: &str = "mezzo-services.service";
const SHUTDOWN: &str = "mezzo-shutdown.service";

#[test]
fn task_survives_package_restart_upgrade_and_removal() {
    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let (first, second) = build_packages(directory.path());
    let mut machine = Machine::boot().expect("the test machine should boot");
    machine.put(&first, "/root/first.deb").expect("the package should be copied");
    machine.put(&second, "/root/second.deb").expect("the package should be copied");

    install_package(&machine);
    start_daemons(&machine);
    run_short_tasks(&machine);
    let sleeper = Sleeper::start(&mut machine);
    sleeper.assert_outside_agent_unit(&machine);

    restart_agent(&mut machine, &sleeper);
    hang_agent(&mut machine, &sleeper);
    upgrade_package(&mut machine, &sleeper);
    stop_and_start_agent(&mut machine, &sleeper);
    reinstall_package(&mut machine, &sleeper);

    leave_cluster(&mut machine, &sleeper);
    purge_package(&machine);
}

/// Builds a package and its upgrade, and checks that the build is reproducible.
fn build_packages(directory: &Path) -> (PathBuf, PathBuf) {
    let new_directory = |name: &str| {
        let path = directory.join(name);
        std::fs::create_dir(&path).expect("the directory should be created");
        path
    };

    let first = dist(1, &new_directory("first"));
    let rebuilt = dist(1, &new_directory("again"));
    assert_eq!(first.file_name(), rebuilt.file_name());
    let bytes = |path: &Path| std::fs::read(path).expect("the file should be readable");
    assert!(
        bytes(&first) == bytes(&rebuilt),
        "two builds from the same inputs should give identical packages"
    );

    let second =
        with_another_launcher(&dist(2, &new_directory("second")), &new_directory("another"));
    (first, second)
}

/// Installs the package. That must neither start nor enable the master or the agent.
fn install_package(machine: &Machine) {
    machine.run_ok(&["dpkg", "--install", "/root/first.deb"]);
    machine.run_ok(&["dpkg", "--verify", "mezzo"]);

    for unit in [AGENT, MARATHON, MASTER, ROUTER, SERVICES] {
        let path = format!("/usr/lib/systemd/system/{unit}");
        assert_eq!(machine.run_ok(&["systemd-analyze", "verify", &path]), "");
        assert!(!is_active(machine, unit));
        assert_eq!(property(machine, unit, "UnitFileState"), "disabled");
    }
    assert_eq!(machine.run_ok(&["systemd-analyze", "verify", SHUTDOWN]), "");
    assert_eq!(machine.run_ok(&["systemd-analyze", "verify", "mezzo-backup.timer"]), "");

    machine.run_ok(&[
        "ldd",
        "/usr/bin/mezzo-backup",
        "/usr/bin/mezzo-build",
        "/usr/lib/mezzo/libmezzo_jni.so",
    ]);
}

/// Starts the services. `systemctl` must return only once the daemons are ready, so the checks do
/// not wait.
fn start_daemons(machine: &Machine) {
    let defaults = "MEZZO_MASTER_OPTIONS=\"--root-submissions\"\n";
    machine.write("/etc/default/mezzo-master", defaults).expect("the write should succeed");
    let defaults = "MEZZO_AGENT_OPTIONS=\"--resources cpus:2;mem:512;disk:512\"\n";
    machine.write("/etc/default/mezzo-agent", defaults).expect("the write should succeed");
    machine.run_ok(&["systemctl", "enable", "--now", MASTER, AGENT]);

    assert_eq!(property(machine, MASTER, "StatusText"), "serving at 127.0.0.1:5050");
    assert_eq!(property(machine, AGENT, "StatusText"), "serving at 127.0.0.1:5051");
    let master = property(machine, MASTER, "MainPID");
    assert_eq!(machine.run_ok(&["stat", "--format=%U", &format!("/proc/{master}")]), "mezzo");

    // The app scheduler works within its sandbox, and its router can use a privileged port.
    let defaults = "MEZZO_MARATHON_ROUTER_PORT=80\n";
    machine.write("/etc/default/mezzo-marathon", defaults).expect("the write should succeed");
    machine.run_ok(&["systemctl", "enable", "--now", MARATHON]);
    assert_eq!(machine.run_ok(&["curl", "--silent", "127.0.0.1:8080/v2/apps"]), r#"{"apps":[]}"#);
}

fn run_short_tasks(machine: &Machine) {
    let hello = machine.run_ok(&["mezzo", "run", "--mem", "32", "--", "echo", "hello"]);
    assert_eq!(hello, "hello");

    // `mezzo doctor` finds the enabled units.
    let report = machine.run_ok(&["mezzo", "doctor"]);
    assert!(
        ["master:", "marathon:", "agent:"].iter().all(|name| report.contains(name)),
        "{report}"
    );

    // Running a task as the user `mezzo` must fail. The agent trusts any local master that runs as
    // that user, so such a task could pose as the master.
    let run = ["mezzo", "run", "--mem", "32", "--user", "mezzo", "--", "id"];
    assert!(!machine.run(&run).expect("nsenter should run").status.success());
}

/// A long-running task and its launcher.
struct Sleeper {
    task: Process,
    launcher: Process,
}

impl Sleeper {
    fn start(machine: &mut Machine) -> Self {
        let sleeper = ["mezzo", "run", "--mem", "32", "--detach", "--name", "sleeper", "--"];
        machine.run_ok(&[&sleeper[..], &["sleep", "1000001"]].concat());
        wait_for_state(machine, "sleeper", "RUNNING");

        let task = find_process(machine, "sleep 1000001");
        let launcher = machine.run_ok(&["pgrep", "--exact", "mezzo-launcher"]);
        let launcher = process(machine, &launcher).expect("the launcher should be running");
        Self { task, launcher }
    }

    fn assert_outside_agent_unit(&self, machine: &Machine) {
        let Self { task, launcher } = self;
        // Read inside the machine, because the host sees different cgroup paths.
        let read = |path: String| machine.run_ok(&["cat", &path]);
        for process in [task, launcher] {
            let groups = read(format!("/proc/{}/cgroup", process.pid));
            let unified = groups
                .lines()
                .find(|line| line.starts_with("0::"))
                .expect("the process should be in a v2 cgroup");
            assert!(
                unified.starts_with("0::/mezzo/"),
                "the task's cgroup should be outside the systemd unit: {unified}"
            );
        }

        // The agent's `oom_score_adj` is -900 if the host allows systemd to set it. The launcher
        // must inherit that value, but the task must not.
        let agent_score =
            read(format!("/proc/{}/oom_score_adj", property(machine, AGENT, "MainPID")));
        assert_eq!(read(format!("/proc/{}/oom_score_adj", launcher.pid)), agent_score);
        assert_eq!(read(format!("/proc/{}/oom_score_adj", task.pid)), "0");
        assert_eq!(read("/proc/sys/vm/max_map_count".to_owned()), "1048576");
    }

    fn assert_survived(&self, machine: &mut Machine, when: &str) {
        let Self { task, launcher } = self;
        assert_eq!(
            process(machine, &task.pid).as_ref(),
            Some(task),
            "the task should still be running {when}"
        );
        assert_eq!(process(machine, &launcher.pid).as_ref(), Some(launcher), "{when}");
        wait_for_state(machine, "sleeper", "RUNNING");
    }
}

/// Restarts the agent with `systemctl restart`, and then by killing it.
fn restart_agent(machine: &mut Machine, sleeper: &Sleeper) {
    machine.run_ok(&["systemctl", "restart", AGENT, MASTER]);
    sleeper.assert_survived(machine, "after a restart");

    signal_and_await_restart(machine, "-KILL");
    sleeper.assert_survived(machine, "after a kill");
}

/// Freezes the agent, so that systemd's watchdog restarts it.
fn hang_agent(machine: &mut Machine, sleeper: &Sleeper) {
    let watchdog = "[Service]\nWatchdogSec=2\n";
    machine
        .write(&format!("/run/systemd/system/{AGENT}.d/watchdog.conf"), watchdog)
        .expect("the write should succeed");
    machine.run_ok(&["systemctl", "daemon-reload"]);
    machine.run_ok(&["systemctl", "restart", AGENT]);
    let last_ping = property(machine, AGENT, "WatchdogTimestampMonotonic");
    machine
        .wait("the agent to ping the systemd watchdog", |machine| {
            (property(machine, AGENT, "WatchdogTimestampMonotonic") != last_ping).then_some(())
        })
        .expect("the wait should succeed");

    signal_and_await_restart(machine, "-STOP");
    assert_eq!(property(machine, AGENT, "NRestarts"), "1");
    sleeper.assert_survived(machine, "after a hang");

    machine.run_ok(&["rm", "-r", &format!("/run/systemd/system/{AGENT}.d")]);
    machine.run_ok(&["systemctl", "daemon-reload"]);
}

fn signal_and_await_restart(machine: &mut Machine, signal: &str) {
    let before = property(machine, AGENT, "MainPID");
    machine.run_ok(&["kill", signal, &before]);
    machine
        .wait("systemd to restart the agent", |machine| {
            let is_new_pid = property(machine, AGENT, "MainPID") != before;
            (is_new_pid && is_active(machine, AGENT)).then_some(())
        })
        .expect("the wait should succeed");
}

/// Upgrades the package. Master and agent must restart. The launcher must keep its PID but run the
/// new binary.
fn upgrade_package(machine: &mut Machine, sleeper: &Sleeper) {
    let before = property(machine, AGENT, "MainPID");
    machine.run_ok(&["dpkg", "--install", "/root/second.deb"]);
    assert_ne!(property(machine, AGENT, "MainPID"), before);
    assert!(is_active(machine, MASTER) && is_active(machine, AGENT));

    let image = machine
        .read(&format!("/proc/{}/exe", sleeper.launcher.pid))
        .expect("the launcher's executable should be readable");
    assert!(image.ends_with(b"later"), "the launcher of the new package should be running");
    sleeper.assert_survived(machine, "after an upgrade");

    let settings = machine.read("/etc/default/mezzo-agent").expect("the file should be readable");
    assert!(text(&settings).contains("cpus:2"), "the upgrade should keep the settings");

    // An agent that refuses to start must not make the upgrade fail.
    let configure_with_cpus = |cpus: &str| {
        let settings = text(&settings).replace("cpus:2", cpus);
        machine.write("/etc/default/mezzo-agent", &settings).expect("the write should succeed");
    };
    configure_with_cpus("cpus:1");
    machine.run_ok(&["/var/lib/dpkg/info/mezzo.postinst", "configure", "1"]);
    assert!(!is_active(machine, AGENT));

    configure_with_cpus("cpus:2");
    machine
        .wait("systemd to restart the agent", |machine| is_active(machine, AGENT).then_some(()))
        .expect("the wait should succeed");
    sleeper.assert_survived(machine, "after a refused start");
}

/// Stops the agent. The task must keep running, and the agent must recover it at the next start.
fn stop_and_start_agent(machine: &mut Machine, sleeper: &Sleeper) {
    machine.run_ok(&["systemctl", "stop", AGENT]);
    assert_eq!(property(machine, AGENT, "ActiveState"), "inactive");
    assert_eq!(
        process(machine, &sleeper.task.pid).as_ref(),
        Some(&sleeper.task),
        "the task should keep running without the agent"
    );

    machine.run_ok(&["systemctl", "start", AGENT]);
    sleeper.assert_survived(machine, "after a stop");
}

/// Removes the package and installs it again. The task must keep running throughout.
fn reinstall_package(machine: &mut Machine, sleeper: &Sleeper) {
    machine.run_ok(&["dpkg", "--remove", "mezzo"]);
    assert!([AGENT, MASTER, SHUTDOWN].iter().all(|unit| !is_active(machine, unit)));
    assert_eq!(
        process(machine, &sleeper.task.pid).as_ref(),
        Some(&sleeper.task),
        "the task should keep running after the package is removed"
    );

    machine.run_ok(&["dpkg", "--install", "/root/second.deb"]);
    machine.run_ok(&["systemctl", "start", MASTER, AGENT]);
    sleeper.assert_survived(machine, "after a removal");
}

/// Sends SIGUSR1, which tells the agent to leave the cluster. The agent must kill its tasks and
/// exit, and systemd must not restart it.
fn leave_cluster(machine: &mut Machine, sleeper: &Sleeper) {
    machine.run_ok(&["systemctl", "kill", "--kill-who=main", "--signal=USR1", AGENT]);
    machine
        .wait("the agent to leave", |machine| {
            (property(machine, AGENT, "ActiveState") == "inactive").then_some(())
        })
        .expect("the wait should succeed");
    assert_eq!(process(machine, &sleeper.task.pid), None, "the task should have been killed");
}

fn purge_package(machine: &Machine) {
    machine.run_ok(&["dpkg", "--purge", "mezzo"]);
    for path in ["/etc/default/mezzo-agent", "/etc/default/mezzo-master", "/usr/bin/mezzo"] {
        machine.run_ok(&["test", "!", "-e", path]);
    }
    let wants = "/etc/systemd/system/multi-user.target.wants";
    assert_eq!(machine.run_ok(&["find", wants, "-name", "mezzo*"]), "");
    machine.run_ok(&["test", "-d", "/var/lib/mezzo/master"]);
}
