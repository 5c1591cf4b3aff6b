//! Sleeping apps behind two routers with certificates.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, http_request, retry};
use nix::sys::signal::{Signal, kill};

use super::{wait_for_admin, words};

fn create_app(machine: &Machine, name: &str) -> Result<()> {
    let command = format!(
        "app create {name} --route {name}.example.org --autoscale 0-1 --idle-after 1s --wait -- \
         python3 -c"
    );
    machine.run(&[&words(&command)[..], &[include_str!("app.py")]].concat()).map(drop)
}

fn is_sleeping(machine: &Machine, name: &str) -> Result<bool> {
    let status = machine.run(&["app", "show", name, "--output", "json"])?;
    Ok(serde_json::from_str::<serde_json::Value>(&status)?["sleeping"] == true)
}

#[test]
fn open_request_keeps_app_awake_and_held_request_survives_a_new_leader() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let edge = cluster.add_router()?;
    let first = &cluster.first;

    create_app(first, "busy")?;
    let mut download = first.host().run(|| TcpStream::connect(first.router_address()))?;
    download.write_all(b"GET /download HTTP/1.1\r\nHost: busy.example.org\r\n\r\n")?;
    download.read_exact(&mut [0])?;

    create_app(first, "idle")?;
    retry("the idle app to sleep", || {
        ensure!(is_sleeping(first, "idle")?);
        Ok(())
    })?;
    assert!(!is_sleeping(first, "busy")?);

    let file = edge.directory().join("router/routes.json");
    eventually("the stored route", || fs::read_to_string(&file).ok()?.find(r#""backends":[]"#))?;
    kill(first.pid("app-scheduler").context("no scheduler")?, Signal::SIGSTOP)?;
    edge.restart_daemon("router", Signal::SIGTERM)?;

    let reply = edge.host().run(|| {
        wait_for_admin("/health", r#""current":false"#)?;
        thread::scope(|scope| {
            let request = scope
                .spawn(|| http_request(&edge.router_address(), "idle.example.org", "GET", "/", ""));
            wait_for_admin("/metrics/prometheus", r#"in_flight{route="idle.example.org"} 1"#)?;
            first.restart_daemon("app-scheduler", Signal::SIGKILL)?;
            request.join().unwrap()
        })
    })?;
    assert_eq!(reply.status, 200, "{reply:?}");
    Ok(())
}
