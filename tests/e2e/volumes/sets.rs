//! A developer runs `sets.yaml` on six machines: PostgreSQL, and two services that share files.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, Registry, retry};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::comparisons::engine::build_image;
use crate::shop::machines::Machines;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/volumes/sets.yaml");
const SERVICES: usize = 3;

#[test]
fn data_outlives_crashes_updates_restarts_and_removed_services() -> Result<()> {
    with_project(|shop| {
        let agent = shop.agent()?;
        exec(&shop.machines.laptop, "reader.shop", "touch /files/x 2>&1 | grep Read-only")?;
        shop.crash_services()?;
        shop.add_note("crash")?;

        let old = shop.tasks();
        shop.machines.laptop.set_variable("RELEASE", "2");
        apply(&shop.machines.laptop)?;
        shop.wait_for_successors(&old)?;
        shop.add_note("update")?;

        let tasks = shop.tasks();
        shop.machines.agents[agent].restart_daemon("agent", Signal::SIGKILL)?;
        shop.add_note("restart")?;
        let leader = shop.machines.laptop.leading_scheduler()?;
        shop.machines.master(leader)?.restart_daemon("app-scheduler", Signal::SIGKILL)?;
        retry("the next scheduler", || apply(&shop.machines.laptop))?;
        ensure!(shop.tasks() == tasks, "the restart of a daemon has replaced a task");
        shop.crash_services()?;
        shop.add_note("failover")?;

        for service in ["/shop/db", "/shop/writer"] {
            shop.machines.laptop.run(&["app", "rm", service, "--force", "--wait"])?;
        }
        shop.wait_for_volumes(&["files used", "pgdata kept", "socket kept"])?;
        apply(&shop.machines.laptop)?;
        shop.add_note("removal")?;
        ensure!(shop.agent()? == agent, "the set has moved");

        shop.machines.laptop.run(&["app", "rm", "/shop", "--force", "--delete-data", "--wait"])?;
        retry("the deletion of the volumes", || {
            let rows = shop.machines.operator().rows(&["volumes"])?;
            ensure!(rows.is_empty(), "{rows:#?}");
            Ok(())
        })
    })
}

#[test]
fn set_waits_for_its_agent_until_a_user_replaces_it() -> Result<()> {
    with_project(|shop| {
        let agent = shop.agent()?;
        let address = shop.machines.agents[agent].ip().to_string();
        let old = shop.tasks();
        shop.machines.agents[agent].power_off()?;
        shop.machines.agents[agent].power_on()?;
        shop.wait_for_successors(&old)?;
        shop.add_note("reboot")?;

        shop.machines.agents[agent].power_off()?;
        shop.machines.operator().run(&["mark-agent-gone", &address, "--delete-data"])?;
        let laptop = &shop.machines.laptop;
        retry("the remedy", || {
            let explanation = laptop.run(&["app", "explain", "/shop/db"])?;
            ensure!(explanation.contains("mezzo app replace"), "{explanation}");
            Ok(())
        })?;
        // The start of a later app shows that the scheduler has had offers for the set.
        laptop.run(&["app", "create", "/shop/other/app", "--image", &shop.image, "--wait"])?;
        laptop.run(&["app", "rm", "/shop/other/app", "--delete-data", "--wait"])?;
        ensure!(shop.tasks().is_empty(), "started without the data: {:?}", shop.tasks());

        laptop.run(&["app", "replace", "/shop/db.0", "--force"])?;
        shop.wait_for_successors(&old)?;
        shop.notes.clear();
        shop.add_note("replacement")?;
        shop.wait_for_volumes(&[
            "files replaced",
            "files used",
            "pgdata replaced",
            "pgdata used",
            "socket replaced",
            "socket used",
        ])
    })
}

#[test]
fn other_projects_and_roles_see_none_of_the_data() -> Result<()> {
    with_project(|shop| {
        // All projects must meet on one agent.
        let home = shop.machines.agents[shop.agent()?].ip();
        for agent in shop.machines.agents.iter().filter(|agent| agent.ip() != home) {
            shop.machines.operator().run(&["deactivate", &agent.ip().to_string()])?;
        }

        shop.machines.laptop.set_variable("PROJECT", "staging");
        apply(&shop.machines.laptop)?;
        check_notes(&shop.machines.laptop, "staging.shop", "")?;

        let mut stranger = shop.machines.add_developer("bob", "blog")?;
        stranger.set_variable("IMAGE", &shop.image);
        apply(&stranger)?;
        check_notes(&stranger, "shop.blog", "")?;

        let intruder = stranger.directory().join("intruder.json");
        let definition = serde_json::json!({
            "id": "/shop/intruder", "role": "blog", "cmd": "cat files/notes",
            "mezzo": {"volumes": [{"name": "files", "path": "files"}]},
        });
        std::fs::write(&intruder, definition.to_string())?;
        for (command, refusal) in [
            (&["app", "apply", "-f", &intruder.to_string_lossy()][..], "must be 'shop'"),
            (&["app", "volumes", "export", "/shop", "files", "--stop"], "'bob' may not"),
            (&["app", "volumes", "rm", "/shop", "files", "--force"], "has no volume"),
        ] {
            let error = stranger.error_of(command)?;
            ensure!(error.contains(refusal), "{error}");
        }

        let volumes = stranger.rows(&["app", "volumes", "ls"])?;
        ensure!(
            volumes.len() == 3 && volumes.iter().all(|row| row["role"] == "blog"),
            "{volumes:#?}"
        );
        shop.add_note("neighbours")
    })
}

