//! Broken releases of sites, with and without uploads.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use super::checkout::Checkout;

const UPLOADS: &str = r#"
volumes: {media: }
services:
  web:
    <<: *base
    command: >-
      sh -c '${START:-true}; trap "date >/media/stopped; exit" TERM;
      echo old >/tmp/index.html; httpd -f -p 8000 -h /tmp & wait'
    expose: [8000]
    volumes: ["media:/media"]
    x-mezzo: {routes: [uploads.test], minHealthyTime: 0, preStop: {wait: 0}, progressDeadline: 10}
"#;

const PAGE: &str = r##"
services:
  web:
    <<: *base
    command: >-
      sh -c 'mkdir /tmp/cgi-bin; cd /tmp/cgi-bin; echo "#!/bin/sh" >index.cgi; chmod +x index.cgi;
      echo "echo Status: ${STATUS:-200} X; echo" >>index.cgi; exec httpd -f -p 8000 -h /tmp'
    init: true
    expose: [8000]
    x-mezzo: {routes: [page.test], minHealthyTime: 0, checkResponses: true}
"##;

/// Deploys the working release, and uploads a file.
fn open(shop: &Checkout) -> Result<()> {
    shop.apply(&[])?;
    shop.exec("web", "echo photo >/media/photo; echo logo >/media/logo").map(drop)
}

/// Applies a release that runs `script` at its start, and returns the error.
fn break_with(shop: &mut Checkout, script: &str) -> String {
    shop.laptop.set_variable("START", script);
    shop.apply(&[]).expect_err("the release should fail").to_string()
}

fn await_old_release(shop: &Checkout) -> Result<()> {
    let script = "wget -qO- 127.0.0.1:8000; cat /media/photo";
    assert_eq!(retry("the old release", || shop.exec("web", script))?, "old photo");
    Ok(())
}

#[test]
fn project_returns_from_server_errors_unless_its_service_opts_out() -> Result<()> {
    Checkout::with(PAGE, |shop| {
        shop.apply(&[])?;
        shop.laptop.set_variable("STATUS", "500");
        let error = shop.apply(&[]).expect_err("the release should fail").to_string();
        ensure!(error.contains("release 2 of /shop failed and was rolled back"), "{error}");
        ensure!(error.contains("the new release answered"), "{error}");

        let file = std::fs::read_to_string(shop.path("compose.yaml"))?;
        shop.write("compose.yaml", &file.replace("checkResponses: true", "checkResponses: false"))?;
        shop.apply(&[]).map(drop)
    })
}

#[test]
fn release_that_has_changed_nothing_returns_by_itself() -> Result<()> {
    Checkout::with(UPLOADS, |shop| {
        open(shop)?;
        for script in ["exit 1", "touch /media/probe; rm /media/probe; exec sleep 1000"] {
            let error = break_with(shop, script);
            ensure!(!error.contains("paused"), "{error}");
            await_old_release(shop)?;
        }
        Ok(())
    })
}

#[test]
fn release_that_has_changed_files_pauses_and_names_them() -> Result<()> {
    Checkout::with(UPLOADS, |shop| {
        open(shop)?;
        let script = "cd /media; rm logo; cp -p photo /tmp; echo PHOTO >photo; \
            touch -r /tmp/photo photo; exit 1";
        let error = break_with(shop, script);
        ensure!(error.contains("paused"), "{error}");
        ensure!(error.contains("(changed since it started: /media/logo, /media/photo)"), "{error}");
        Ok(())
    })
}

#[test]
fn release_that_writes_while_it_stops_stays() -> Result<()> {
    Checkout::with(UPLOADS, |shop| {
        open(shop)?;
        let error = break_with(shop, r#"trap "touch /media/late; exit" TERM; sleep 1000 & wait"#);
        ensure!(!error.contains("rolled back") && error.contains("/media/late"), "{error}");
        Ok(())
    })
}

#[test]
fn release_stays_if_its_agent_has_restarted() -> Result<()> {
    Checkout::with(UPLOADS, |shop| {
        open(shop)?;
        shop.laptop.set_variable("START", "touch /tmp/new; exec sleep 1000");
        let file = format!("--file={}", shop.path("compose.yaml").display());
        shop.laptop.run(&["app", "apply", &file])?;
        retry("the new release", || shop.exec("web", "test -e /tmp/new"))?;

        shop.agents[0].stop()?;
        shop.agents[0].start_again()?;
        retry("the failure", || {
            let project = shop.laptop.run(&["app", "show", "/shop"])?;
            ensure!(project.contains("because it has restarted"), "{project}");
            Ok(())
        })?;
        shop.exec("web", "test -e /tmp/new").map(drop)
    })
}

#[test]
fn single_app_with_a_persistent_volume_returns_only_if_that_is_unchanged() -> Result<()> {
    Checkout::with("", |shop| {
        let image = shop.registry.push_busybox("db", "", &[])?;
        let line = format!(
            "app create db --image {image} --mem 64 --persistent-volume /data:16M --wait -- sh -c"
        );
        let script = r#"eval "$START"; echo row >>/data/table; exec sleep 1000"#;
        shop.laptop.run(&Vec::from_iter(line.split(' ').chain([script])))?;

        let update = |start| shop.laptop.error_of(&["app", "update", "db", "--wait", "-e", start]);
        let error = update("START=exit 1")?;
        ensure!(error.contains("rolled back"), "{error}");
        retry("the old release", || shop.exec("db", "test $(wc -l </data/table) = 2"))?;

        let error = update("START=mv /data/table /data/v2; exit 1")?;
        ensure!(error.contains("paused") && error.contains("/table"), "{error}");
        Ok(())
    })
}
