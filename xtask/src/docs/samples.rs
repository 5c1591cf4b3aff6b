//! Runs the indented commands of the README and of some guides. Every command must succeed.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::tutorial::{Cluster, Step, command, in_network_namespace};
use super::{guides, read_source};
use crate::registry;

/// Pages and headings of the sections whose commands run against `mezzo dev`.
const ON_DEV_CLUSTER: [(&str, &str); 2] =
    [("README.md", "## Quick start"), ("docs/apps/jobs.md", "# Run jobs")];
/// Page and heading of the section that starts three masters and an agent.
const THREE_MASTERS: (&str, &str) = ("docs/operate/failures.md", "### Try it on one machine");

/// Page and heading of the section whose commands pull `busybox` from Docker Hub.
const IMAGES: (&str, &str) = ("docs/apps/containers.md", "## Use an image");

/// Prefixes of sample commands that are not run. They select or start a cluster, and this module
/// provides its own cluster.
const SKIPPED: [&str; 2] = ["export ", "mezzo dev"];

/// Shell code that is appended to the documented commands that start three masters and an agent. On
/// SIGTERM, it stops the agent with SIGUSR1 and then the masters, as
/// `docs/operate/failures.md` describes.
const STOP_ON_SIGTERM: &str =
    "agent=$!; trap 'kill -USR1 $agent; wait $agent; kill $(jobs -p); wait; exit' TERM; wait";

/// Runs the samples with the `mezzo` in the directory `binaries`. Needs root.
///
/// # Errors
/// When a section is missing or a command fails.
pub fn run(binaries: &Path) -> Result<()> {
    for (page, heading) in ON_DEV_CLUSTER {
        let text = read_source(page)?;
        in_network_namespace(binaries, || {
            on_dev_cluster(binaries, &commands(&text, heading)?, &[])
        })
        .with_context(|| format!("the commands in {page} failed"))?;
    }

    in_network_namespace(binaries, || guides::run(binaries))?;
    in_network_namespace(binaries, || guides::rate_limits(binaries))
        .context("the sample in docs/mesos/sharing.md failed")?;

    let (page, heading) = IMAGES;
    let text = read_source(page)?;
    in_network_namespace(binaries, || with_mirror(binaries, &commands(&text, heading)?))
        .with_context(|| format!("the commands in {page} failed"))?;

    let (page, heading) = THREE_MASTERS;
    let text = read_source(page)?;
    in_network_namespace(binaries, || three_masters(binaries, &commands(&text, heading)?))
        .with_context(|| format!("the commands in {page} failed"))
}

/// Runs the commands on a cluster that has a registry on loopback as its mirror of Docker Hub.
fn with_mirror(binaries: &Path, commands: &[String]) -> Result<()> {
    const ADDRESS: &str = "127.0.0.1:5000";
    let directory = tempfile::tempdir()?;
    let serve = registry::command(directory.path(), ADDRESS)?;
    let _registry = Cluster::start(|_| serve)?;
    registry::push_busybox(directory.path(), &format!("{ADDRESS}/library/busybox:latest"))?;
    let hub = directory.path().join("docker.io");
    std::fs::create_dir(&hub)?;
    std::fs::write(hub.join("hosts.toml"), format!("[host.\"http://{ADDRESS}\"]\n"))?;
    on_dev_cluster(binaries, commands, &[("MEZZO_REGISTRY_HOSTS_DIR", directory.path())])
}

fn on_dev_cluster(binaries: &Path, commands: &[String], variables: &[(&str, &Path)]) -> Result<()> {
    let _cluster =
        Cluster::dev(binaries, &Step { command: "mezzo dev", expected: "ready …" }, variables)?;

    let should_run = |command: &&String| !SKIPPED.iter().any(|prefix| command.starts_with(prefix));
    for command in commands.iter().filter(should_run) {
        Step { command, expected: "" }.run(binaries, "")?;
    }
    Ok(())
}

/// Starts the cluster with the script in `lines`, whose first line sets `MEZZO_MASTER`, and runs a
/// task.
fn three_masters(binaries: &Path, lines: &[String]) -> Result<()> {
    let _cluster = Cluster::start(|directory| {
        let script = lines.join("\n").replace("/tmp/mezzo", &directory.to_string_lossy());
        let mut bash = command(binaries, "bash");
        bash.arg("-c").arg(format!("{script}\n{STOP_ON_SIGTERM}"));
        // Use a separate runtime directory, to avoid conflicts with an agent that is installed on
        // this machine.
        bash.env("MEZZO_RUNTIME_DIR", directory.join("run"));
        bash.env("MEZZO_CGROUPS_ROOT", format!("mezzo-docs-{}", std::process::id()));
        bash
    })?;

    let export = format!("{}\n", lines[0]);
    for step in [
        Step { command: "mezzo masters | grep -cE 'leading|following'", expected: "3" },
        Step { command: "mezzo agents", expected: "… active …" },
        Step { command: "mezzo run --user nobody -- hostname", expected: "" },
    ] {
        step.run(binaries, &export)?;
    }
    Ok(())
}

/// Returns the indented lines between `heading` and the next heading. Fails if there are no such
/// lines. A line that ends with a backslash is joined with the next line.
pub(super) fn commands(page: &str, heading: &str) -> Result<Vec<String>> {
    // Every second part lies between fences, and is the content of a file or an output.
    let page = String::from_iter(page.replace("\\\n", "").split("\n```").step_by(2));
    let section = page.lines().skip_while(|line| *line != heading).skip(1);
    let section = section.take_while(|line| !line.starts_with('#'));
    let commands =
        Vec::from_iter(section.filter_map(|line| line.strip_prefix("    ")).map(str::to_owned));
    ensure!(
        !commands.is_empty(),
        "no commands below `{heading}`; update the list of sections in xtask/src/docs"
    );
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_indented_commands_of_one_section() {
        let page = "# A\n    no\n## B\nText:\n\n    a \\\n b\n    c # why\n```\n    no\n```\n## C\n    no\n";
        assert_eq!(commands(page, "## B").unwrap(), ["a  b", "c # why"]);
        commands(page, "## D").unwrap_err();
    }
}
