//! Apps that sleep, and the requests that wake them.

use std::path::Path;
use std::{fs, thread};

use mezzo_tests_harness::http_request;

use super::{Fixture, WEB_SERVER, assert_contains, items, wait};

const CREATE: &str = "app create web --route web.localhost -e TEXT=hello --autoscale 0-1 \
                      --idle-after 1s --min-healthy-time 0s --wait";

fn wait_for_sleep(fixture: &Fixture) {
    wait("the app to sleep", || {
        let status = fixture.get("/mezzo/v1/apps/web");
        (status["sleeping"] == true && items(&status["instances"]).is_empty()).then_some(())
    });
}

#[test]
fn crowd_wakes_app_and_so_does_a_request_during_its_stop() {
    let fixture = Fixture::start();
    let [lingers, stopping] = ["lingers", "stopping"].map(|name| fixture.scratch_path(name));
    // The server listens late, and has no check that would reveal that.
    let script = format!(
        "trap 'while [ -e {lingers} ]; do touch {stopping}; sleep 0.1; done' TERM; \
         (sleep 0.2; {WEB_SERVER}) & wait"
    );
    fixture.cli(&format!("{CREATE} --grace 5m -- {script}"));
    wait_for_sleep(&fixture);
    assert_contains(&fixture.cli("routes"), "sleeping");

    fs::write(&lingers, "").unwrap();
    let router = fixture.marathon.router_address();
    let visit = || {
        let reply = http_request(router, "web.localhost", "GET", "/", "").unwrap();
        assert_eq!(reply.body, "hello");
    };
    thread::scope(|scope| {
        for _ in 0..100 {
            scope.spawn(visit);
        }
    });

    wait("the stop of the instance", || Path::new(&stopping).exists().then_some(()));
    visit();
    fs::remove_file(&lingers).unwrap();
}

#[test]
fn app_that_cannot_start_gets_503_without_details() {
    let fixture = Fixture::start();
    let works = fixture.scratch_file("works", "");
    let flags = "--route-timeout 1s --health-tcp PORT0";
    fixture.cli(&format!("{CREATE} {flags} -- [ -e {works} ] || exit 7; {WEB_SERVER}"));
    wait_for_sleep(&fixture);

    fs::remove_file(&works).unwrap();
    let refusal = || {
        let router = fixture.marathon.router_address();
        let reply = http_request(router, "web.localhost", "GET", "/", "").unwrap();
        assert_eq!(reply.status, 503);
        reply.body
    };
    wait("the reason", || {
        (refusal() == "the app did not start in time: its instances fail\n").then_some(())
    });

    fixture.cli("app scale web 0 --wait");
    assert_contains(&refusal(), "no ready instance");
    assert_eq!(fixture.get("/mezzo/v1/apps/web")["target"], 0);
}
