//! Measures the first request to a sleeping app.
//!
//! The app is a BusyBox server in a cached image. The goal is a quarter of the time from `podman
//! run -p` to the first answer.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use crate::rivals::network::isolated;
use anyhow::{Result, ensure};
use mezzo_tests_harness::{Cluster, Options, Podman, Registry, http_request};
use serde_json::json;

use super::deployer::Deployer;
use super::{compare, time_ms};
use crate::conditions::Conditions;
use crate::images::run_command;
use crate::launch::Sizes;
use crate::result::Measurement;

const HOST: &str = "web.localhost";
const SERVER: [&str; 5] = ["/bin/busybox", "httpd", "-f", "-h", "/etc"];
const PODMAN_ADDRESS: &str = "127.0.0.1:30000";

/// Pause between the requests to a container that Podman is starting.
const RETRY_PAUSE: Duration = Duration::from_millis(2);

/// Time for such a request. It bounds the error of the baseline.
const PROBE_TIMEOUT: Duration = Duration::from_millis(10);

/// Runs `apps/wake`, in a network namespace that plays the host.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    report(isolated(|| measure(if sizes.quick { 3 } else { 11 }))?);
    Ok(())
}

fn measure(rounds: usize) -> Result<Measurement> {
    let cluster = Cluster::start(Options::default())?;
    let registry = Registry::start()?;
    let image = registry.push_busybox("busybox", "", &[])?;

    let mut deployer = Deployer::start(&cluster)?;
    deployer.deploy([json!({
        "id": "/web", "args": SERVER, "cpus": 1, "mem": 32,
        "networks": [{"mode": "container/bridge"}],
        "container": {"type": "DOCKER", "docker": {"image": image}, "portMappings": [{"containerPort": 80}]},
        "mezzo": {"routes": [{"host": HOST}], "autoscale": {"min": 0, "max": 1, "idleAfter": 1}},
    })])?;

    let podman = Podman::new()?;
    run_command(podman.command().args(["pull", "--quiet", "--tls-verify=false", &image]))?;
    // Mezzo's first start is not measured either.
    start_with_podman(&podman, &image)?;

    let conditions = Conditions::now()?;
    let mut mezzo_ms = Vec::new();
    let mut podman_ms = Vec::new();
    for _ in 0..rounds {
        deployer.wait_for_no_task()?;
        podman_ms.push(start_with_podman(&podman, &image)?);
        mezzo_ms.push(time_ms(|| get(deployer.router_address()))?);
    }

    let note = "one request to a sleeping BusyBox server in a cached image, with a mapped port; \
                baseline: from `podman run -p` with runc to the first answer";
    Ok(compare("apps/wake", &[mezzo_ms, podman_ms], 0.25, &conditions, note))
}

/// Returns the milliseconds until a new container answers, and removes the container.
fn start_with_podman(podman: &Podman, image: &str) -> Result<f64> {
    let mut command = podman.run_command_on("bridge");
    command.args(["--memory=32m", &format!("-p={PODMAN_ADDRESS}:80"), image]).args(SERVER);
    let mut child = command.stdin(Stdio::null()).spawn()?;

    let address = PODMAN_ADDRESS.parse()?;
    let time = time_ms(|| {
        while probe(&address).is_err() {
            ensure!(child.try_wait()?.is_none(), "Podman has exited");
            sleep(RETRY_PAUSE);
        }
        Ok(())
    });

    run_command(podman.command().args(["rm", "--all", "--force", "--time=0"]))?;
    child.wait()?;
    time
}

/// Waits only briefly, because Podman reserves the port with a socket that never answers.
fn probe(address: &SocketAddr) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(address, PROBE_TIMEOUT)?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    stream.write_all(b"GET /passwd HTTP/1.0\r\n\r\n")?;
    Ok(stream.read_exact(&mut [0])?)
}

fn get(address: &str) -> Result<()> {
    let reply = http_request(address, HOST, "GET", "/passwd", "")?;
    ensure!(reply.status == 200, "the request failed: {reply:?}");
    Ok(())
}
