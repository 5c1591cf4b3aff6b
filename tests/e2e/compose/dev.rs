//! The life of a Compose project on `mezzo dev`.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use anyhow::Result;
use mezzo_tests_harness::{Registry, http_get, output};

use crate::apps::dev::{Dev, mezzo};
use crate::images::{assert_failed, succeeded};

const WEB: &str = r#"
name: demo
secrets: {token: {environment: TOKEN}}
volumes: {data: {x-mezzo: {size: 10M}}}
x-base: &base {image: "$IMAGE", init: true, mem_limit: 64m}
services:
  web:
    <<: *base
    command: /site/start.sh
    ports: ["9000:80"]
    volumes: ["./site:/site:ro", /site/cache]
    secrets: [token]
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-mezzo: {temporary: [/site/cache], minHealthyTime: 0, preStop: {wait: 0}}
  migrate:
    <<: *base
    command: wget -qO- http://the_store/$PAGE
    restart: "no"
    depends_on: {the_store: {condition: service_healthy}}
  the_store:
    <<: *base
    command: httpd -f -h /site
    ports: ["127.0.0.1:9001:80"]
    healthcheck: {test: [CMD, wget, -qO-, "http://the_store/old"], interval: 1s}
"#;
const ARCHIVE: &str =
    "  archive: {<<: *base, command: sleep 1000, volumes: ['data:/data', './out:/out']}\n";
const START: &str = r#"#!/bin/sh
cd /site
touch new
echo $(ls) $(od -An -tx1 link) $(cat /run/secrets/token) $HOST$PORT > cache/index.html
exec httpd -f -h cache
"#;

#[test]
fn project_is_deployed_updated_and_pruned() -> Result<()> {
    let registry = Registry::start()?;
    let script = "mkdir site; touch site/index.html site/old; mkdir -m 750 data; chown 33 data";
    let image = registry.push_busybox("base", script, &[])?;

    let directory = tempfile::tempdir()?;
    let path = |name: &str| directory.path().join(name);
    fs::create_dir(path("site"))?;
    fs::write(path("site/start.sh"), START)?;
    fs::set_permissions(path("site/start.sh"), fs::Permissions::from_mode(0o700))?;
    fs::write(path("site/binary"), [0xff, 0])?;
    fs::write(path("site/empty"), "")?;
    symlink("binary", path("site/link"))?;
    fs::write(path(".env"), format!("IMAGE={image}\nTOKEN=first\nPAGE=\n"))?;

    let apply = |file: &str, flags: &[&str], variables: &[(&str, &str)]| {
        fs::write(path("compose.yaml"), file)?;
        let mut command = mezzo(&["app", "apply", "--wait", "-f"]);
        output(command.arg(path("compose.yaml")).args(flags).envs(variables.iter().copied()))
    };
    let run = |arguments: &[&str]| output(&mut mezzo(arguments)).map(|output| succeeded(&output));
    let page = |token: &str| format!("binary cache empty link start.sh ff 00 {token}\n");
    let whole = format!("{WEB}{ARCHIVE}");
    let _dev = Dev::start(&path("dev"));

    let invalid = format!("{WEB}  bad: {{image: a, x-mezzo: {{maxFailures: 0}}}}\n");
    assert_failed(&apply(&invalid, &[], &[])?, "services.bad (/mezzo/maxFailures)");

    let dry_run = apply(&whole, &["--dry-run"], &[])?;
    assert!(succeeded(&dry_run).contains("/demo/the-store: create"));
    assert!(String::from_utf8(dry_run.stderr)?.contains("start.sh"));
    assert!(!run(&["secret", "ls"])?.contains("token"));

    // The override file is read only without -f.
    fs::write(path("compose.override.yaml"), "services: {extra: {image: $IMAGE}}")?;
    let merged = output(mezzo(&["app", "apply", "--dry-run"]).current_dir(directory.path()))?;
    assert!(succeeded(&merged).contains("/demo/extra: create"));
    assert!(String::from_utf8(merged.stderr)?.contains("read compose.yaml, compose.override.yaml"));
    assert!(!succeeded(&apply(&whole, &["--dry-run"], &[])?).contains("/demo/extra"));

    // A failed migration holds up /demo/web.
    assert_failed(&apply(&whole, &[], &[("PAGE", "missing")])?, "/demo/migrate: run 1 failed");
    assert!(run(&["app", "explain", "/demo/web"])?.contains("/demo/migrate"));

    succeeded(&apply(&whole, &[], &[])?);
    assert_eq!(http_get("127.0.0.1:9000", "/")?, page("first"));
    http_get("127.0.0.1:9001", "/old")?;
    assert_eq!(run(&["exec", "archive.demo", "--", "stat", "-c%u:%a", "/data"])?, "33:750");
    run(&["exec", "archive.demo", "--", "touch", "/out/report"])?;
    assert_eq!(path("out/report").metadata()?.uid(), 0);

    let plan = succeeded(&apply(WEB, &["--prune"], &[("TOKEN", "second")])?);
    assert!(
        plan.contains("/demo/migrate: unchanged") && plan.contains("/demo/archive: remove"),
        "{plan}"
    );
    assert_eq!(http_get("127.0.0.1:9000", "/")?, page("second"));
    assert!(run(&["app", "volumes", "ls"])?.contains("kept"));
    Ok(())
}
