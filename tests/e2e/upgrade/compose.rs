//! A Compose project of 0.2, whose volumes pass to the project, and whose network becomes isolated.

use std::fs;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, Registry, eventually, retry};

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
    cluster: JoinedCluster,
    /// The command that applies the file.
    apply: String,
}

#[test]
fn compose_project_keeps_its_data_and_is_isolated_by_force() -> Result<()> {
    run_steps(&[Project::create, Project::upgrade, Project::isolate, Project::replace_tasks])
}

#[test]
fn advised_commands_save_the_files_of_anonymous_volumes() -> Result<()> {
    run_steps(&[Project::create, Project::upgrade, Project::save_anonymous_volumes])
}

/// Checks the data after each step.
fn run_steps(steps: &[fn(&mut Project) -> Result<()>]) -> Result<()> {
    let registry = Registry::start()?;
    let image = registry.push_busybox("busybox", "", &["--config.volume=/data"])?;

    let mut cluster = JoinedCluster::init_with_program(&Release::Oldest.program()?, &[], &[])?;
    let agent = cluster.add_agent()?;
    registry.serve_to(&agent)?;
    let laptop = cluster.add_user("ann", &["--role", "shop"])?;
    let file = laptop.directory().join("compose.yaml");
    fs::write(&file, FILE.replace("IMAGE", &image))?;

    let apply = format!("app apply -f {} --wait --wait-timeout 60s", file.display());
    let mut project = Project { laptop, agent, cluster, apply };
    for step in steps {
        step(&mut project).with_context(|| {
            project.cluster.first.diagnosis([&project.cluster.first, &project.agent])
        })?;
        let check = "grep -x index-$MEZZO_INSTANCE_INDEX /data/note";
        retry("the data", || project.run_with_named_volumes(check))?;
    }
    Ok(())
}

impl Project {
    fn create(&mut self) -> Result<()> {
        retry("the developer's access", || run(&self.laptop, "app ls"))?;
        run(&self.laptop, &self.apply)?;

        self.run_with_named_volumes("echo index-${MEZZO_INSTANCE_INDEX:?} >/data/note")
    }

    fn upgrade(&mut self) -> Result<()> {
        let tasks = self.agent.inits();
        Release::Current.install(&mut self.cluster.first)?;
        let is_refused = || self.agent.log().contains("install the masters' release").then_some(());
        eventually("the refusal of the old agent", is_refused)?;
        Release::Current.install(&mut self.agent)?;
        self.laptop.set_program(&Release::Current.program()?);

        self.wait_for_refusal("lose their files at cache:/data")?;
        self.wait_for_refusal("lose their files at db:/spool")?;
        ensure!(self.agent.inits() == tasks, "the upgrade has restarted a task");
        Ok(())
    }

    /// An app of another role reaches the project until the file is applied again.
    fn isolate(&mut self) -> Result<()> {
        let first = &self.cluster.first;
        run(
            first,
            "app create /blog/web --network cluster --min-healthy-time 0s --wait -- sleep 1d",
        )?;
        let connect = "exec web.blog -- ! busybox nc -w 2 instances.db.shop.mezzo.internal 80";
        let wait_for = |cluster: &JoinedCluster, text: &str| {
            retry(text, || {
                let output = run(&cluster.first, &format!("{connect} 2>&1"))?;
                ensure!(output.contains(text), "{output}");
                Ok(())
            })
        };
        wait_for(&self.cluster, "refused")?;

        self.wait_for_refusal("these clients lose access")?;
        let plan = run(first, &format!("{} --dry-run", self.apply))?;
        ensure!(
            plan.contains("needs --allow-downtime") && plan.contains("the role blog"),
            "{plan}"
        );

        self.apply_by_force()?;
        wait_for(&self.cluster, "timed out")?;
        run(&self.cluster.first, "app rm /blog/web --wait").map(drop)
    }

    fn apply_by_force(&mut self) -> Result<()> {
        let plan = run(&self.laptop, &format!("{} --force --delete-data", self.apply))?;
        println!("{plan}");
        ensure!(plan.contains("kept volumes of /shop: data, messages[0], messages[1]"), "{plan}");

        let tasks = self.agent.inits();
        run(&self.laptop, &self.apply)?;
        ensure!(self.agent.inits() == tasks, "the second apply has restarted a task");
        Ok(())
    }

    fn save_anonymous_volumes(&mut self) -> Result<()> {
        let paths = [("cache", "/data"), ("db", "/spool")];
        for (service, path) in paths {
            self.laptop.script(&format!(
                "mezzo exec {service}.0 -- touch {path}/saved
                 mezzo exec {service}.0 -- tar -cC {path} . > {service}.tar"
            ))?;
        }

        self.apply_by_force()?;
        for (service, path) in paths {
            self.laptop.script(&format!(
                "mezzo app volumes import shop {service}:{path} --index 0 --stop < {service}.tar"
            ))?;
            let check = format!("exec {service}.0 -- test -e {path}/saved");
            retry("the saved file", || run(&self.laptop, &check))?;
        }
        Ok(())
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

    /// Runs a script in each instance of `db` and `queue`.
    fn run_with_named_volumes(&self, script: &str) -> Result<()> {
        let mut containers = self.agent.inits();
        containers.retain(|container| container.task.starts_with("shop_"));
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
}
