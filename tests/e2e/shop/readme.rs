//! The README's commands for the shop, on `mezzo dev`.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::process::Command;

use anyhow::{Context, Result};
use mezzo_tests_harness::{BackupTools, BuildTools, S3Server, binary, output};

use super::images::Images;
use crate::apps::dev::{Dev, mezzo};
use crate::images::succeeded;

const README: &str = include_str!("../../../README.md");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples");
const COUNT_ORDERS: &str =
    "mezzo exec /shop/db -- psql -U postgres -Atc 'select count(*) from orders'";

#[test]
fn commands_store_an_order_and_restore_it() -> Result<()> {
    let (_, rest) = README.split_once("## Run a shop").context("the README has no shop")?;
    let section = rest.lines().take_while(|line| !line.starts_with('#'));
    let commands = section.filter_map(|line| line.strip_prefix("    "));

    let images = Images::publish()?;
    let tools = BackupTools::install()?;
    let s3 = S3Server::start(&tools, Ipv4Addr::LOCALHOST)?;
    let storage = format!("--endpoint {} --access-key {}", s3.endpoint(), S3Server::ACCESS_KEY);

    let directory = tempfile::tempdir()?;
    symlink(EXAMPLES, directory.path().join("examples"))?;
    fs::write(directory.path().join("secret-key.txt"), S3Server::SECRET_KEY)?;
    let mut dev = mezzo(&["dev", "--resources=cpus:8;mem:4096;disk:4096", "--data-dir"]);
    dev.arg(directory.path().join("dev")).env("MEZZO_RESTIC", tools.restic_package());
    dev.env("MEZZO_BUILD_PACKAGES", BuildTools::install()?.packages());
    dev.env("MEZZO_REGISTRY_HOSTS_DIR", images.registry.mirror_docker_hub()?);
    let _dev = Dev::spawn(&mut dev);

    let run = |command: &str| -> Result<String> {
        let command = command.replace("--endpoint URL --access-key ID", &storage);
        let mut shell = Command::new("bash");
        shell.arg("-c").arg(format!(r#"mezzo() {{ "$0" "$@"; }}; {command}"#));
        shell.arg(binary("mezzo")?).current_dir(&directory);
        shell.env("DB_IMAGE", &images.database);
        shell.env("WEB_IMAGE", &images.web);
        shell.env("no_proxy", "*");
        // A new password of backups waits beside this file.
        shell.env("MEZZO_CONTEXTS_FILE", directory.path().join("contexts.yaml"));
        Ok(succeeded(&output(&mut shell)?))
    };

    let transcript = commands.map(run).collect::<Result<String>>()?;
    for expected in ["confirmed 42", "(1 row)", "restored data of /shop"] {
        assert!(transcript.contains(expected), "{transcript}");
    }
    assert_eq!(run(COUNT_ORDERS)?, "1");
    Ok(())
}
