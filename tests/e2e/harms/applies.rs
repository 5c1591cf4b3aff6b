//! A developer's commands on a joined cluster.

use anyhow::{Result, ensure};

use crate::compose::checkout::Checkout;
use crate::enrollment::assert_contains;

const FILE: &str = "
services:
  db: {<<: *base, volumes: ['data:/data'], environment: [VERSION]}
volumes: {data: {}}
";

/// Gives a command a terminal, on which the user types the script's input.
const TERMINAL: &str = "python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])'";

#[test]
fn terminal_asks_for_the_name_before_data_is_deleted() -> Result<()> {
    Checkout::with(FILE, |shop| {
        shop.apply(&[])?;
        let reply = |text: &str, line: &str| {
            shop.laptop.script(&format!("echo {text} | {TERMINAL} $0 app {line}"))
        };

        assert_contains(&reply("n", "scale db 2")?, "cancelled; nothing was changed");
        assert_contains(&reply("y", "rm /shop --delete-data")?, "the reply is not /shop");
        ensure!(shop.laptop.rows(&["app", "ls"])?[0]["instances"] == 1);

        assert_contains(&reply("shop", "rm /shop --delete-data")?, "/shop/db: remove");
        ensure!(shop.laptop.rows(&["app", "volumes", "ls"])?.is_empty());
        Ok(())
    })
}

#[test]
fn unnamed_file_from_another_repository_overwrites_no_project() -> Result<()> {
    Checkout::with(FILE, |shop| {
        shop.laptop.script(
            "for name in blog wiki; do
                mkdir -p $name/deploy
                sed '/^name:/d' shop/compose.yaml >$name/deploy/compose.yaml
                git -C $name init -q
                git -C $name add .
                git -C $name -c user.name=ann -c user.email=ann@example.org commit -qm $name
            done
            git clone -q blog clone",
        )?;
        let apply = |directory: &str, flags: &str| {
            let file = format!("{directory}/deploy/compose.yaml");
            shop.laptop.script(&format!("VERSION={directory} mezzo app apply -f {file} -w {flags}"))
        };

        apply("blog", "")?;
        apply("clone", "")?;
        assert_contains(&apply("wiki", "--force").unwrap_err().to_string(), "add --overwrite");
        ensure!(shop.exec("deploy/db", "echo $VERSION")? == "clone");
        apply("wiki", "--overwrite").map(drop)
    })
}

#[test]
fn apply_waits_for_the_running_release() -> Result<()> {
    // The first release runs until the test lets its check pass.
    let file = "
services:
  web: {<<: *base, environment: [VERSION], healthcheck: {test: 'test $$VERSION = 2 -o -e /tmp/go', interval: 1s, start_period: 5m}}
";
    Checkout::with(file, |shop| {
        let log = shop.laptop.script(
            "cd shop
            VERSION=1 mezzo app apply
            ! VERSION=2 mezzo app apply 2>&1
            VERSION=2 mezzo app apply --wait 2>log &
            until grep -q 'waiting until release 1' log; do kill -0 $!; sleep 0.1; done
            until mezzo exec web -- sh -c 'mkdir -p /tmp; touch /tmp/go'; do sleep 0.2; done
            wait $!",
        )?;
        assert_contains(&log, "with --wait, an apply waits for its turn");

        let releases = shop.laptop.rows(&["app", "versions", "/shop"])?;
        ensure!(
            releases.len() == 2 && releases.iter().all(|release| release["outcome"] == "succeeded")
        );
        Ok(())
    })
}

#[test]
fn waiting_apply_lets_the_running_release_stop_its_old_instances() -> Result<()> {
    // The first instance ends only after the test has seen the second apply wait.
    let file = r#"
services:
  web:
    <<: *base
    environment: [VERSION]
    command: [sh, -c, "[ $$VERSION != 1 ] || trap 'echo stopping' TERM; until [ -e /tmp/go ]; do sleep 0.1; done"]
    stop_grace_period: 5m
    deploy: {update_config: {order: start-first}}
"#;
    Checkout::with(file, |shop| {
        shop.laptop.script(
            "cd shop
            VERSION=1 mezzo app apply --wait
            old=$(mezzo ps --output json | jq -r '.[0].task_id')
            VERSION=2 mezzo app apply --wait >first 2>&1 &
            first=$!
            until grep -q '1 of 1 ready, 1 stopping' first; do kill -0 $first; sleep 0.1; done
            VERSION=3 mezzo app apply --wait 2>second &
            until grep -q 'waiting until release 2' second; do kill -0 $first; sleep 0.1; done
            mezzo exec $old -- sh -c 'mkdir -p /tmp; touch /tmp/go' || :
            wait $first
            wait $!",
        )?;
        Ok(())
    })
}
