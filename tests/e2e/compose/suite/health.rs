//! Health checks, and their effects on restarts, dependents and traffic.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;
use serde_json::json;

use super::testbed::{on_both, on_mezzo};

const FAILING_CHECKS: &str = r#"
x-check: &check
  test: test ! -e /tmp/broken || ! report check failed
  interval: 1s
  retries: 2
services:
  client: *base
  db:
    <<: *base
    command: [report db start; serve db]
    restart: always
    healthcheck: *check
  swarm:
    <<: *base
    command: [report swarm start; sleep 1000]
    healthcheck: {<<: *check, test: test ! -e /tmp/broken}
    deploy: {update_config: {order: stop-first}}
"#;

const SLOW_MIGRATION: &str = r#"
volumes: {data: }
services:
  db:
    <<: *base
    command:
      - |
        report db start $VERSION
        if [ $VERSION = 2 ]; then
          until [ -e /data/finish ]; do sleep 0.2; done
          report db migrated
        fi
        touch /tmp/ok
        sleep 1000
    restart: always
    volumes: ["data:/data"]
    healthcheck: {test: test -e /tmp/ok, interval: 1s, retries: 5}
    x-mezzo: {progressDeadline: "${DEADLINE:-10m}"}
"#;

/// As in a replica set, `db` becomes healthy only after `setup` has connected. The check's command
/// is in the image.
const CONDITIONS: &str = r#"
services:
  db:
    <<: *base
    image: $REGISTRY/db
    command: [sleep 1000 | nc -l -p 80 >/tmp/members]
    healthcheck: {interval: 1s, start_period: 5m}
  setup:
    <<: *base
    command:
      - sleep 15; report order setup; until echo a | nc -w 2 db 80; do sleep 1; done; sleep 1000
    depends_on: [db]
  web:
    <<: *base
    command: [report order web; sleep 1000]
    depends_on: {db: {condition: service_healthy}}
"#;

/// The replicas call themselves `a` and `b`. Each is healthy while a file has its name.
const REPLICAS: &str = r#"
volumes: {healthy: }
services:
  client: {<<: *base, volumes: ["healthy:/healthy"]}
  web:
    <<: *base
    command: [mkdir /healthy/taken && serve a || serve b]
    volumes: ["healthy:/healthy"]
    healthcheck: {test: test -e /healthy/$$(cat /srv/index.html), interval: 1s, retries: 1}
    deploy: {replicas: 2}
"#;

#[test]
fn unhealthy_service_keeps_running_and_serves_its_peers() -> Result<()> {
    on_both(FAILING_CHECKS, |bed| {
        bed.up("--wait")?;
        bed.exec("db", "touch /tmp/broken")?;
        bed.exec("swarm", "touch /tmp/broken")?;
        bed.witness.wait_for("check", 8)?;

        // On Mezzo, `update_config` selects Swarm's policies.
        let starts: &[&str] = if bed.is_mezzo() { &["start", "start"] } else { &["start"] };
        bed.witness.expect("swarm", starts)?;
        bed.expect_output("client", "wget -qO- db", "db")?;
        bed.witness.expect("db", &["start"])
    })
}

#[test]
fn slow_migration_fails_the_wait_and_still_finishes() -> Result<()> {
    on_both(SLOW_MIGRATION, |bed| {
        bed.up("--wait")?;

        bed.laptop.set_variable("VERSION", "2");
        bed.laptop.set_variable("DEADLINE", "15s");
        ensure!(bed.up("--wait").is_err(), "the wait ended before the migration");

        bed.expect_output("db", "touch /data/finish", "")?;
        bed.witness.expect("db", &["start 1", "start 2", "migrated"])?;
        retry("a healthy project", || bed.up("--wait"))?;
        bed.witness.expect("db", &["start 1", "start 2", "migrated"])
    })
}

#[test]
fn only_service_healthy_waits_for_the_check_of_the_image() -> Result<()> {
    on_both(CONDITIONS, |bed| {
        bed.push_image("db", "", &[])?;
        let check = json!({"Test": ["CMD-SHELL", "test -s /tmp/members"]});
        bed.registry.amend("db", "Healthcheck", check)?;

        bed.up("--wait")?;
        bed.witness.expect("order", &["setup", "web"])
    })
}

#[test]
fn name_leads_to_healthy_replicas_or_else_to_all() -> Result<()> {
    on_mezzo(REPLICAS, |bed| {
        let pages = "for i in $(seq 30); do wget -qO- web || echo failed; done | sort -u";
        bed.up("")?;
        bed.expect_output("client", pages, "a b")?;

        bed.exec("client", "touch /healthy/b")?;
        bed.expect_output("client", pages, "b")?;

        bed.exec("client", "rm /healthy/b")?;
        bed.expect_output("client", pages, "a b")
    })
}
