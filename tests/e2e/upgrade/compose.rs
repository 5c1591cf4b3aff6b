//! A Compose project of the previous release, whose volumes pass to the project.

use std::fs;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, Registry, eventually, retry};
use nix::sys::signal::{Signal, kill};

use super::release::Release;
use super::run;

const FILE: &str = "
name: shop
x-service: &service
  image: IMAGE
  command: sleep 1d
  restart: always
  stop_grace_period: 1s
  x-mezzo: {minHealthyTime: 1}
services:
  db:
    <<: *service
    volumes: [data:/data, /spool]
  queue:
    <<: *service
    deploy: {replicas: 2}
    volumes: [messages:/data]
  cache: *service
volumes:
  data:
  messages: {x-mezzo: {size: 32M}}
";

struct Project {
    laptop: Machine,
    agent: Machine,
    second_master: Option<Machine>,
    cluster: JoinedCluster,
    /// The command that applies the file.
    apply: String,
}

#[test]
fn compose_project_keeps_its_tasks_and_its_data() -> Result<()> {
    run_steps(&[
        Project::create,
        Project::upgrade,
        Project::let_old_scheduler_lead,
        Project::replace_tasks,
    ])
}

#[test]
fn compose_project_has_its_data_after_the_return_from_a_backup() -> Result<()> {
    run_steps(&[Project::create, Project::upgrade_and_return])
}

#[test]
fn advised_commands_save_the_files_of_anonymous_volumes() -> Result<()> {
    run_steps(&[Project::create, Project::upgrade, Project::save_anonymous_volumes])
}

/// Checks the data after each step.
fn run_steps(steps: &[fn(&mut Project) -> Result<()>]) -> Result<()> {
    let registry = Registry::start()?;
    let image = registry.push_busybox("busybox", "", &["--config.volume=/data"])?;

    // The old format lets a master of the previous release join after the upgrade.
    let environment = [("MEZZO_MASTER_CLUSTER_FORMAT_MAX", "6")];
    let mut cluster =
        JoinedCluster::init_with_program(&Release::Previous.program()?, &[], &environment)?;
    let agent = cluster.add_agent()?;
    registry.serve_to(&agent)?;
    let laptop = cluster.add_user("ann", &["--role", "shop"])?;
    let file = laptop.directory().join("compose.yaml");
    fs::write(&file, FILE.replace("IMAGE", &image))?;

    let apply = format!("app apply -f {} --wait --wait-timeout 60s", file.display());
    let mut project = Project { laptop, agent, second_master: None, cluster, apply };
    for step in steps {
        step(&mut project).with_context(|| {
            project.cluster.first.diagnosis([&project.cluster.first, &project.agent])
        })?;
        retry("the data", || project.run_with_named_volumes("grep -x $(hostname) /data/note"))?;
    }
    Ok(())
}

impl Project {
    fn create(&mut self) -> Result<()> {
        retry("the developer's access", || run(&self.laptop, "app ls"))?;
        run(&self.laptop, &self.apply)?;

        self.laptop.set_program(&Release::Current.program()?);
        self.run_with_named_volumes("hostname >/data/note")
    }

    fn upgrade(&mut self) -> Result<()> {
        let tasks = self.agent.inits();
        self.wait_for_refusal("the app scheduler is older")?;
        Release::Current.install(&mut self.cluster.first)?;
        self.wait_for_refusal("finish the upgrade")?;
        Release::Current.install(&mut self.agent)?;

        let plan = retry("the first apply", || run(&self.laptop, &self.apply))?;
        println!("{plan}");
        ensure!(plan.contains("kept volumes of /shop: data, messages[0], messages[1]"), "{plan}");
        run(&self.laptop, &self.apply)?;
        ensure!(self.agent.inits() == tasks, "a task has restarted: {plan}");
        self.wait_for_status("next start: /shop/cache; /shop/db; /shop/queue")
    }

