//! The way from source to a URL, for a project with a Python app and a Go app.

use std::process::Command;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{BuildTools, Registry, binary, http_request, output, retry};

use super::fixture::{Fixture, SOURCES, check_failure, publish};
use crate::apps::dev::{Dev, mezzo};
use crate::https::pebble::Pebble;
use crate::https::{HOST, words};
use crate::images::succeeded;

/// Exceeds both the number of files and the bytes that fit into a definition.
const GENERATE_ASSETS: &str = "mkdir store/assets && cd store/assets && echo 1 >edition && \
    head -c 400K /dev/urandom | split --bytes 4K";
const APPLY: &str = "app apply -f store/compose.yaml --wait";
const FIRST_PAGE: &str = "hello from Python and Go, edition 1\n";
const SECOND_PAGE: &str = "welcome from Python and Go, edition 2\n";

const DEV_ROUTER: &str = "127.0.0.1:8088";

#[test]
fn project_goes_from_source_to_https_and_returns_to_its_first_release() -> Result<()> {
    Fixture::with(2, |fixture| {
        publish_base_images(&fixture.hub)?;
        let pebble = Pebble::start(fixture.cluster.machine()?, 3600)?;
        pebble.point_to(HOST, fixture.operator())?;
        fixture.operator().run(&words(&pebble.command))?;
        fixture.laptop.script(GENERATE_ASSETS)?;

        fixture.run("app apply -f store/compose.yaml --dry-run")?;
        ensure!(fixture.images()?.is_empty(), "the dry run has built an image");

        let route = "--route web=https://shop.example.org";
        fixture
            .laptop
            .script(&format!("cd store; mezzo app apply -f compose.yaml {route} --wait"))?;
        wait_for_https(fixture, &pebble, FIRST_PAGE)?;
        fixture.hub.stop()?;

        apply_unchanged_sources(fixture)?;
        fixture.laptop.script("sed -i s/hello/welcome/ store/web/server.py")?;
        fixture.laptop.script("echo 2 >store/assets/edition")?;
        apply_with_failing_build(fixture)?;

        let api = fixture.task_ids("api.")?;
        fixture.run(APPLY)?;
        wait_for_https(fixture, &pebble, SECOND_PAGE)?;

        // The rollback cannot rely on the unpacked images.
        fixture.operator().run(&["images", "prune"])?;
        fixture.run("app rollback store --wait")?;
        wait_for_https(fixture, &pebble, FIRST_PAGE)?;
        ensure!(fixture.task_ids("api.")? == api, "the unchanged service has restarted");

        create_app(fixture)
    })
}

#[test]
fn project_and_app_go_from_source_to_http_on_mezzo_dev() -> Result<()> {
    let hub = Registry::start()?;
    publish_base_images(&hub)?;
    let directory = tempfile::tempdir()?;

    let mut dev = mezzo(&["dev", "--resources=cpus:8;mem:4096;disk:4096", "--data-dir"]);
    dev.arg(directory.path().join("dev"));
    dev.env("MEZZO_BUILD_PACKAGES", BuildTools::install()?.packages());
    let _dev = Dev::spawn(dev.env("MEZZO_REGISTRY_HOSTS_DIR", hub.mirror_docker_hub()?));

    let script = format!(
        r#"hash -p "$0" mezzo
        cp --recursive '{SOURCES}/store' .
        ({GENERATE_ASSETS})
        cd store
        mezzo app apply -f compose.yaml --route web=http://shop.localhost --wait
        cd api
        mezzo app create web --build . -p 8000 --route api.localhost

        # A VOLUME gets a volume, and the name in the list is accepted.
        mkdir ../../notes && cd ../../notes
        printf 'FROM scratch\nCOPY Dockerfile /\nVOLUME /data\n' >Dockerfile
        mezzo app create notes --build . --instances 0
        mezzo app show notes --definition | grep fromImage
        listed=$(mezzo images ls --built | grep --only-matching '^mezzo://[^ ]*/notes@[^ ]*')
        mezzo app update notes --image "$listed" | grep unchanged"#
    );
    let mut shell = Command::new("bash");
    shell.args(["-ec", &script]).arg(binary("mezzo")?).current_dir(&directory);
    succeeded(&output(&mut shell)?);

    for (host, page) in [("shop.localhost", FIRST_PAGE), ("api.localhost", "unknown")] {
        retry(host, || {
            let reply = http_request(DEV_ROUTER, host, "GET", "/", "")?;
            ensure!(reply.body == page, "{reply:?}");
            Ok(())
        })?;
    }
    Ok(())
}

fn publish_base_images(hub: &Registry) -> Result<()> {
    publish(hub, "python", "3")?;
    publish(hub, "golang", "1")
}

fn wait_for_https(fixture: &Fixture, pebble: &Pebble, page: &str) -> Result<()> {
    retry(page, || {
        let response = pebble.visit(HOST, fixture.operator())?;
        ensure!(response.starts_with(page), "{response}");
        Ok(())
    })
}

/// A fresh checkout has the same files with other times.
fn apply_unchanged_sources(fixture: &Fixture) -> Result<()> {
    let tasks = fixture.task_ids("")?;
    fixture.laptop.script("find store -exec touch {} +")?;

    let output = fixture.transcript(APPLY)?;
    ensure!(!output.contains("building "), "{output}");
    ensure!(fixture.task_ids("")? == tasks, "a service has restarted");
    Ok(())
}

/// The changed service `web` builds well, and must not be deployed either.
fn apply_with_failing_build(fixture: &Fixture) -> Result<()> {
    let tasks = fixture.task_ids("")?;
    let releases = fixture.run("app versions store --output json")?;
    fixture.laptop.script("cp store/api/main.go .; echo 'var _ = typo' >>store/api/main.go")?;

    check_failure(&fixture.laptop, APPLY, "undefined: typo")?;
    fixture.wait_until_no_build_runs()?;
    ensure!(fixture.run("app versions store --output json")? == releases, "found a new release");
    ensure!(fixture.task_ids("")? == tasks, "a service has restarted");

    fixture.laptop.script("mv main.go store/api").map(drop)
}

/// Runs the Go app without a Compose file, and so without the build's argument.
fn create_app(fixture: &Fixture) -> Result<()> {
    let create = "cd store/api; mezzo app create api --build . -p 8000 --route api.example.org";
    fixture.laptop.script(create)?;
    fixture.wait_for_page("api.example.org", "unknown")
}
