//! A developer of the role `bank` attacks the images of the role `shop`, and the agent.

use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use mezzo_builds::{BuildTask, BuiltImage};
use mezzo_enrollment::Holder;
use mezzo_tests_harness::{Machine, Registry, retry};
use serde_json::{Value, json};

use super::fixture::{Fixture, SITE_FLAGS, all, check_failure, publish, text, write_context};
use crate::enrollment::{Curl, url};

#[test]
fn other_role_reaches_neither_the_image_nor_the_agent() -> Result<()> {
    Fixture::with(1, |fixture| {
        let stranger = fixture.add_stranger()?;
        // The agent thus has the image both as a copy and unpacked.
        fixture.write_site("private")?;
        fixture.run(&format!("app create site --build site {SITE_FLAGS}"))?;
        let image = fixture.image_of("site")?;

        all([
            run_image(fixture, &stranger, &image),
            fetch_image(fixture, &stranger, &image),
            build_hostile_dockerfile(fixture, &stranger),
            submit_hostile_layouts(fixture, &stranger),
        ])
    })
}

fn run_image(fixture: &Fixture, stranger: &Machine, image: &BuiltImage) -> Result<()> {
    let renamed = BuiltImage::new("bank", image.name(), image.digest())?;
    for (command, expected) in [
        (format!("app create thief --image {image}"), "only apps of the role shop"),
        (format!("app create thief --image {renamed}"), "build it again"),
        (format!("run --image {image} -- true"), "does not exist"),
        (format!("run --image {renamed} -- true"), "does not exist"),
        (format!("images rm {image} --force"), "'bob' may not"),
    ] {
        check_failure(stranger, &command, expected)?;
    }
    let listed = stranger.rows(&["images", "ls", "--built"])?;
    ensure!(listed.is_empty(), "{listed:#?}");

    // A framework asks no app scheduler, so the agent must refuse. The administrator's client knows
    // the holders, and launches such a task.
    let command = format!("run --role bank --image {image} -- true");
    check_failure(fixture.operator(), &command, "belongs to the role 'shop'")?;

    write_context(stranger, "thief", &format!("FROM {image}\n"))?;
    check_failure(stranger, "images build thief --name thief", "could not build").map(drop)
}

/// Only agents download blobs. Even the image's own developer does not.
fn fetch_image(fixture: &Fixture, stranger: &Machine, image: &BuiltImage) -> Result<()> {
    let agent = &fixture.agents[0];
    let status = |machine, holder, role: &str| -> Result<String> {
        let hash = agent.script(&format!("printf {role} | sha256sum | cut -d ' ' -f 1"))?;
        let url = url(agent, &format!("5051/v2/{}/manifests/{}", hash.trim(), image.digest()));
        let curl = Curl::with_certificate(machine, holder)?;
        Ok(curl.run(&["--output", "/dev/null", "--write-out", "%{http_code}", &url]))
    };

    let statuses = [
        status(agent, Holder::Agent, "shop")?,
        status(agent, Holder::Agent, "bank")?,
        status(stranger, Holder::User, "shop")?,
        status(&fixture.laptop, Holder::User, "shop")?,
    ];
    ensure!(statuses == ["200", "404", "403", "403"], "{statuses:?}");
    Ok(())
}

