//! The paths that a Compose file mounts, through several releases.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{output, retry};

use crate::compose::checkout::Checkout;
use crate::images::succeeded;

const WITH_DIRECTORY: &str = "services: {web: {<<: *base, volumes: ['./files:/files']}}";
const WITH_MIGRATION: &str = r#"
services:
  migrate:
    <<: *base
    command: sh -c 'wc -c </db/table >>/db/runs'
    restart: "no"
    volumes: ["./db:/db"]
  web:
    <<: *base
    command: sh -c 'cp /db/runs /seen; exec httpd -f'
    volumes: ["./db:/db"]
    expose: [80]
    healthcheck: {test: test -s /seen, interval: 1s}
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-mezzo: {minHealthyTime: 0, routes: [http://shop.example.org]}
"#;

#[test]
fn release_changes_and_deletes_only_delivered_files() -> Result<()> {
    Checkout::with(WITH_DIRECTORY, |shop| {
        shop.write("files/changed", "first\n")?;
        shop.write("files/deleted", "first\n")?;
        shop.apply(&[])?;
        shop.exec("web", "echo task >/files/own")?;

        shop.write("files/changed", "second\n")?;
        fs::remove_file(shop.path("files/deleted"))?;
        shop.apply(&[])?;
        assert_eq!(shop.exec("web", "cd /files; grep . *")?, "changed:second own:task");

        shop.write("files/own", "local\n")?;
        assert!(shop.apply(&[])?.contains("the local changes may not have arrived"));
        Ok(())
    })
}

#[test]
fn database_that_changed_on_both_sides_is_replaced_only_on_request() -> Result<()> {
    Checkout::with(WITH_DIRECTORY, |shop| {
        let script = r"cp --parents /usr/bin/sqlite3 $(ldd /usr/bin/sqlite3 | grep -o '/\S*') .";
        let image = shop.registry.push_busybox("sqlite", script, &[])?;
        shop.laptop.set_variable("IMAGE", &image);
        let local = shop.path("files/app.db");
        let remote = |sql: &str| shop.exec("web", &format!("sqlite3 /files/app.db '{sql}'"));

        fs::create_dir(shop.path("files"))?;
        sqlite(&local, "create table orders (number); insert into orders values (1)")?;
        shop.apply(&[])?;

        // This release may begin before the agent reports the task's change.
        sqlite(&local, "insert into orders values (2)")?;
        remote("insert into orders values (3)")?;
        shop.apply(&[])?;
        assert_eq!(remote("select * from orders")?, "1 3");

        sqlite(&local, "insert into orders values (4)")?;
        retry("the warning", || {
            let plan = shop.apply(&["--dry-run"])?;
            ensure!(plan.contains("changes are not sent") && plan.contains("web: unchanged"));
            Ok(())
        })?;

        shop.apply(&["--send", "./files"])?;
        remote("insert into orders values (5)")?;
        shop.laptop.run(&["app", "restart", "web", "--wait"])?;
        assert_eq!(remote("select * from orders")?, "1 2 4 5");

        assert_eq!(take_replaced_files(shop, "sqlite3 1/app.db 'select * from orders'")?, "1\n3\n");
        Ok(())
    })
}

#[test]
fn write_to_a_mounted_file_survives_its_replacement() -> Result<()> {
    Checkout::with(WITH_DIRECTORY, |shop| {
        shop.write("files/key", "first")?;
        shop.apply(&[])?;
        create_app(shop, "proxy", "./files:/key:subpath=key --allow-second-writer")?;

        shop.write("files/key", "second")?;
        shop.apply(&[])?;
        shop.exec("proxy", "printf late >/key")?;
        assert_eq!(take_replaced_files(shop, "cat 1/key")?, "late");
        Ok(())
    })
}

fn create_app(shop: &Checkout, name: &str, mount: &str) -> Result<String> {
    let flags = format!("--image $IMAGE --mount {mount} --min-healthy-time 0s --wait");
    shop.laptop.script(&format!("mezzo app create /shop/{name} {flags} -- sleep 1d"))
}

/// Moves the replaced files of `./files` to the laptop, and runs `script` in their directory.
fn take_replaced_files(shop: &Checkout, script: &str) -> Result<String> {
    create_app(shop, "old", "./files:/old:subpath=.mezzo-replaced")?;
    shop.laptop.script("mezzo cp old:/old .")?;
    shop.exec("old", "rm -r /old/*")?;
    shop.laptop.script("mezzo app rm old")?;
    shop.laptop.script(&format!("cd old; {script}"))
}

#[test]
fn large_directory_arrives_before_the_first_job_runs() -> Result<()> {
    Checkout::with(WITH_MIGRATION, |shop| {
        shop.write("db/table", &"x".repeat(3_000_000))?;
        assert!(shop.apply(&[]).unwrap_err().to_string().contains("`--send ./db`"));

        shop.apply(&["--send", "./db", "--no-start"])?;
        assert!(shop.exec("web", "true").is_err());
        shop.apply(&[])?;
        assert_eq!(shop.exec("web", "cat /seen")?, "3000000");

        shop.write("db/table", &"x".repeat(2_000_000))?;
        assert!(shop.apply(&["--send", "./db"]).unwrap_err().to_string().contains("--force"));
        shop.write("db/runs", "sent")?;
        shop.apply(&["--send", "./db", "--force"])?;
        assert_eq!(shop.exec("web", "wc -c </db/table")?, "2000000");
        Ok(())
    })
}

#[test]
fn data_stays_in_place_when_its_parent_is_mounted() -> Result<()> {
    let file = "services: {web: {<<: *base, user: app, volumes: [$MOUNT, './acme.json:/acme']}}";
    Checkout::with(file, |shop| {
        shop.write("acme.json", "")?;
        shop.laptop.set_variable("MOUNT", "./data/db:/data/db");
        shop.apply(&[])?;
        shop.exec("web", "echo kept | tee /data/db/table /acme")?;

        for mount in ["./data:/data:ro", "./data:/data", "./data:/data:ro"] {
            shop.laptop.set_variable("MOUNT", mount);
            shop.apply(&[])?;
            assert_eq!(shop.exec("web", "cat /data/db/table /acme")?, "kept kept", "{mount}");
        }
        Ok(())
    })
}

#[test]
fn host_path_runs_only_on_the_agent_that_allows_it() -> Result<()> {
    let file = "services: {web: {<<: *base, scale: 2, volumes: ['/usr/share/doc:/doc:ro']}}";
    Checkout::with(file, |shop| {
        assert!(shop.apply(&[]).unwrap_err().to_string().contains("doc is not allowed"));

        shop.add_agent(&[("MEZZO_ALLOWED_HOST_PATHS", "/usr/share/doc:ro")])?;
        shop.apply(&[])?;
        let launches = shop.laptop.rows(&["ps", "--all"])?;
        assert_eq!(launches.len(), 2, "{launches:#?}");
        Ok(())
    })
}

#[test]
fn app_and_job_share_a_volume_through_flags() -> Result<()> {
    Checkout::with("", |shop| {
        let run = |line: &str| shop.laptop.run(&Vec::from_iter(line.split(' ')));
        run("job create fill --mount data:out --wait -- touch out/report")?;
        run("app create web --mount data:in:ro --min-healthy-time 0s --wait -- sleep 1000")?;
        assert_eq!(shop.exec("web", "ls in")?, "report");

        run("app update web --mount-rm in --mount data:other --wait")?;
        assert_eq!(shop.exec("web", "test ! -e in; ls other")?, "report");
        Ok(())
    })
}

fn sqlite(database: &Path, sql: &str) -> Result<()> {
    succeeded(&output(Command::new("sqlite3").arg(database).arg(sql))?);
    Ok(())
}
