//! A cluster that `mezzo cluster` has set up, the base images, and a developer.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use mezzo_builds::BuiltImage;
use mezzo_tests_harness::{BuildTools, JoinedCluster, Machine, Registry, http_request, retry};
use serde_json::Value;

use crate::comparisons::engine::build_image;

pub(super) const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/builds/sources");

pub(super) const SITE_HOST: &str = "site.example.org";
/// The flags of the app that serves the site.
pub(super) const SITE_FLAGS: &str = "-p 8000 --route site.example.org --min-healthy-time 0 --wait";
const SITE_DOCKERFILE: &str = r#"FROM busybox
COPY index.html /
CMD ["httpd", "-f", "-p", "8000"]
"#;

/// The programs that the builds of the tests run.
const BUILD_PROGRAMS: [&str; 4] = ["mezzo-build", "buildah", "sleep", "attack.py"];

pub(super) struct Fixture {
    /// The laptop of a developer with the role `shop`. Its home directory has the [`SOURCES`].
    pub(super) laptop: Machine,
    /// The agents, with the names `agent0`, `agent1` and so on.
    pub(super) agents: Vec<Machine>,
    pub(super) cluster: JoinedCluster,
    /// The stand-in for Docker Hub. It has `busybox`.
    pub(super) hub: Registry,
    /// The agents' directory with the settings of registries.
    pub(super) hosts_dir: PathBuf,
}

impl Fixture {
    /// Runs `test` on a new cluster with one master and this many `agents`. An error describes the
    /// state of the cluster.
    pub(super) fn with(agents: usize, test: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        Self::with_settings(&[], agents, test)
    }

    /// Like [`with`](Self::with), with environment variables for the master's machine.
    pub(super) fn with_settings(
        settings: &[(&str, &str)],
        agents: usize,
        test: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let mut fixture = Self::start(settings)?;
        for _ in 0..agents {
            fixture.add_agent()?;
        }

        let outcome = test(&mut fixture);
        outcome.with_context(|| fixture.diagnosis())
    }

    fn start(settings: &[(&str, &str)]) -> Result<Self> {
        let hub = Registry::start()?;
        hub.push_busybox("library/busybox", "", &["--config.env=PATH=/bin"])?;

        let mut cluster = JoinedCluster::init_with(&[], settings)?;
        BuildTools::install()?.supply(&mut cluster);
        let laptop = add_developer(&mut cluster, "ann", "shop")?;
        let hosts_dir = hub.mirror_docker_hub_on(&laptop)?;
        cluster.set_variable("MEZZO_REGISTRY_HOSTS_DIR", &hosts_dir);

        Ok(Self { laptop, agents: Vec::new(), cluster, hub, hosts_dir: hosts_dir.into() })
    }

    pub(super) fn add_agent(&mut self) -> Result<()> {
        let machine = self.cluster.machine()?;
        self.join(machine)
    }

    /// Adds an agent on a machine that the test has prepared.
    pub(super) fn join(&mut self, mut machine: Machine) -> Result<()> {
        machine.set_name(&name_of(self.agents.len()));
        let token = self.cluster.token(&["agent"])?;
        self.agents.push(self.cluster.join_machine(machine, &token, &[])?);
        Ok(())
    }

    /// Adds the laptop of a developer with the role `bank`.
    pub(super) fn add_stranger(&mut self) -> Result<Machine> {
        add_developer(&mut self.cluster, "bob", "bank")
    }

    /// Returns the master's machine, whose commands act as an administrator.
    pub(super) fn operator(&self) -> &Machine {
        &self.cluster.first
    }

    /// Runs a `mezzo` command as the developer, in a shell. Returns its stdout.
    pub(super) fn run(&self, command: &str) -> Result<String> {
        self.laptop.script(&format!("mezzo {command}"))
    }

    /// Like [`run`](Self::run), and also returns the stderr.
    pub(super) fn transcript(&self, command: &str) -> Result<String> {
        self.laptop.script(&format!("mezzo {command} 2>&1 | tee /dev/stderr"))
    }

    /// Runs `mezzo images build` as the developer.
    pub(super) fn build(&self, arguments: &str) -> Result<BuiltImage> {
        build(&self.laptop, arguments)
    }

    /// Writes the directory `site`, whose image serves `text`.
    pub(super) fn write_site(&self, text: &str) -> Result<()> {
        write_context(&self.laptop, "site", SITE_DOCKERFILE)?;
        Ok(fs::write(self.laptop.directory().join("site/index.html"), text)?)
    }

    /// Waits until the router serves `text` for a virtual host.
    pub(super) fn wait_for_page(&self, host: &str, text: &str) -> Result<()> {
        let router = self.operator().router_address();
        retry(&format!("{text:?} from {host}"), || {
            let reply = self.laptop.host().run(|| http_request(&router, host, "GET", "/", ""))?;
            ensure!(reply.status == 200 && reply.body == text, "{reply:?}");
            Ok(())
        })
    }

    /// Returns the ids of the running tasks whose names begin with `prefix`.
    pub(super) fn task_ids(&self, prefix: &str) -> Result<BTreeSet<String>> {
        let mut rows = self.laptop.rows(&["ps"])?;
        rows.retain(|row| row["state"] == "TASK_RUNNING" && text(row, "name").starts_with(prefix));
        Ok(rows.iter().map(|row| text(row, "task_id").to_owned()).collect())
    }