/// The project `/shop`.
struct Project {
    machines: Machines,
    image: String,
    /// The lines that both the database and the shared file must contain.
    notes: String,
}

/// Runs `test` on a new cluster, in which the project has stored its first note.
fn with_project(test: impl FnOnce(&mut Project) -> Result<()>) -> Result<()> {
    let registry = Registry::start()?;
    let image = registry.push_from(&build_image("postgres"), "postgres")?;
    let mut machines = Machines::join(JoinedCluster::init(&[])?)?;
    for agent in &machines.agents {
        registry.serve_to(agent)?;
    }
    machines.laptop.set_variable("IMAGE", &image);

    let mut shop = Project { machines, image, notes: String::new() };
    let outcome = apply(&shop.machines.laptop)
        .and_then(|()| shop.add_note("start"))
        .and_then(|()| test(&mut shop));
    outcome.with_context(|| shop.machines.diagnosis())
}

impl Project {
    /// Checks that all earlier notes exist, and stores a further note.
    fn add_note(&mut self, note: &str) -> Result<()> {
        let laptop = &self.machines.laptop;
        check_notes(laptop, "shop", &self.notes).with_context(|| format!("after the {note}"))?;

        query(laptop, "shop", &format!("insert into notes (note) values ('{note}')"))?;
        exec(laptop, "writer.shop", &format!("echo {note} >>/files/notes"))?;
        self.notes += &format!("{note}\n");
        check_notes(laptop, "shop", &self.notes)
    }

    /// Returns the ids of the tasks that have processes on any machine.
    fn tasks(&self) -> BTreeSet<String> {
        self.machines.agents.iter().flat_map(Machine::inits).map(|init| init.task).collect()
    }

    /// Returns the position of the agent that runs all services.
    fn agent(&self) -> Result<usize> {
        let position =
            self.machines.agents.iter().position(|agent| agent.inits().len() == SERVICES);
        position.with_context(|| format!("no agent runs all services: {:?}", self.tasks()))
    }

    fn crash_services(&self) -> Result<()> {
        let old = self.tasks();
        for init in self.machines.agents[self.agent()?].inits() {
            kill(Pid::from_raw(init.pid), Signal::SIGKILL)?;
        }
        self.wait_for_successors(&old)
    }

    fn wait_for_successors(&self, old: &BTreeSet<String>) -> Result<()> {
        retry("a new task of each service", || {
            ensure!(self.tasks().is_disjoint(old), "some of {old:?} still run");
            self.agent().map(drop)
        })
    }

    /// Waits for the sorted names and states of all volumes.
    fn wait_for_volumes(&self, expected: &[&str]) -> Result<()> {
        retry(&format!("the volumes {expected:?}"), || {
            let rows = self.machines.laptop.rows(&["app", "volumes", "ls", "/shop"])?;
            let mut found = Vec::from_iter(
                rows.iter().map(|row| format!("{} {}", row["name"], row["state"]).replace('"', "")),
            );
            found.sort();
            ensure!(found == expected, "found {found:?}");
            Ok(())
        })
    }
}

fn apply(laptop: &Machine) -> Result<()> {
    laptop.run(&["app", "apply", "-f", FILE, "--wait"]).map(drop)
}

/// Compares the database and the shared file of the project whose tasks' names end with `project`.
fn check_notes(laptop: &Machine, project: &str, expected: &str) -> Result<()> {
    let statements = "create table if not exists notes (id serial, note text); \
                      select note from notes order by id";
    let rows = retry("the database", || query(laptop, project, statements))?;
    ensure!(rows == expected, "the database of {project} has {rows:?} instead of {expected:?}");

    let reader = format!("reader.{project}");
    let lines =
        retry("the reader", || exec(laptop, &reader, "find /files -type f -exec cat {} +"))?;
    ensure!(lines == expected, "the files of {project} have {lines:?} instead of {expected:?}");
    Ok(())
}

/// Runs SQL statements in `writer`, through the database's socket.
fn query(laptop: &Machine, project: &str, statements: &str) -> Result<String> {
    exec(laptop, &format!("writer.{project}"), &format!("psql -U postgres -qAtc \"{statements}\""))
}

fn exec(laptop: &Machine, task: &str, script: &str) -> Result<String> {
    laptop.run(&["exec", task, "--", "sh", "-c", script])
}
