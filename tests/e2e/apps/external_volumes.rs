//! External volumes with `rclone serve docker`. Each agent has its own plugin, and a directory
//! stands in for the storage.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use mezzo_tests_harness::{JoinedCluster, Options, Registry, retry};
use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use tempfile::TempDir;

use super::{Fixture, items, text, wait};
use crate::images::assert_failed;

/// The plugin's name of the volume `data` of the role `shop`.
const VOLUME: &str = "mezzo_shop_data";

struct Rclone {
    process: Child,
    directory: TempDir,
}

impl Rclone {
    fn start(storage: &Path) -> Rclone {
        let directory = tempfile::tempdir().expect("a directory should be created");
        let path = |name| directory.path().join(name);
        let grant =
            json!({"roles": ["shop", "blog"], "options": {"remote": storage.join("{volume}")}});
        let driver = json!({"socket": path("plugin.sock"), "mountDirectory": path("mounts"), "grants": [grant]});
        fs::write(path("drivers"), json!({"rclone": driver}).to_string())
            .expect("the file should be written");
        let rclone = Rclone { process: Rclone::spawn(directory.path()), directory };
        rclone.wait_until_ready();
        rclone
    }

    fn spawn(directory: &Path) -> Child {
        let mut command = Command::new("rclone");
        command.args(["serve", "docker", "--allow-other", "--forget-state", "--config=/dev/null"]);
        for (flag, name) in
            [("--base-dir", "mounts"), ("--cache-dir", "cache"), ("--socket-addr", "plugin.sock")]
        {
            command.arg(flag).arg(directory.join(name));
        }
        command.spawn().expect("rclone should start")
    }

    fn wait_until_ready(&self) {
        let socket = self.directory.path().join("plugin.sock");
        wait("the plugin's socket", || UnixStream::connect(&socket).ok());
    }

    fn crash_and_restart(&mut self) {
        self.signal(Signal::SIGKILL);
        self.process.wait().expect("rclone should end");
        self.process = Rclone::spawn(self.directory.path());
        self.wait_until_ready();
    }

    fn agent_flag(&self) -> String {
        format!("--volume-drivers={}/drivers", self.directory.path().display())
    }

    fn start_cluster(&self) -> Fixture {
        Fixture::start_with(
            Options { agent_flags: vec![self.agent_flag()], ..Options::default() },
            &[],
        )
    }

    fn mount_point(&self) -> PathBuf {
        self.directory.path().join("mounts").join(VOLUME)
    }

    fn is_mounted(&self) -> bool {
        let table = fs::read("/proc/self/mountinfo").expect("the mount table should be readable");
        String::from_utf8_lossy(&table).contains(&*self.mount_point().to_string_lossy())
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.process.id() as i32), signal).expect("rclone should exist");
    }
}

impl Drop for Rclone {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = umount2(&self.mount_point(), MntFlags::MNT_DETACH);
    }
}

/// Runs `mezzo` with the words of `flags`, and a shell script as the command.
#[track_caller]
fn with_script(fixture: &Fixture, flags: &str, script: &str) -> String {
    fixture.mezzo(&Vec::from_iter(flags.split(' ').chain(["--", "sh", "-c", script])))
}

fn wait_for_content(file: &Path, expected: &str) {
    wait(expected, || (fs::read_to_string(file).ok()?.trim() == expected).then_some(()));
}

