//! `mezzo dev` as an ordinary user.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};

use mezzo_tests_harness::{binary, http_get, output};
use tempfile::TempDir;

use super::dev::{Dev, ROUTER, mezzo};
use super::{routed, wait};
use crate::images::{assert_failed, succeeded};

/// The ids of the users `nobody` and `daemon`.
pub(super) const OWNER: u32 = 65534;
pub(super) const STRANGER: u32 = 1;

/// A home directory with the programs, because other users may be unable to reach the build
/// directory.
pub(super) struct Home(TempDir);

impl Home {
    pub(super) fn create() -> Home {
        let home = tempfile::tempdir().expect("a temporary directory should be created");
        for name in ["mezzo", "mezzo-launcher"] {
            let from = binary(name).expect("the binary should be built");
            let to = home.path().join(name);
            fs::hard_link(&from, &to)
                .or_else(|_| fs::copy(&from, &to).map(drop))
                .expect("the binary should be copied");
        }

        fs::set_permissions(&home, Permissions::from_mode(0o755))
            .and(chown(&home, Some(OWNER), Some(OWNER)))
            .expect("the user should get the directory");
        Home(home)
    }

    pub(super) fn shell(&self, user: u32, line: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        let home = self.0.path();
        command.args(["-c", line]).uid(user).gid(user).current_dir(home).env_clear();
        command.env("HOME", home).env("PATH", self.path());
        command
    }

    pub(super) fn path(&self) -> String {
        format!("{}:/usr/bin:/bin", self.0.path().display())
    }

    pub(super) fn run_as(&self, user: u32, line: &str) -> Output {
        output(&mut self.shell(user, line)).expect("the shell should run")
    }

    pub(super) fn run(&self, line: &str) -> String {
        succeeded(&self.run_as(OWNER, line))
    }

    fn start(&self) -> Dev {
        let line =
            "exec mezzo dev --service-port 8090 --resources 'cpus:8;mem:4096;disk:4096' 2>banner";
        Dev::spawn(&mut self.shell(OWNER, line))
    }
}

fn is_running(pid: &str) -> bool {
    Path::new("/proc").join(pid).exists()
}

#[test]
fn commands_run_as_the_user_and_leave_no_process() {
    let home = Home::create();
    let dev = home.start();
    let banner = home.run("cat banner");
    assert!(banner.contains("tasks are not isolated"), "{banner}");
    assert!(!banner.contains("task logs are not rotated"), "{banner}");

    assert_eq!(home.run("mezzo run -- id -un"), "nobody");
    assert_eq!(home.run("echo input | mezzo run -i -- cat"), "input");
    assert!(!is_running(&home.run("mezzo run -- sh -c 'setsid sleep 1000 & echo $!'")));

    assert_failed(
        &home.run_as(OWNER, "mezzo run --user root -- true"),
        "cannot run a task as 'root'",
    );
    assert_failed(
        &home.run_as(OWNER, "mezzo run --image busybox -- true"),
        "start `mezzo dev` with sudo",
    );
    assert_failed(&home.run_as(OWNER, "mezzo app create db --image busybox"), "start it with sudo");

    let stubborn = r#"trap "" TERM; setsid sleep 1000 & echo $!; wait"#;
    home.run(&format!("mezzo run --detach --name stubborn --grace 100ms -- sh -c '{stubborn}'"));
    let pid =
        wait("the pid", || Some(home.run("mezzo logs stubborn")).filter(|pid| !pid.is_empty()));
    assert!(home.run("mezzo logs --timestamps stubborn").contains("Z "));

    dev.crash();
    let dev = home.start();
    wait("the agent", || {
        (home.run_as(OWNER, "mezzo exec stubborn id -un").stdout == b"nobody\n").then_some(())
    });
    assert!(is_running(&pid));

    drop(dev);
    assert!(!is_running(&pid));
}

#[test]
fn apps_have_checks_routes_and_volumes() {
    let home = Home::create();
    let app = serde_json::json!({
        "id": "web",
        "cmd": "printf x >> data/index.html; exec busybox httpd -f -p $PORT0 -h data",
        "mezzo": {"routes": ["web.localhost"], "preStop": {"wait": 0}},
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": "test -f data/index.html"}, "delaySeconds": 0, "intervalSeconds": 1}],
        "container": {"type": "MESOS", "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}]},
    });

    for starts in ["x", "xx"] {
        let _dev = home.start();
        if starts == "x" {
            home.run(&format!("echo '{app}' > app.json; mezzo app apply -f app.json --wait"));
        }
        assert_eq!(wait("the route", || routed(ROUTER, "web.localhost")), starts);
    }
}

#[test]
fn other_users_are_refused() {
    let home = Home::create();
    let _dev = home.start();

    assert_failed(
        &home.run_as(STRANGER, "mezzo run --user nobody -- true"),
        "serves only the user who started it",
    );

    for url in ["5050/state", "5050/ui/", "5051/state", "8080/v2/apps", "8090/ping"] {
        let status = format!("curl -s -o /dev/null -w '%{{http_code}}' 127.0.0.1:{url}");
        wait(url, || (home.run(&status) == "200").then_some(()));
        assert_eq!(succeeded(&home.run_as(STRANGER, &status)), "403", "{url}");
    }

    assert_failed(&home.run_as(STRANGER, "cd .local/state/mezzo/dev"), "cd");
}

#[test]
fn master_hides_its_files_from_other_processes_of_its_user() {
    let home = Home::create();
    let mut master = home
        .shell(OWNER, "exec mezzo master --work-dir master")
        .spawn()
        .expect("the master should start");
    wait("the master", || http_get("127.0.0.1:5050", "/version").ok());
    let listing = home.run_as(OWNER, &format!("ls /proc/{}/root/", master.id()));
    master.kill().and_then(|()| master.wait()).expect("the master should end");
    assert_failed(&listing, "Permission denied");
}

/// A set-user-ID wrapper changes only the effective user.
#[test]
fn task_of_the_real_user_of_a_root_agent_is_not_root() {
    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let mut command = Command::new("setpriv");
    command
        .arg(format!("--ruid={OWNER}"))
        .arg(binary("mezzo").expect("the binary should be built"));
    let _dev = Dev::spawn(command.args(["dev", "--data-dir"]).arg(directory.path().join("data")));
    let ran = output(&mut mezzo(&["run", "--user", "nobody", "--", "id", "-un"]));
    assert_eq!(succeeded(&ran.expect("mezzo should run")), "nobody");
}
