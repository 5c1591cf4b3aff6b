//! The machines of the suites `shop`, `upgrade` and `volumes`, set up by `mezzo cluster` with
//! default settings.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, retry};

pub(crate) struct Machines {
    /// The laptop of a developer with the role `shop`.
    pub(crate) laptop: Machine,
    pub(crate) agents: [Machine; 3],
    joined_masters: [Machine; 2],
    cluster: JoinedCluster,
}

impl Machines {
    /// Adds the other machines to a new `cluster`.
    pub(crate) fn join(mut cluster: JoinedCluster) -> Result<Self> {
        let joined_masters = [cluster.add_master()?, cluster.add_master()?];
        let agents = [cluster.add_agent()?, cluster.add_agent()?, cluster.add_agent()?];
        let laptop = cluster.add_user("ann", &["--role", "shop"])?;
        // The schedulers learn of a new user only after the login.
        retry("the developer's access", || laptop.run(&["app", "ls"]))?;
        Ok(Self { laptop, agents, joined_masters, cluster })
    }

    /// Adds the laptop of a further developer.
    pub(crate) fn add_developer(&mut self, name: &str, role: &str) -> Result<Machine> {
        let laptop = self.cluster.add_user(name, &["--role", role])?;
        retry("the developer's access", || laptop.run(&["app", "ls"]))?;
        Ok(laptop)
    }

    /// Adds a machine that has nothing but a CI login of the developer.
    pub(super) fn add_pipeline(&mut self) -> Result<Machine> {
        let pipeline = self.cluster.add_pipeline(&self.laptop, &["--role", "shop"])?;
        retry("the pipeline's access", || pipeline.run(&["app", "ls"]))?;
        Ok(pipeline)
    }

    /// Returns the first master's machine, whose commands act as an administrator.
    pub(crate) fn operator(&self) -> &Machine {
        &self.cluster.first
    }

    /// Returns the HTTPS address of the router on each master's machine.
    pub(crate) fn routers(&self) -> Vec<String> {
        self.masters().map(Machine::https_address).collect()
    }

    /// Returns the master's machine that has this address.
    pub(crate) fn master(&mut self, ip: Ipv4Addr) -> Result<&mut Machine> {
        let mut masters = [&mut self.cluster.first].into_iter().chain(&mut self.joined_masters);
        masters.find(|master| master.ip() == ip).with_context(|| format!("{ip} is not a master"))
    }

    /// Takes a backup of the masters, and returns its file.
    pub(crate) fn back_up_masters(&self) -> Result<PathBuf> {
        let file = self.operator().directory().join("backup");
        self.operator().run(&["log", "backup", &file.to_string_lossy()])?;
        Ok(file)
    }

    /// Kills the masters with their schedulers, and deletes their data. Only the first master keeps
    /// its `/etc/mezzo`.
    pub(super) fn lose_masters(&mut self) -> Result<()> {
        self.cluster.first.kill();
        fs::remove_dir_all(self.cluster.first.master_work_dir())?;
        for master in &mut self.joined_masters {
            master.kill();
            fs::remove_dir_all(master.master_work_dir())?;
            fs::remove_dir_all(master.config_dir())?;
            fs::remove_dir_all(master.directory().join("router"))?;
        }
        Ok(())
    }

    /// Follows `docs/operate/restore.md`: restores the first master, and joins the
    /// other masters again.
    pub(super) fn restore_masters(&mut self, backup: &Path) -> Result<()> {
        let first = &mut self.cluster.first;
        let work_dir = format!("--work-dir={}", first.master_work_dir().display());
        first.run(&["log", "restore", &backup.to_string_lossy(), &work_dir])?;
        first.start(&["cluster", "init"])?;
        for master in &mut self.joined_masters {
            self.cluster.first.remove_member(master)?;
            let token = retry("a token", || self.cluster.token(&["master"]))?;
            master.start(&["cluster", "join", &token])?;
        }
        self.wait_for_rows("masters", "following", self.joined_masters.len())?;
        self.wait_for_rows("agents", "active", self.agents.len())
    }

    /// Describes the state of the cluster, for the report of a failure.
    pub(crate) fn diagnosis(&self) -> String {
        self.operator().diagnosis(self.masters().chain(&self.agents))
    }

    pub(crate) fn masters(&self) -> impl Iterator<Item = &Machine> {
        [&self.cluster.first].into_iter().chain(&self.joined_masters)
    }

    /// Waits until `mezzo LIST` shows `count` rows in `state`.
    pub(crate) fn wait_for_rows(&self, list: &str, state: &str, count: usize) -> Result<()> {
        let found = eventually(&format!("{count} {list} to be {state}"), || {
            let rows = self.operator().rows(&[list]).ok()?;
            (rows.iter().filter(|row| row["state"] == state).count() == count).then_some(())
        });
        found.with_context(|| format!("{:?}", self.operator().run(&[list])))
    }
}
