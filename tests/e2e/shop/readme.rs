//! The README's commands for the shop, on `mezzo dev`.

use std::process::Command;

use anyhow::{Context, Result};
use mezzo_tests_harness::{binary, output};

use super::images::Images;
use crate::apps::dev::Dev;
use crate::images::succeeded;

const README: &str = include_str!("../../../README.md");

#[test]
fn commands_store_an_order() -> Result<()> {
    let (_, rest) = README.split_once("## Run a shop").context("the README has no shop")?;
    let section = rest.lines().take_while(|line| !line.starts_with('#'));
    let commands = section.filter_map(|line| line.strip_prefix("    "));
    let images = Images::publish()?;
    let directory = tempfile::tempdir()?;
    let _dev = Dev::start(&directory.path().join("dev"));

    let mut transcript = String::new();
    for command in commands {
        let mut shell = Command::new("bash");
        shell.arg("-c").arg(format!(r#"mezzo() {{ "$0" "$@"; }}; {command}"#));
        shell.arg(binary("mezzo")?);
        shell.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
        shell.env("DB_IMAGE", &images.database);
        shell.env("CLIENT_IMAGE", &images.web);
        shell.env("WEB_IMAGE", &images.web);
        shell.env("no_proxy", "*");
        transcript.push_str(&succeeded(&output(&mut shell)?));
    }

    assert!(transcript.contains("confirmed 42"), "{transcript}");
    assert!(transcript.ends_with("(1 row)"), "{transcript}");
    Ok(())
}