#[test]
fn app_moves_to_another_agent_and_finds_its_data() {
    let storage = tempfile::tempdir().expect("a directory should be created");
    let first = Rclone::start(storage.path());
    let mut second = Rclone::start(storage.path());
    let registry = Registry::start().expect("the registry should start");
    let image = registry.push_busybox("busybox", "", &[]).expect("the image should be pushed");
    let mut fixture = first.start_cluster();

    let script = "note() { old=$(cat /data/log); echo $old $1 > /data/log; }
                  trap 'note stop; exit' TERM; note start; sleep 1000 & wait";
    let create =
        format!("app create /shop/db --role shop --image {image} -v data:/data:driver=rclone");
    with_script(&fixture, &create, script);
    let log = storage.path().join(VOLUME).join("log");
    wait_for_content(&log, "start");

    // Another role reaches the data neither by the volume's name nor by its path on the host.
    let spy = format!("ls data; cat {}/log; true", first.mount_point().display());
    assert_eq!(with_script(&fixture, "run --role blog -v data:data:driver=rclone", &spy), "");

    for (volumes, error) in [
        ("-v x:x:driver=rclone,opt=remote=/etc", "the option 'remote'"),
        ("-v x:x:driver=rclone -v ./x:y", "would not show the volume at 'x'"),
    ] {
        let line = format!("run --role blog {volumes} -- true");
        let output = fixture.cluster.mezzo(&Vec::from_iter(line.split(' ')));
        assert_failed(&output.expect("mezzo should run"), error);
    }

    // The old instance must stop before the new instance starts, even after an agent restart.
    fixture.cluster.kill_agent().expect("the agent should be killed");
    fixture.cluster.start_agent().expect("the agent should restart");
    let _second_agent = fixture.add_agent(&[&second.agent_flag()]);
    let tasks = fixture.get("/v2/apps/shop/db/tasks");
    fixture.mezzo(&["drain", text(&tasks["tasks"][0]["slaveId"])]);
    wait_for_content(&log, "start stop start");
    assert!(!first.is_mounted() && second.is_mounted());

    // The volume still mounts after a crash of the driver, and `ro` prevents the write.
    second.crash_and_restart();
    let reader = "run --role shop -v data:data:driver=rclone,ro";
    assert_eq!(with_script(&fixture, reader, "echo > data/log; cat data/log"), "start stop start");
}

#[test]
fn hung_plugin_delays_only_the_end_of_its_own_task() {
    let storage = tempfile::tempdir().expect("a directory should be created");
    let plugin = Rclone::start(storage.path());
    let mut fixture = plugin.start_cluster();

    let gate = storage.path().join("gate");
    let script = format!(
        "echo > data/dump && echo written > {0}; while test -s {0}; do sleep 0.05; done; rm {0}",
        gate.display()
    );
    with_script(
        &fixture,
        "job create /shop/dump --role shop --user root -v data:data:driver=rclone",
        &script,
    );
    wait_for_content(&gate, "written");
    // An agent reports a delayed end only for a task whose start it has recorded.
    wait("the start", || fixture.mezzo(&["ps"]).contains("running").then_some(()));

    plugin.signal(Signal::SIGSTOP);
    fixture.cluster.kill_agent().expect("the agent should be killed");
    fs::write(&gate, "").expect("the file should be written");
    wait("the end of the command", || (!gate.exists()).then_some(()));
    fixture.cluster.start_agent().expect("the agent should restart");
    assert_eq!(with_script(&fixture, "run", "echo unaffected"), "unaffected");
    let succeeded = || items(&fixture.get("/mezzo/v1/runs/shop/dump"))[0]["succeeded"] == 1;
    wait("the report of the unmount", || {
        fixture.mezzo(&["job", "ls"]).contains(VOLUME).then_some(())
    });
    assert!(!succeeded());

    plugin.signal(Signal::SIGKILL);
    wait("the end of the run", || succeeded().then_some(()));
    assert!(!plugin.is_mounted());
}