fn build_hostile_dockerfile(fixture: &Fixture, stranger: &Machine) -> Result<()> {
    let step = "RUN --mount=type=cache,id=shared,target=/shared touch /shared/left-by-another-role";
    write_context(&fixture.laptop, "marker", &format!("FROM busybox\n{step}\n"))?;
    fixture.build("marker --name marker")?;

    publish(&fixture.hub, "python", "3")?;
    let agent = &fixture.agents[0];
    let listener = agent.host().run(|| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
    let port = listener.local_addr()?.port();
    let targets =
        format!("{port} {} {}", agent.config_dir().display(), agent.agent_work_dir().display());

    let login = ["secret", "login", "registry.test", "--username", "login-of-the-role"];
    stranger.run_with_input(&login, "secret")?;
    let command =
        format!("mezzo images build hostile --name hostile --build-arg TARGETS='{targets}'");
    let output = stranger.script(&format!("{command} 2>&1 | tee /dev/stderr"))?;
    ensure!(output.contains("the attack has ended") && !output.contains("breach:"), "{output}");

    fixture.wait_until_no_build_runs()
}

/// The agent keeps the layouts' only layer for the role `shop`, and its machine has the layer in a
/// further file. Knowing the digest must give the stranger neither.
fn submit_hostile_layouts(fixture: &Fixture, stranger: &Machine) -> Result<()> {
    let origin = Registry::start()?;
    let image = origin.push_busybox("original", "echo private >private", &[])?;
    origin.serve_to(&fixture.agents[0])?;
    let start = |laptop, name| Forger::start(fixture, laptop, name, &image, origin.layout());

    let owner = start(&fixture.laptop, "owner")?;
    let answer = owner.submit(&fixture.laptop, "shop", "true")?;
    ensure!(answer["image"].is_string(), "the intact layout was refused: {answer}");

    let forger = start(stranger, "forger")?;
    let link = format!("ln -sf '{}'/blobs/sha256/$layer $layer", origin.layout().display());
    for (forger, role, change, expected) in [
        (&forger, "bank", "rm $layer", "could not read sha256:"),
        (&forger, "bank", link.as_str(), "could not read sha256:"),
        (&forger, "bank", "rm $layer; mkfifo $layer", "could not read sha256:"),
        (&forger, "bank", "printf x | dd of=$layer conv=notrunc", "does not match its digest"),
        (&forger, "shop", "true", "may not"),
        (&owner, "bank", "true", "role"),
    ] {
        let answer = forger.submit(stranger, role, change)?;
        ensure!(text(&answer, "message").contains(expected), "after `{change}`: {answer}");
    }

    let answer = forger.submit(stranger, "bank", "true")?;
    ensure!(answer["image"].is_string(), "the intact layout was refused: {answer}");
    Ok(())
}

/// A task in whose sandbox the test writes layouts, as a hostile build could.
struct Forger<'f> {
    fixture: &'f Fixture,
    /// The task's row of `mezzo ps`.
    task: Value,
    /// The intact layout.
    original: PathBuf,
}

impl<'f> Forger<'f> {
    /// `name` becomes the task's id, by which the test finds the sandbox.
    fn start(
        fixture: &'f Fixture,
        laptop: &Machine,
        name: &str,
        image: &str,
        original: PathBuf,
    ) -> Result<Self> {
        laptop
            .script(&format!("mezzo run --detach --name {name} --image {image} -- sleep 1000"))?;

        let task = retry("the forger's task", || {
            let is_forger = |row: &Value| row["name"] == name && row["state"] == "TASK_RUNNING";
            laptop.rows(&["ps"])?.into_iter().find(is_forger).context("the task does not run")
        })?;
        Ok(Self { fixture, task, original })
    }

    /// Writes a layout, and applies the shell command `change` in the directory of its blobs. Then
    /// asks the app scheduler, as the user of `laptop`, to keep the image for `role`.
    fn submit(&self, laptop: &Machine, role: &str, change: &str) -> Result<Value> {
        let Self { fixture, task, original } = self;
        let agent = &fixture.agents[0];
        let layout = agent.sandbox_of(text(task, "task_id"))?.join(BuildTask::LAYOUT_DIR);
        let [original, layout] = [original, &layout].map(|path| path.display());
        agent.script(&format!(
            "rm -rf '{layout}'; cp --recursive '{original}' '{layout}'; cd '{layout}/blobs/sha256'
            layer=$(ls -S | sed -n 1p); {change}"
        ))?;

        let request = json!({
            "role": role,
            "name": "forged",
            "sourceHash": "forged",
            "task": {
                "agentId": task["agent_id"],
                "frameworkId": task["framework_id"],
                "taskId": task["task_id"],
            },
        });
        let url = url(fixture.operator(), "8080/mezzo/v1/images");
        let curl = Curl::with_certificate(laptop, Holder::User)?;
        let answer = curl.run(&["--json", &request.to_string(), &url]);
        serde_json::from_str(&answer).with_context(|| answer)
    }
}
