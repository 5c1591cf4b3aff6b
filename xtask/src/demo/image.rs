//! The scenario with a container image: builds an image, pushes it to a registry on loopback, and
//! runs it.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::cluster::{Cluster, free_port};
use crate::registry;

/// Checks that a task runs in an image, and that root in the image is not the host's root.
pub fn run(cluster: &mut Cluster) -> Result<String> {
    let address = format!("127.0.0.1:{}", free_port()?);
    let image = format!("{address}/busybox:demo");
    cluster.spawn("registry", registry::command(cluster.directory(), &address)?)?;
    registry::push_busybox(cluster.directory(), &image)?;

    let mut run = || {
        let script = "echo $(cat /greeting) $(id -un) $(cat /proc/self/uid_map)";
        let run = cluster.mezzo(["run", "--image", &image, "--", "sh", "-c", script]);
        let start = Instant::now();
        let output = cluster.output(run, cluster.timeout())?;
        ensure!(
            output.status.success(),
            "the task failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok((String::from_utf8_lossy(&output.stdout).into_owned(), start.elapsed().as_secs_f64()))
    };

    let (stdout, first_run_s) = run()?;
    let (_, second_run_s) = run()?;

    let host_id = stdout.strip_prefix("hello root 0 ").and_then(|rest| rest.split(' ').next());
    let host_id =
        host_id.filter(|id| *id != "0").with_context(|| format!("unexpected output: {stdout}"))?;
    Ok(format!(
        "{first_run_s:.2} s with the pull, then {second_run_s:.2} s; its root is user {host_id} of the host"
    ))
}
