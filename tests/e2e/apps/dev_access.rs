//! The callers that `sudo mezzo dev` admits.

use super::dev::Dev;
use super::rootless::{Home, OWNER, STRANGER};
use super::wait;
use crate::images::{assert_failed, succeeded};

const ROOT: u32 = 0;
const URLS: [&str; 5] = ["5050/state", "5050/ui/", "5051/state", "8080/v2/apps", "8090/ping"];

/// Starts the cluster as `sudo` does for [`OWNER`].
fn start(home: &Home, flags: &str) -> (Dev, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let data = directory.path().join("data");
    let line = format!("exec mezzo dev --service-port 8090 --data-dir {} {flags}", data.display());
    let mut command = home.shell(ROOT, &line);
    command.env("PATH", [&home.path(), "/usr/sbin:/sbin"].join(":"));
    (Dev::spawn(command.env("SUDO_UID", OWNER.to_string())), directory)
}

fn status_of(url: &str) -> String {
    format!("curl -s -o /dev/null -w '%{{http_code}}' 127.0.0.1:{url}")
}

#[test]
fn serves_only_root_and_the_user_of_sudo() {
    let home = Home::create();
    let _dev = start(&home, "");

    let become_root = "mezzo run --user root -- id -u";
    assert_eq!(home.run(become_root), "0");
    assert_eq!(succeeded(&home.run_as(ROOT, become_root)), "0");
    assert_failed(&home.run_as(STRANGER, become_root), "serves only the user who started it");

    for url in URLS {
        wait(url, || (home.run(&status_of(url)) == "200").then_some(()));
        assert_eq!(succeeded(&home.run_as(STRANGER, &status_of(url))), "403", "{url}");
    }
    assert_eq!(succeeded(&home.run_as(STRANGER, &status_of("5051/api/v1/executor"))), "403");
}

#[test]
fn task_reaches_only_the_executor_api_whatever_its_user() {
    let home = Home::create();
    let _dev = start(&home, "");

    for user in ["root", "nobody"] {
        let from_task = |url| home.run(&format!("mezzo run --user {user} -- {}", status_of(url)));
        assert_eq!(URLS.map(from_task), ["403", "403", "404", "403", "403"], "{user}");
        // The API allows only POST.
        assert_eq!(from_task("5051/api/v1/executor"), "405");
    }

    home.run("mezzo run --detach --name idle -- sleep 600");
    let answer = home.run("mezzo exec idle -- curl -s 127.0.0.1:5050/state");
    assert!(answer.contains("mezzo dev --open"), "{answer}");
}

#[test]
fn open_cluster_serves_other_users_and_tasks() {
    let home = Home::create();
    let _dev = start(&home, "--open");

    let from_task = format!("mezzo run --user root -- {}", status_of("5050/state"));
    assert_eq!(succeeded(&home.run_as(STRANGER, &from_task)), "200");
}