#[test]
fn dead_instance_is_not_ready_while_its_unmount_hangs() {
    let storage = tempfile::tempdir().expect("a directory should be created");
    let plugin = Rclone::start(storage.path());
    let mut fixture = plugin.start_cluster();

    let gate = storage.path().join("gate");
    let script = format!("until rm {}; do sleep 0.05; done; exit 1", gate.display());
    let create = "app create /shop/db --wait --role shop --user root -v data:data:driver=rclone";
    with_script(&fixture, create, &script);

    plugin.signal(Signal::SIGSTOP);
    fs::write(&gate, "").expect("the file should be written");
    wait("the instance to leave", || fixture.mezzo(&["app", "ls"]).contains("0/1").then_some(()));

    fixture.cluster.kill_agent().expect("the agent should be killed");
    fixture.cluster.start_agent().expect("the agent should restart");
    for line in ["app ls", "app explain /shop/db", "status"] {
        wait(line, || {
            let output = fixture.cluster.mezzo(&Vec::from_iter(line.split(' '))).ok()?;
            String::from_utf8_lossy(&output.stdout).contains(VOLUME).then_some(())
        });
    }
    let tasks = fixture.get("/v2/apps/shop/db/tasks");
    let states = Vec::from_iter(items(&tasks["tasks"]).iter().map(|task| text(&task["state"])));
    assert_eq!(states, ["TASK_KILLING"]);

    plugin.signal(Signal::SIGCONT);
    wait("the replacement", || fixture.mezzo(&["app", "ls"]).contains("1/1").then_some(()));
}

#[test]
fn dead_instance_keeps_its_address_while_its_unmount_hangs() {
    let storage = tempfile::tempdir().expect("a directory should be created");
    let plugin = Rclone::start(storage.path());
    // This subnet has one address for tasks.
    let agent_flags = vec![plugin.agent_flag(), "--bridge-subnet=10.88.0.0/30".to_owned()];
    let fixture = Fixture::start_with(Options { agent_flags, ..Options::default() }, &[]);

    let gate = storage.path().join("gate");
    let script = format!("until rm {}; do sleep 0.05; done; exit 1", gate.display());
    let create = "app create /shop/db --wait --role shop --user root --network bridge \
                  -v data:data:driver=rclone";
    with_script(&fixture, create, &script);

    plugin.signal(Signal::SIGSTOP);
    fs::write(&gate, "").expect("the file should be written");
    wait("the report of the unmount", || {
        fixture.mezzo(&["app", "ls"]).contains(VOLUME).then_some(())
    });
    let stranger = fixture.cluster.mezzo(&["run", "--role=blog", "--network=bridge", "--", "true"]);
    assert_failed(&stranger.expect("mezzo should run"), "no free address");

    plugin.signal(Signal::SIGCONT);
    wait("the replacement", || fixture.mezzo(&["app", "ls"]).contains("1/1").then_some(()));
}

#[test]
fn reset_names_a_stuck_volume_and_force_keeps_its_data() -> anyhow::Result<()> {
    let storage = tempfile::tempdir()?;
    let plugin = Rclone::start(storage.path());
    let mut cluster = JoinedCluster::init(&[])?;
    let mut agent = cluster.machine()?;
    let drivers = plugin.directory.path().join("drivers");
    agent.set_variable("MEZZO_VOLUME_DRIVERS", &drivers.to_string_lossy());
    agent.start(&["cluster", "join", &cluster.token(&["agent"])?])?;

    let first = &cluster.first;
    retry("the scheduler", || first.run(&["app", "ls"]))?;
    let create = "app create /shop/db --wait -v data:data:driver=rclone -- sleep 1000";
    first.run(&Vec::from_iter(create.split(' ')))?;
    let file = plugin.mount_point().join("file");
    fs::write(&file, "kept")?;

    // The mount still works, but the plugin gets no call.
    fs::remove_file(plugin.directory.path().join("plugin.sock"))?;
    let reset = ["cluster", "reset", "--yes", "--delete-volumes", "--max-grace=1s"];
    let error = agent.error_of(&reset)?;
    assert!(error.contains(&format!("could not unmount the volume '{VOLUME}'")), "{error}");
    assert_ne!(first.rows(&["agents"])?[0]["state"], "gone");

    agent.run(&[&reset[..], &["--force"]].concat())?;
    assert!(agent.inits().is_empty());
    assert_eq!(fs::read_to_string(&file)?, "kept");
    Ok(())
}
