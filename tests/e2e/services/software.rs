//! The downloads that the tasks of a service share.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{
    Registry, ServiceCluster, ServiceOptions, ServiceTestbed, eventually, output,
};

use super::packages::COPY_PROGRAMS;

const PACKAGE: &str = r#"
name: vandal
nodes:
  main: {count: 2, resources: {cpus: 0.1, mem: 64, volume: 64, hook_mem: 32}, run: exec sleep 3600}
plans:
  tamper:
    phases:
      - any: main
        run: |
          mount -o remount,rw,bind "$SOFTWARE" || true
          ln "$SOFTWARE/tool/shared-program" link || true
          echo 'exit 1' >link
          [[ $({ echo 'exit 1' >"$SOFTWARE/tool/shared-program"; } 2>&1) ]]
          [[ $(touch "$SOFTWARE/new" 2>&1) == *Read-only* ]]
          "$SOFTWARE/tool/shared-program"
"#;
const PACK: &str = "umask 0; mkdir tool; echo true > tool/shared-program; chmod 777 tool/*
    tar cf tool.tar --remove-files tool";

#[test]
fn nodes_share_one_copy_that_neither_root_nor_pruning_can_change() -> Result<()> {
    let agent_flags = vec!["--hostname=127.0.0.1".to_owned()];
    let cluster =
        ServiceCluster::start(ServiceOptions { agents: 1, agent_flags, ..Default::default() })?;
    let registry = Registry::start()?;
    let image = registry.push_busybox("bash", COPY_PROGRAMS, &["--config.user=0"])?;

    let directory = cluster.master.directory();
    ensure!(output(Command::new("sh").args(["-c", PACK]).current_dir(directory))?.status.success());
    fs::create_dir(directory.join("vandal"))?;
    fs::write(directory.join("vandal/package.yaml"), PACKAGE)?;
    fs::write(directory.join("vandal/software.lock"), "")?;

    let agent = cluster.agent_directories().next().context("the cluster has no agent")?;
    let copies_after_pruning = || -> Result<usize> {
        cluster.mezzo("images prune")?;
        let found = output(Command::new("find").arg(agent).args(["-name", "shared-program"]))?;
        Ok(String::from_utf8(found.stdout)?.lines().count())
    };

    for runtime in ["host", "image"] {
        cluster.mezzo(&format!(
            "service create {0}/vandal --name {runtime} --set runtime={runtime} --set image={image} \
             --set archive={0}/tool.tar --set placement= --wait",
            directory.display()
        ))?;
        assert_eq!(copies_after_pruning()?, 1, "{runtime}");

        cluster.mezzo(&format!("service run {runtime} tamper --wait"))?;
        cluster.mezzo(&format!("service delete {runtime} --data --wait"))?;
        eventually("the removal", || (copies_after_pruning().ok()? == 0).then_some(()))?;
    }
    Ok(())
}
