//! The features of Dockerfiles, and the rules for unchanged sources.

use std::fs;

use anyhow::{Result, ensure};
use mezzo_tests_harness::Registry;

use super::fixture::{Fixture, all, check_failure, write_context};

/// The value of the build secret. The Dockerfile stores it only in capitals.
const TOKEN: &str = "correct-horse-battery";
const FEATURES: &str = "features --secret id=token,src=token --build-arg COLOR=green";

#[test]
fn builds_support_the_features_of_dockerfiles() -> Result<()> {
    Fixture::with(1, |fixture| {
        fs::write(fixture.laptop.directory().join("token"), TOKEN)?;
        fixture.laptop.script(
            "cd features; mkdir deep; ln -s /etc/passwd link
            touch ignored.log kept.log deep/nested.log deep/ignored.tmp",
        )?;

        all([
            build_last_stage(fixture),
            build_target(fixture),
            build_changed_sources(fixture),
            deploy_with_health_check(fixture),
            run_job(fixture),
            check_secret_left_no_trace(fixture),
            report_failures(fixture),
            pull_private_base_image(fixture),
        ])
    })
}

/// The stage `broken` must not run, because the last stage does not need it.
fn build_last_stage(fixture: &Fixture) -> Result<()> {
    let image = fixture.build(&format!("{FEATURES} --name last"))?;
    let script = "id -un; cat /color /lines /token; test ! -e /context";
    let output = fixture.run(&format!("run --image {image} -- sh -ec '{script}'"))?;
    ensure!(
        output == format!("app\ngreen\nfirst\nsecond\nthird\n{}", TOKEN.to_uppercase()),
        "{output}"
    );
    Ok(())
}

fn build_target(fixture: &Fixture) -> Result<()> {
    let image = fixture.build(&format!("{FEATURES} --name tools --target tools"))?;
    let script = "cd /context; ls *.log deep/*; readlink link; stat -c %U /owned; cat /owned";
    let output = fixture.run(&format!("run --image {image} -- sh -ec '{script}'"))?;
    ensure!(output == "deep/nested.log\nkept.log\n/etc/passwd\napp\ntext\n", "{output}");
    Ok(())
}

/// The file `/runs` counts the builds that have run the step with the cache mount.
fn build_changed_sources(fixture: &Fixture) -> Result<()> {
    let arguments = format!("{FEATURES} --name last");
    let runs = |image| fixture.run(&format!("run --image {image} -- cat /runs"));
    let first = fixture.build(&arguments)?;

    fixture.laptop.script("echo changed >features/ignored.log")?;
    let output = fixture.transcript(&format!("images build {arguments}"))?;
    ensure!(!output.contains("building ") && output.contains(first.digest()), "{output}");

    fixture.laptop.script("echo changed >features/kept.log")?;
    let second = fixture.build(&arguments)?;
    let counts = [runs(first)?, runs(second)?];
    ensure!(counts == ["x", "xx"], "{counts:?}");
    Ok(())
}

fn deploy_with_health_check(fixture: &Fixture) -> Result<()> {
    let compose = "name: checked
services:
  app: {build: {context: features, secrets: [token]}}
secrets:
  token: {file: token}
";
    fs::write(fixture.laptop.directory().join("compose.yaml"), compose)?;
    fixture.run("app apply --wait")?;

    let tasks = fixture.laptop.rows(&["ps"])?;
    ensure!(tasks.len() == 1 && tasks[0]["healthy"] == true, "{tasks:#?}");
    Ok(())
}

fn run_job(fixture: &Fixture) -> Result<()> {
    let build = "--build features --build-target base --build-arg COLOR=blue";
    fixture.run(&format!("job create paint {build} --wait -- grep blue /color")).map(drop)
}

/// The agent has the cache, the sandboxes and the unpacked images. The master has the tasks.
fn check_secret_left_no_trace(fixture: &Fixture) -> Result<()> {
    let search = |text: &str| {
        format!("grep --recursive --devices=skip --files-with-matches --no-messages {text} . || :")
    };
    let in_capitals = fixture.agents[0].script(&search(&TOKEN.to_uppercase()))?;
    ensure!(!in_capitals.is_empty(), "the search does not see the files of the image");

    for machine in [&fixture.agents[0], fixture.operator()] {
        let files = machine.script(&search(TOKEN))?;
        ensure!(files.is_empty(), "these files have the secret: {files}");
    }
    Ok(())
}

fn report_failures(fixture: &Fixture) -> Result<()> {
    let laptop = &fixture.laptop;
    let command = "images build features --name broken --target broken";
    let output = check_failure(laptop, command, "could not build broken: the Dockerfile failed")?;
    ensure!(output.contains("step 42 went wrong"), "{output}");

    let greedy = "FROM busybox\nRUN dd if=/dev/zero of=/dev/null bs=1G count=1\n";
    write_context(laptop, "greedy", greedy)?;
    check_failure(laptop, "images build greedy --name greedy --mem 128", "--mem").map(drop)
}

fn pull_private_base_image(fixture: &Fixture) -> Result<()> {
    let registry = Registry::start_private()?;
    registry.push_busybox("base", "echo private >origin", &["--config.env=PATH=/bin"])?;
    let address = registry.serve_on(&fixture.laptop)?.to_string();
    let settings = fixture.hosts_dir.join(&address);
    fs::create_dir(&settings)?;
    fs::write(settings.join("hosts.toml"), format!("server = \"http://{address}\"\n"))?;

    write_context(&fixture.laptop, "private", &format!("FROM {address}/base\nRUN rm /bin/vi\n"))?;
    check_failure(&fixture.laptop, "images build private --name private", "mezzo secret login")?;

    fixture.laptop.run_with_input(&["secret", "login", &address, "--username", "me"], "secret")?;
    let image = fixture.build("private --name private")?;
    let script = "test ! -L /bin/vi; cat /origin";
    let output = fixture.run(&format!("run --image {image} -- sh -ec '{script}'"))?;
    ensure!(output == "private\n", "{output}");
    Ok(())
}