    fn save_anonymous_volumes(&mut self) -> Result<()> {
        self.wait_for_status("loses the files of cache:/data; db:/spool")?;
        for (service, path) in [("cache", "/data"), ("db", "/spool")] {
            self.laptop.script(&format!(
                "mezzo exec {service}.0 -- touch {path}/saved
                 mezzo exec {service}.0 -- tar -cC {path} . > saved.tar
                 mezzo app volumes import shop {service}:{path} --index 0 --stop < saved.tar"
            ))?;
            let check = format!("exec {service}.0 -- test -e {path}/saved");
            retry("the saved file", || run(&self.laptop, &check))?;
        }
        self.wait_for_status("next start: /shop/queue")
    }

    /// The old scheduler finds a task that holds its volume, a task with a view, and a volume
    /// without a task.
    fn let_old_scheduler_lead(&mut self) -> Result<()> {
        run(&self.laptop, "app restart db --wait")?;
        run(&self.laptop, "app scale queue 1 --wait")?;
        let tasks = self.agent.inits();

        let mut old_master = self.cluster.machine()?;
        old_master.set_program(&Release::Previous.program()?);
        old_master.start(&["cluster", "join", &self.cluster.token(&["master"])?])?;

        let first = &self.cluster.first;
        kill(first.pid("app-scheduler").context("found no scheduler")?, Signal::SIGSTOP)?;
        eventually("the old scheduler to lead", || {
            first.leading_scheduler().ok().filter(|ip| *ip == old_master.ip())
        })?;
        first.restart_daemon("app-scheduler", Signal::SIGKILL)?;

        self.wait_for_status("3 held")?;
        // The job shows that the scheduler has got offers with the volumes.
        run(&self.cluster.first, "job create probe --wait -- true")?;
        Release::Current.install(&mut old_master)?;
        self.second_master = Some(old_master);

        retry("the next apply", || run(&self.laptop, &self.apply))?;
        let running = self.agent.inits();
        ensure!(tasks.iter().all(|task| running.contains(task)), "{tasks:#?} became {running:#?}");
        Ok(())
    }

    /// The backup has `db` with its own volume, but its task now has a view of that volume.
    fn upgrade_and_return(&mut self) -> Result<()> {
        let backup = self.cluster.first.directory().join("backup").display().to_string();
        run(&self.cluster.first, &format!("log backup {backup}"))?;
        self.upgrade()?;
        run(&self.laptop, "app restart db --wait")?;

        let previous = Release::Previous.program()?;
        let master = &mut self.cluster.first;
        let work_dir = master.master_work_dir();
        master.stop()?;
        master.set_program(&previous);
        fs::remove_dir_all(&work_dir)?;
        run(master, &format!("log restore {backup} --work-dir {}", work_dir.display()))?;
        master.start_again()?;

        self.laptop.set_program(&previous);
        self.wait_for_status("1 held (/shop/db)")?;
        run(&self.laptop, "app adopt db --wait --wait-timeout 60s").map(drop)
    }

    fn replace_tasks(&mut self) -> Result<()> {
        for line in [
            "app update queue -e A=1 --wait",
            "app rollback queue --wait",
            "app restart cache --wait",
            "exec cache.shop -- touch /data/kept",
            "app run cache -- test -e /data/kept",
            "app rm db --force --wait",
            &self.apply,
        ] {
            run(&self.laptop, line)?;
        }

        let status = run(&self.laptop, "status")?;
        ensure!(!status.contains("next start"), "{status}");
        Ok(())
    }

    /// Runs a script in each instance of `db` and `queue`. Each index has its own host name.
    fn run_with_named_volumes(&self, script: &str) -> Result<()> {
        let mut containers = self.agent.inits();
        containers.retain(|container| !container.task.starts_with("shop_cache"));
        ensure!(containers.len() == 3, "{containers:#?}");

        for container in containers {
            run(&self.laptop, &format!("exec {} -- {script}", container.task))?;
        }
        Ok(())
    }

    fn wait_for_refusal(&self, text: &str) -> Result<()> {
        retry("the refusal of the file", || {
            let error = self.laptop.error_of(&Vec::from_iter(self.apply.split(' ')))?;
            ensure!(error.contains(text), "{error}");
            Ok(())
        })
    }

    fn wait_for_status(&self, text: &str) -> Result<()> {
        retry("the status", || {
            let status = String::from_utf8(self.laptop.mezzo(&["status"])?.stdout)?;
            ensure!(status.contains(text), "{status}");
            Ok(())
        })
    }
}
