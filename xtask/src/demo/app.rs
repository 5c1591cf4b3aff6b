//! The scenarios with an app: three web servers behind the router, which answers requests
//! throughout.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::cluster::Cluster;

const HOST: &str = "web.localhost";
const SERVER: &str = "echo $TEXT > index.html; exec busybox httpd -f -p 127.0.0.1:$PORT0";

/// Creates the app.
pub fn create(cluster: &mut Cluster) -> Result<String> {
    let flags = "app create web --instances 3 -e TEXT=one --min-healthy-time 1s --wait --route";
    run(cluster, flags.split(' ').chain([HOST, "--", "sh", "-c", SERVER]))?;
    Ok(format!(
        "3 instances answer {:?} at http://{HOST}:{}",
        get(cluster, HOST)?,
        cluster.router_port()
    ))
}

/// Replaces all instances.
pub fn update(cluster: &mut Cluster) -> Result<String> {
    update_under_load(cluster, &["-e", "TEXT=two"], true)
}

/// Deploys a version that crashes.
pub fn roll_back(cluster: &mut Cluster) -> Result<String> {
    println!("  This version exits at once, so the update is expected to report an error.");
    update_under_load(cluster, &["--", "false"], false)
}

/// Lets the app fall asleep, sends a request, and then removes the app.
pub fn wake(cluster: &mut Cluster) -> Result<String> {
    let outcome = sleep_and_wake(cluster);
    run(cluster, ["app", "rm", "web", "--wait"])?;
    outcome
}

fn sleep_and_wake(cluster: &mut Cluster) -> Result<String> {
    let command = "app update web --wait --autoscale 0-1 --idle-after 1s";
    println!("  $ mezzo {command}");
    run(cluster, command.split(' '))?;
    cluster.wait("the app to fall asleep", |cluster| {
        let status = run(cluster, ["app", "show", "web", "--output", "json"])?;
        let status: Value = serde_json::from_slice(&status)?;
        Ok(status["instances"].as_array().is_some_and(Vec::is_empty).then_some(()))
    })?;
    let start = Instant::now();
    let page = get(cluster, HOST)?;
    Ok(format!("from no instance to the answer {page:?} in {} ms", start.elapsed().as_millis()))
}

/// Runs `mezzo`, and returns its stdout.
pub fn run<'a>(
    cluster: &mut Cluster,
    arguments: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<u8>> {
    let output = cluster.output(cluster.mezzo(arguments), cluster.timeout())?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(output.stdout)
}

/// Shows the progress of `mezzo app update`, and sends requests until it ends.
fn update_under_load(
    cluster: &mut Cluster,
    flags: &[&str],
    should_succeed: bool,
) -> Result<String> {
    println!("  $ mezzo app update web --wait {}", flags.join(" "));
    let mut update = cluster.mezzo(["app", "update", "web", "--wait"]);
    let mut update =
        update.args(flags).stdout(Stdio::null()).spawn().context("cannot start mezzo")?;

    let mut requests = 0;
    let status = cluster.wait("the update", |cluster| {
        requests += 1;
        get(cluster, HOST)?;
        Ok(update.try_wait()?)
    });
    // The command still runs if a request failed.
    let _ = update.kill();

    let status = status?;
    ensure!(status.success() == should_succeed, "the update ended with {status}");
    let page = get(cluster, HOST)?;
    ensure!(page == "two", "the app answers {page:?}");
    Ok(format!("0 of {requests} requests failed; the app answers {page:?}"))
}

/// Returns the last line of the page that the router serves for `host`.
pub fn get(cluster: &Cluster, host: &str) -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.router_port()))?;
    stream.set_read_timeout(Some(cluster.timeout()))?;
    write!(stream, "GET / HTTP/1.0\r\nHost: {host}\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.split(' ').nth(1) == Some("200"), "a request failed: {response}");
    Ok(response.lines().last().unwrap_or_default().to_owned())
}
