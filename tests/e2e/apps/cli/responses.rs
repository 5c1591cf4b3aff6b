//! Releases that are judged by their responses, and requests that crash instances.

use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;

use mezzo_tests_harness::{Marathon, assert_becomes, http_request};
use nix::sys::signal::Signal;

use super::{Fixture, assert_contains, items, wait};
use crate::images::assert_failed;

const HOST: &str = "web.localhost";
const ROLLED_BACK: &str = "failed and was rolled back: /web: the new release answered";

impl Fixture {
    /// Creates the app `web`, which runs `status_server.py`.
    fn create_status_server(&self, flags: &str) {
        let line = format!("app create web --route {HOST} --pre-stop-wait 0 {flags} --wait --");
        let program = ["python3", "-c", include_str!("status_server.py")];
        self.mezzo(&Vec::from_iter(line.split(' ').chain(program)));
    }

    fn status_of(&self, path: &str) -> u16 {
        let reply = http_request(self.marathon.router_address(), HOST, "GET", path, "");
        reply.expect("the router should respond").status
    }

    /// Runs `action` while a client asks for one of `paths` after the other.
    fn while_visiting<T>(&self, paths: &[&str], action: impl FnOnce() -> T) -> T {
        let router = self.marathon.router_address();
        std::thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                let is_running = |_: &&&str| ended.try_recv() == Err(TryRecvError::Empty);
                for path in paths.iter().cycle().take_while(is_running) {
                    http_request(router, HOST, "GET", path, "").expect("the router should respond");
                    std::thread::sleep(Duration::from_millis(50));
                }
            });
            action()
        })
    }
}

#[test]
fn release_that_fails_all_requests_rolls_back_unless_it_opts_out() {
    let fixture = Fixture::start();
    fixture.create_status_server("--health-tcp PORT0 -e STATUS=200");
    let tasks = fixture.task_ids("/web");

    let update = "app update web -e STATUS=500 --wait";
    let broken = fixture.while_visiting(&["/"], || fixture.try_cli(update));
    assert_failed(&broken, ROLLED_BACK);
    assert_failed(&broken, "with errors such as 500, and the old release 0 of ");
    assert_eq!((&fixture.task_ids("/web"), fixture.status_of("/")), (&tasks, 200));
    assert_eq!(fixture.cli("app logs web --failed"), "answering with 500");

    fixture.cli("app update web --check-responses=false --min-healthy-time 0 --wait");
    assert_eq!(fixture.task_ids("/web"), tasks);
    fixture.cli(update);
    assert_eq!(fixture.status_of("/"), 500);
}

#[test]
fn visitors_fail_a_release_whose_front_page_works() {
    let fixture = Fixture::start();
    let serve = "mkdir cgi-bin; echo up >index.html; \
        printf '#!/bin/sh\\necho Status: %s X; echo' $STATUS >cgi-bin/api; chmod +x cgi-bin/api; \
        exec busybox httpd -f -p $PORT0";
    let flags = "--instances 3 --health-tcp PORT0 -e STATUS=200";
    fixture.cli(&format!("app create web --route {HOST} {flags} --wait -- {serve}"));
    let tasks = fixture.task_ids("/web");

    let paths = ["a", "b", "c", "d", "e"].map(|name| format!("/cgi-bin/api/{name}"));
    let update = || fixture.try_cli("app update web -e STATUS=500 --wait");
    assert_failed(
        &fixture.while_visiting(&paths.each_ref().map(String::as_str), update),
        ROLLED_BACK,
    );
    assert_eq!(fixture.task_ids("/web"), tasks);
}

#[test]
fn app_without_visitors_that_stops_first_is_judged_by_the_next_leader() {
    let mut fixture = Fixture::start_with(Default::default(), &["--lease-timeout=3secs"]);
    fixture.create_status_server("--health-tcp PORT0 --min-capacity 0 --max-surge 0 -e STATUS=200");
    let standby = Marathon::start(fixture.cluster.address(), &[]).expect("the copy should start");

    fixture.cli("app update web -e STATUS=500");
    assert_becomes("the status", 500, || fixture.status_of("/"));
    let leader = std::mem::replace(&mut fixture.marathon, standby);
    leader.signal(Signal::SIGKILL).expect("the signal should be sent");

    assert_becomes("the status", 200, || fixture.status_of("/"));
    assert_contains(&fixture.cli("events"), "deployment failed: the new release answered");
}

#[test]
fn warm_up_broken_path_and_failing_database_roll_nothing_back() {
    let fixture = Fixture::start();
    let outage = fixture.scratch_path("outage");
    fixture.create_status_server(&format!(
        "--health-tcp PORT0 --min-healthy-time 3s -e OUTAGE={outage}"
    ));

    let update = "app update web -e WARM_UP=12 -e BUG=500 --wait";
    fixture.while_visiting(&["/bug"], || fixture.cli(update));
    assert_eq!(["/", "/bug"].map(|path| fixture.status_of(path)), [200, 500]);

    fixture.scratch_file("outage", "");
    let update = "app update web -e WARM_UP=0 --wait";
    fixture.while_visiting(&["/", "/a", "/b"], || fixture.cli(update));
}

#[test]
fn request_that_crashes_its_instance_spares_the_third_and_both_crashes_count() {
    let fixture = Fixture::start();
    fixture.create_status_server("--instances 3 --health-tcp PORT0");
    let tasks = fixture.task_ids("/web");

    assert_eq!(fixture.status_of("/crash"), 502);
    assert_eq!(fixture.status_of("/"), 200);
    let later = wait("the replacements", || {
        Some(fixture.task_ids("/web")).filter(|later| later.difference(&tasks).count() >= 2)
    });
    assert_eq!(later.intersection(&tasks).count(), 1);

    let journal = fixture.get("/mezzo/v1/journal");
    let crashes = items(&journal["entries"]).iter().filter(|entry| entry["kind"] == "crash");
    assert_eq!(Vec::from_iter(crashes.map(|entry| &entry["count"])), [2]);
}
