//! Apps and services in `mezzo dev`.

use std::mem::ManuallyDrop;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use mezzo_tests_harness::{Registry, binary, end_of, first_line, http_get, output};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::instances::resident_app;
use super::{routed, wait};
use crate::images::{assert_failed, succeeded};
use crate::services::EXAMPLE;

pub(super) const ROUTER: &str = "127.0.0.1:8088";

/// `mezzo dev` on its default ports. Dropping it presses Ctrl-C.
pub struct Dev(Child);

impl Dev {
    pub fn start(directory: &Path) -> Dev {
        let mut command = mezzo(&["dev", "--resources=cpus:8;mem:4096;disk:4096", "--data-dir"]);
        Dev::spawn(command.arg(directory))
    }

    pub fn spawn(command: &mut Command) -> Dev {
        command.env("MEZZO_IMAGE_DISK_HEADROOM", "0").stdout(Stdio::piped());
        let mut dev = Dev(command.spawn().expect("the process should start"));
        assert!(
            first_line(&mut dev.0).expect("the process should print a line").starts_with("ready ")
        );
        dev
    }

    pub(super) fn crash(self) {
        let mut dev = ManuallyDrop::new(self);
        dev.0.kill().and_then(|()| dev.0.wait()).expect("the process should end");
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGINT);
        assert!(
            end_of(&mut self.0).is_ok_and(|status| status.success()) || std::thread::panicking()
        );
    }
}

pub fn mezzo(arguments: &[&str]) -> Command {
    let mut command = Command::new(binary("mezzo").expect("the binary should be built"));
    command.args(arguments);
    command
}

#[test]
fn apps_return_with_their_volumes_after_interrupt_and_crash() {
    let registry = Registry::start().expect("the registry should start");
    let image = registry
        .push_busybox(
            "web",
            "printf hello > index.html",
            &["--config.cmd=httpd", "--config.cmd=-f"],
        )
        .expect("the image should be pushed");

    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let data = directory.path().join("data");
    let file = directory.path().join("marathon.json");
    std::fs::write(&file, resident_app().to_string()).expect("the write should succeed");
    let run = |line: &str| {
        succeeded(&output(&mut mezzo(&Vec::from_iter(line.split(' ')))).expect("mezzo should run"))
    };

    let dev = Dev::start(&data);
    run(&format!(
        "app create web --image {image} -p 80 --instances 3 --route web.localhost --route tcp://:8080 --wait"
    ));
    assert!(run("routes").contains("tcp://127.0.0.2:8080"));
    assert_eq!(routed("127.0.0.2:8080", "any").as_deref(), Some("hello"));
    assert_eq!(routed(ROUTER, "web.localhost:8088").as_deref(), Some("hello"));

    run(&format!("app apply -f {} --wait", file.display()));
    assert_eq!(routed(ROUTER, "db.localhost").as_deref(), Some("x"));
    drop(dev);

    let other_program = TcpListener::bind("127.0.0.1:8080").expect("the port should be free");
    let dev = Dev::start(&data);
    assert_eq!(
        http_get("127.0.0.1:8081", "/ping").expect("the scheduler should take the next port"),
        "pong"
    );

    // Until the scheduler has learned of the ended tasks, their ports may belong to the other app.
    for (host, text) in [("web.localhost", "hello"), ("db.localhost", "xx")] {
        wait(host, || routed(ROUTER, host).filter(|body| body == text));
    }
    assert!(run("app ls").contains("web"));

    let rival = output(&mut mezzo(&["run", "--publish=8081:80", "--", "true"]));
    assert_failed(&rival.expect("mezzo should run"), "host port 8081/tcp is already in use");

    // The scheduler returns to port 8080, and the running task is recovered.
    dev.crash();
    drop(other_program);
    let _dev = Dev::start(&data);
    assert_eq!(wait("the route", || routed(ROUTER, "db.localhost")), "xx");
}

#[test]
fn services_return_with_their_volumes_after_interrupt() {
    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let run = |line: &str| {
        succeeded(&output(&mut mezzo(&Vec::from_iter(line.split(' ')))).expect("mezzo should run"))
    };
    let dev = Dev::start(&directory.path().join("data"));
    run(&format!("service create {EXAMPLE} --set servers=1 --set runtime=host --wait"));
    run("service run notes write --set text=kept --wait");
    drop(dev);

    let _dev = Dev::start(&directory.path().join("data"));
    run("service run notes write --set text=added --wait");
    let address = run("service endpoints notes urls").replace("http://", "");
    assert_eq!(wait("the server", || http_get(address.trim(), "/note.txt").ok()), "kept\nadded\n");
}