    /// Returns the developer's rows of `mezzo images ls --built`.
    pub(super) fn images(&self) -> Result<Vec<Value>> {
        self.laptop.rows(&["images", "ls", "--built"])
    }

    /// Returns the image that the definition of an app names.
    pub(super) fn image_of(&self, app: &str) -> Result<BuiltImage> {
        let definition = self.run(&format!("app show {app} --definition --output json"))?;
        let definition: Value = serde_json::from_str(&definition)?;
        Ok(text(&definition["container"]["docker"], "image").parse()?)
    }

    /// Waits until these `agents` are among the holders of `image`, and have it on their disks.
    pub(super) fn wait_for_copies(&self, image: &BuiltImage, agents: &[usize]) -> Result<()> {
        retry(&format!("copies on the agents {agents:?}"), || {
            let rows = self.images()?;
            let row = rows.iter().find(|row| row["image"] == image.to_string());
            let row = row.with_context(|| format!("{image} is not in {rows:#?}"))?;
            ensure!(row["state"] == "complete", "{row:#}");

            let holders = Vec::from_iter(text(row, "holders").split(','));
            for &agent in agents {
                ensure!(holders.contains(&name_of(agent).as_str()), "{row:#}");
                ensure!(has_copy(&self.agents[agent], image), "agent {agent} has no files");
            }
            Ok(())
        })
    }

    /// Waits until neither the master nor a machine has a trace of a running build.
    pub(super) fn wait_until_no_build_runs(&self) -> Result<()> {
        retry("the end of all builds", || {
            let tasks = self.operator().rows(&["ps"])?;
            let is_build = |task: &Value| text(task, "name").starts_with("build-");
            ensure!(!tasks.iter().any(is_build), "{tasks:#?}");

            for pid in self.agents.iter().flat_map(Machine::processes) {
                // The process may have ended in the meantime.
                let command =
                    fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
                let mut names = command.split('\0').filter_map(|word| word.rsplit('/').next());
                ensure!(!names.any(|name| BUILD_PROGRAMS.contains(&name)), "{command:?} runs");
            }
            Ok(())
        })
    }

    fn diagnosis(&self) -> String {
        let images = self.operator().run(&["images", "ls", "--built"]);
        let machines = [self.operator()].into_iter().chain(&self.agents);
        self.operator().diagnosis(machines) + &images.unwrap_or_else(|error| error.to_string())
    }
}

/// Returns the name that commands and lists have for an index of [`Fixture::agents`].
pub(super) fn name_of(agent: usize) -> String {
    format!("agent{agent}")
}

fn add_developer(cluster: &mut JoinedCluster, name: &str, role: &str) -> Result<Machine> {
    let laptop = cluster.add_user(name, &["--role", role])?;
    laptop.script(&format!("cp --recursive '{SOURCES}'/* ."))?;
    retry("the developer's access", || laptop.run(&["app", "ls"]))?;
    Ok(laptop)
}

/// Pushes the image of a recipe, such as `python`, to the stand-in for Docker Hub.
pub(super) fn publish(hub: &Registry, recipe: &str, tag: &str) -> Result<()> {
    hub.push_from(&build_image(recipe), &format!("library/{recipe}:{tag}")).map(drop)
}

/// Writes a directory with a Dockerfile into the home directory of `laptop`.
pub(super) fn write_context(laptop: &Machine, name: &str, dockerfile: &str) -> Result<()> {
    let directory = laptop.directory().join(name);
    fs::create_dir_all(&directory)?;
    Ok(fs::write(directory.join("Dockerfile"), dockerfile)?)
}

/// Runs `mezzo images build` on `laptop`.
pub(super) fn build(laptop: &Machine, arguments: &str) -> Result<BuiltImage> {
    Ok(laptop.script(&format!("mezzo images build {arguments}"))?.trim_end().parse()?)
}

/// Returns whether the disk of `agent` has the manifest of `image`.
pub(super) fn has_copy(agent: &Machine, image: &BuiltImage) -> bool {
    let hex = image.digest().trim_start_matches("sha256:");
    let blobs = fs::read_dir(agent.agent_work_dir().join("images/kept/blobs"));
    blobs.into_iter().flatten().flatten().any(|blob| blob.path().to_string_lossy().contains(hex))
}

/// Runs a `mezzo` command in a shell. It must exit with 1 and print `expected`. Returns its output.
pub(super) fn check_failure(machine: &Machine, command: &str, expected: &str) -> Result<String> {
    let output = machine.script(&format!("mezzo {command} 2>&1 || echo exit code $?"))?;
    let is_expected = output.ends_with("exit code 1\n") && output.contains(expected);
    ensure!(is_expected, "expected a failure with {expected:?} from `mezzo {command}`: {output}");
    Ok(output)
}

/// Combines the results of independent checks that share a cluster, so that no failure hides
/// another failure.
pub(super) fn all(results: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let errors = results.into_iter().filter_map(Result::err);
    let errors = Vec::from_iter(errors.map(|error| format!("{error:#}")));
    ensure!(errors.is_empty(), "{}", errors.join("\n\n"));
    Ok(())
}

/// Returns a string field of a row, or an empty string.
pub(super) fn text<'r>(row: &'r Value, field: &str) -> &'r str {
    row[field].as_str().unwrap_or_default()
}
