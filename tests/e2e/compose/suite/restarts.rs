//! Restart policies and one-off services.

use anyhow::Result;

use super::testbed::{on_both, on_mezzo};

const POLICIES: &str = r#"
services:
  always: {<<: *base, restart: always, command: [report always exit]}
  unless-stopped: {<<: *base, restart: unless-stopped, command: [report unless-stopped exit]}
  on-failure-0: {<<: *base, restart: on-failure, command: [report on-failure-0 exit]}
  on-failure-1: {<<: *base, restart: on-failure, command: [report on-failure-1 exit; exit 1]}
  two-retries: {<<: *base, restart: "on-failure:2", command: [report two-retries exit; exit 1]}
  default-0: {<<: *base, command: [report default-0 exit]}
  default-1: {<<: *base, command: [report default-1 exit; exit 1]}
  never-0: {<<: *base, restart: "no", command: [report never-0 exit]}
  never-1: {<<: *base, restart: "no", command: [report never-1 exit; exit 1]}
"#;

const ONE_OFF: &str = r#"
volumes: {data: }
services:
  db:
    <<: *base
    environment: {VERSION: "${DB_VERSION:-1}"}
  seed:
    <<: *base
    command: [report seed $VERSION]
    depends_on: [db]
  migrate:
    <<: *base
    command: [sleep 2; echo schema $VERSION >/data/schema; report migrate $VERSION]
    volumes: ["data:/data"]
    depends_on: [db]
  web:
    <<: *base
    command: [report web $VERSION with $$(cat /data/schema); sleep 1000]
    volumes: ["data:/data"]
    depends_on:
      seed: {condition: service_started}
      migrate: {condition: service_completed_successfully}
"#;

const WITHOUT_RESTARTS: &str = r#"
services:
  server: {<<: *base, restart: "no", command: [report server start; sleep 1000]}
  seed: {<<: *base, restart: "no", command: [report seed start]}
  yearly:
    <<: *base
    command: [report yearly start]
    x-mezzo: {job: {schedule: {cron: "@yearly"}}}
"#;

#[test]
fn restart_policy_and_exit_code_decide_about_restart() -> Result<()> {
    on_both(POLICIES, |bed| {
        bed.up("")?;
        for service in ["always", "unless-stopped", "on-failure-1"] {
            bed.witness.wait_for(service, 5)?;
        }

        // The other services have had the time for as many starts.
        bed.witness.expect("two-retries", &["exit"; 3])?;
        for service in ["on-failure-0", "default-0", "never-0", "never-1"] {
            bed.witness.expect(service, &["exit"])?;
        }

        // Unlike Docker, a cluster restarts a failed service unless the file forbids that.
        if bed.is_mezzo() {
            bed.witness.wait_for("default-1", 5).map(drop)
        } else {
            bed.witness.expect("default-1", &["exit"])
        }
    })
}

#[test]
fn one_off_services_run_once_for_each_change_of_theirs_or_of_a_dependency() -> Result<()> {
    on_both(ONE_OFF, |bed| {
        // Docker's `--wait` takes the exit of `seed` for a failure.
        let flags = if bed.is_mezzo() { "--wait" } else { "" };
        bed.up(flags)?;
        bed.witness.expect("web", &["1 with schema 1"])?;

        bed.laptop.set_variable("VERSION", "2");
        bed.up(flags)?;
        bed.witness.expect("web", &["1 with schema 1", "2 with schema 2"])?;
        bed.witness.expect("seed", &["1", "2"])?;

        bed.laptop.set_variable("DB_VERSION", "2");
        bed.up(flags)?;
        bed.witness.expect("seed", &["1", "2", "2"])?;
        bed.witness.expect("migrate", &["1", "2", "2"])?;

        // Docker runs one-off services again even if nothing has changed.
        bed.up(flags)?;
        let runs: &[&str] = if bed.is_mezzo() { &["1", "2", "2"] } else { &["1", "2", "2", "2"] };
        bed.witness.expect("seed", runs)?;
        bed.witness.expect("migrate", runs)
    })
}

#[test]
fn reboot_restarts_only_the_services_that_were_running() -> Result<()> {
    on_mezzo(WITHOUT_RESTARTS, |bed| {
        bed.up("--wait")?;
        bed.witness.expect("seed", &["start"])?;

        bed.reboot()?;
        bed.witness.expect("server", &["start", "start"])?;
        bed.up("--wait")?;
        bed.witness.expect("seed", &["start"])?;
        bed.witness.expect("yearly", &[])
    })
}
