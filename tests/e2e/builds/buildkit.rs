//! Builds small Dockerfiles with Mezzo and with the real BuildKit, and compares the images.
//!
//! A line `=== NAME FLAGS` begins each case in `cases`. The flags are those of
//! `mezzo images build`, or a word of [`Expectation`]. `context.sh` creates the files. In a case,
//! `{SERVER}` is a URL of the context, and `{CR}` and `{BOM}` are these characters.
//! `MEZZO_CASE=TEXT` selects the cases whose names contain that text.

mod contents;
mod daemon;

use std::fs;

use anyhow::{Context, Result, bail, ensure};
use mezzo_builds::BuiltImage;
use serde_json::json;

use self::contents::Contents;
use self::daemon::BuildKit;
use super::fixture::{Fixture, all};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/builds/buildkit");

#[test]
fn syntax_and_variables_agree() -> Result<()> {
    compare(include_str!("buildkit/cases/syntax.txt"))
}

#[test]
fn settings_and_stages_agree() -> Result<()> {
    compare(include_str!("buildkit/cases/settings.txt"))
}

#[test]
fn copies_agree() -> Result<()> {
    compare(include_str!("buildkit/cases/copy.txt"))
}

#[test]
fn commands_and_mounts_agree() -> Result<()> {
    compare(include_str!("buildkit/cases/run.txt"))
}

/// The areas in which users have reported that Buildah differs from Docker.
#[test]
fn reported_differences_do_not_occur() -> Result<()> {
    compare(include_str!("buildkit/cases/reports.txt"))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expectation {
    SameImage,
    /// `fails`: both builders fail.
    Failure,
    /// `refused`: Mezzo says that it does not support the case.
    Refusal,
}

struct Case<'a> {
    name: &'a str,
    flags: Vec<&'a str>,
    expectation: Expectation,
    dockerfile: String,
}

impl<'a> Case<'a> {
    fn parse(text: &'a str, server: &str) -> Result<Case<'a>> {
        let (header, dockerfile) = text.split_once('\n').context("a case has no Dockerfile")?;
        let (name, flags) = header.split_once(' ').unwrap_or((header, ""));
        let (expectation, flags) = match flags {
            "fails" => (Expectation::Failure, ""),
            "refused" => (Expectation::Refusal, ""),
            _ => (Expectation::SameImage, flags),
        };

        let dockerfile = dockerfile
            .replace("{SERVER}", server)
            .replace("{CR}", "\r")
            .replace("{BOM}", "\u{feff}");
        Ok(Case { name, flags: flags.split_whitespace().collect(), expectation, dockerfile })
    }
}

fn compare(cases: &str) -> Result<()> {
    let selected = std::env::var("MEZZO_CASE").unwrap_or_default();

    Fixture::with(1, |fixture| {
        push_base_images(fixture)?;
        fixture.laptop.script(&format!("bash '{DIRECTORY}/context.sh'"))?;
        let buildkit = BuildKit::start(fixture)?;

        let mut results = Vec::new();
        for text in cases.split("=== ").skip(1) {
            let case = Case::parse(text, buildkit.file_server())?;
            if case.name.contains(&selected) {
                results.push(check(fixture, &buildkit, &case).context(case.name.to_owned()));
            }
        }
        all(results)
    })
}

fn push_base_images(fixture: &Fixture) -> Result<()> {
    let hub = &fixture.hub;
    let settings = [
        "--config.env=PATH=/bin",
        "--config.env=BASE=from base",
        "--config.user=app",
        "--config.workingdir=/home/app",
        "--config.entrypoint=echo",
        "--config.cmd=base",
        "--config.label=base=1",
        "--config.exposedports=1/tcp",
        "--config.volume=/data",
        "--config.stopsignal=SIGQUIT",
        "--author=base",
    ];
    hub.push_busybox("library/configured", "install -d -o 1000 data", &settings)?;
    hub.amend(
        "library/configured",
        "Healthcheck",
        json!({ "Test": ["CMD", "true"], "Retries": 2 }),
    )?;

    hub.push_busybox("library/triggers", "", &[])?;
    let triggers = json!(["ARG WHO=base", "COPY --exclude=keys app /app", "RUN echo $WHO >>/who"]);
    hub.amend("library/triggers", "OnBuild", triggers)?;

    push_layer_without_directories(fixture)?;
    hub.push_busybox("library/redis", "echo official >vendor", &[])?;
    hub.push_busybox("vendor/redis", "echo other >vendor", &[]).map(drop)
}

/// Bazel and Jib write such layers.
fn push_layer_without_directories(fixture: &Fixture) -> Result<()> {
    const NAME: &str = "library/implied";
    fixture.hub.push_busybox(NAME, "", &[])?;

    let image = fixture.hub.local_reference(NAME);
    fixture.laptop.script(&format!(
        "mkdir -p layer/tmp layer/home/app; touch layer/tmp/file layer/home/app/file
        tar -cf layer.tar -C layer tmp/file home/app/file
        umoci raw add-layer --image '{image}' layer.tar"
    ))?;
    fixture.hub.push(NAME).map(drop)
}

fn check(fixture: &Fixture, buildkit: &BuildKit, case: &Case<'_>) -> Result<()> {
    fs::write(fixture.laptop.directory().join("Dockerfile"), &case.dockerfile)?;
    let cold = build(fixture, case, "cold");
    if case.expectation == Expectation::Refusal {
        let error = cold.err().context("Mezzo has built it")?.to_string();
        ensure!(error.contains("(line ") && error.contains("is not supported; "), "{error}");
        return Ok(());
    }

    let expected = buildkit.build(fixture, &case.flags);
    if case.expectation == Expectation::Failure {
        ensure!(expected.is_err(), "BuildKit has built it");
        let error = cold.err().context("Mezzo has built it")?.to_string();
        ensure!(error.contains("(line "), "{error}");
        return Ok(());
    }

    let expected = expected.context("BuildKit has failed")?;
    let cold = cold?;
    let blobs = fixture.agents[0].agent_work_dir().join("images/kept/blobs");
    let differences = Contents::read(&blobs, cold.digest())?.differences(&expected);
    if !differences.is_empty() {
        bail!("the images differ:\n{}", differences.join("\n"));
    }

    // Each new layer would have another time, and so change the digest.
    let cached = build(fixture, case, "cached")?;
    ensure!(cached.digest() == cold.digest(), "the second build did not come from the cache");
    Ok(())
}

/// A new `name` makes the cluster build sources again that it already has an image for.
fn build(fixture: &Fixture, case: &Case<'_>, name: &str) -> Result<BuiltImage> {
    let flags = case.flags.join(" ");
    fixture.build(&format!("context --file Dockerfile --name {name} {flags}"))
}
