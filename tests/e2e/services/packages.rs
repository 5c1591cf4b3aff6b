//! Packages that users write.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{
    Registry, ServiceCluster, ServiceOptions, ServiceTestbed, http_get, output,
};
use serde_json::json;

use super::{EXAMPLE, PROBE, nodes, waits_because};

/// Adds the host's Bash and getent to an image.
pub(super) const COPY_PROGRAMS: &str = r"programs='/bin/bash /usr/bin/getent'
    cp --parents --dereference $programs $(ldd $programs | grep -o '/lib[^ ]*' | sort -u) .
    echo nobody:x:65534:65534::/:/bin/sh >> etc/passwd";

/// A package whose endpoint is its password.
pub(super) const VAULT: &str = "
name: vault
parameters: {password: {type: password}, store: {type: service, package: vault, default: ''}}
nodes: {main: {count: 1, resources: {cpus: 0.1, mem: 64, volume: 64, hook_mem: 32}, run: exec sleep 3600}}
endpoints: {password: '{{ parameters.password }}'}
";

fn start() -> Result<ServiceCluster> {
    ServiceCluster::start(ServiceOptions { agents: 1, ..Default::default() })
}

fn volume_count(cluster: &ServiceCluster) -> usize {
    let volumes =
        |agent: &Path| std::fs::read_dir(agent.join("agent/volumes/roles/services notes"));
    cluster.agent_directories().flat_map(volumes).flatten().count()
}

/// Follows `docs/databases/packages.md`, and then deletes the service in both ways.
#[test]
fn example_keeps_its_data_until_asked() -> Result<()> {
    let cluster = start()?;
    cluster.mezzo(&format!("service check {EXAMPLE}"))?;
    let create = format!("service create {EXAMPLE} --profile dev --set runtime=host --wait");
    let printed = cluster.mezzo(&create)?;
    let address = printed
        .split_whitespace()
        .find_map(|url| url.strip_prefix("http://"))
        .context("no endpoint")?;
    cluster.mezzo("service run notes write --set text=$(hello) --wait")?;

    assert!(
        cluster.mezzo("service update notes --set title=Ideas --dry-run")?.contains("restart web")
    );
    assert_eq!(cluster.status("notes")?["parameters"]["title"], "Notes");
    cluster.mezzo("service update notes --set title=Ideas --set servers=3 --wait")?;
    assert!(http_get(address, "/")?.contains("Ideas on web-0"));
    cluster.mezzo("service node remove notes web-1 web-2 --delete-data --wait")?;
    cluster.wait_for("notes", |_| volume_count(&cluster) == 1)?;

    cluster.mezzo("service delete notes --wait")?;
    assert!(http_get(address, "/").is_err());
    cluster.mezzo(&create)?;
    assert_eq!(http_get(address, "/note.txt")?.trim(), "$(hello)");
    cluster.mezzo("service delete notes --data --wait")?;
    assert_eq!(volume_count(&cluster), 0);
    Ok(())
}

#[test]
fn creation_masks_passwords_and_deletion_checks_all_names() -> Result<()> {
    let cluster = start()?;
    let package = cluster.master.directory().join("vault");
    std::fs::create_dir(&package)?;
    std::fs::write(package.join("package.yaml"), VAULT)?;
    std::fs::write(package.join("software.lock"), "")?;

    let flags = "--set runtime=host --set password=sesame --wait";
    let create = format!("service create {} {flags} --name", package.display());
    let printed = cluster.mezzo(&format!("{create} masked"))?;
    assert!(printed.contains("password: ********") && !printed.contains("sesame"), "{printed}");
    let printed = cluster.mezzo(&format!("{create} shown --secrets --set store=masked"))?;
    assert!(printed.contains("password: sesame"), "{printed}");

    for (names, expected) in [
        ("shown typo masked", "'typo' does not exist"),
        ("masked masked", "'shown' uses the service 'masked'"),
    ] {
        let refusal = cluster.mezzo(&format!("service delete {names} --data")).unwrap_err();
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }

    let printed = cluster.mezzo("service delete masked shown --data --dry-run")?;
    assert!(printed.starts_with("shown:\nstop") && printed.contains("masked:\nstop"), "{printed}");
    assert_eq!(cluster.status("shown")?["state"], "ready");

    cluster.mezzo("service delete masked shown --data --wait")?;
    assert!(cluster.status("masked").is_err() && cluster.status("shown").is_err());
    Ok(())
}

#[test]
fn service_that_needs_more_agents_suggests_the_dev_profile() -> Result<()> {
    let cluster = start()?;
    cluster.mezzo(&format!("service create {EXAMPLE} --set runtime=host"))?;
    cluster.wait_for("notes", |status| waits_because(status, "--profile dev")).map(drop)
}

#[test]
fn hooks_in_an_image_share_software_and_report_their_output() -> Result<()> {
    let cluster = start()?;
    let registry = Registry::start()?;
    let image = registry.push_busybox(
        "bash",
        COPY_PROGRAMS,
        &["--config.entrypoint=false", "--config.workingdir=/etc"],
    )?;

    let directory = cluster.master.directory();
    let pack = "umask 022; mkdir tool; echo 7 > tool/version; tar cf tool.tar tool";
    ensure!(output(Command::new("sh").args(["-c", pack]).current_dir(directory))?.status.success());
    cluster.create(
        PROBE,
        "probe",
        &format!(
            "--set runtime=image --set image={image} --set archive={}/tool.tar",
            directory.display()
        ),
    )?;

    cluster.mezzo("service run probe inspect")?;
    let node = nodes(&cluster.wait_until_ready("probe")?, "main").remove(0);
    assert_eq!(node["outputs"]["versions"], json!([7, 7]));
    assert!(node["outputs"]["leader"].to_string().contains("127.0.0.1"));

    let error = cluster.mezzo("service run probe broken --wait").unwrap_err().to_string();
    assert!(error.contains("No such file") && error.contains("plan retry"), "{error}");
    cluster.mezzo("service plan cancel probe broken")?;

    cluster.mezzo("service node restart probe main")?;
    let status =
        cluster.wait_for("probe", |status| waits_because(status, "closed, password=********"))?;
    assert_eq!(nodes(&status, "main")[0]["task"], node["task"]);

    cluster.mezzo("service plan retry probe --force")?;
    assert_ne!(nodes(&cluster.wait_until_ready("probe")?, "main")[0]["task"], node["task"]);
    Ok(())
}
