//! Compares our reading of the files in `files` and `projects` with that of Docker Compose.
//!
//! `docker-compose config` resolves variables, anchors, files of variables and short notations. Its
//! output must translate into the same definitions as the original. The main fields are also
//! compared directly.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use mezzo_apps_compose::{
    DefaultFiles, Options, ServiceDefinition, Translation, translate, yaml_documents,
};
use mezzo_tests_harness::{installed, output};
use mezzo_types::ADDRESS_VARIABLES_SWITCH;
use serde_json::{Value, json};

use crate::images::succeeded;

const SHELL: [(&str, &str); 3] =
    [("FROM_SHELL", "shell"), ("OVERRIDDEN", "by shell"), ("EMPTY", "")];

#[test]
fn reading_agrees_with_docker_compose() -> Result<()> {
    let program = docker_compose()?;
    let options = options_in(tests_directory().join("compose/files"));
    let mut files =
        Vec::from_iter(fs::read_dir(&options.directory)?.flatten().map(|entry| entry.path()));
    files.retain(|file| file.extension().is_some_and(|ending| ending == "yaml"));
    assert!(files.len() >= 20);

    for file in files {
        println!("{}", file.display());
        let ours = read(&[fs::read_to_string(&file)?], &options)?;
        assert_agrees(&program, &ours, &[format!("--file={}", file.display())], &options)?;
    }
    Ok(())
}

/// Both programs find the files of each project themselves.
#[test]
fn merging_agrees_with_docker_compose() -> Result<()> {
    let program = docker_compose()?;
    for name in ["extends", "include", "listed", "override"] {
        println!("{name}");
        let options = options_in(tests_directory().join("compose/projects").join(name));
        let found = DefaultFiles::find(&options.directory, &options.environment, &[])
            .context("no Compose file")?;

        let texts: Vec<String> =
            found.compose_files.iter().map(fs::read_to_string).collect::<Result<_, _>>()?;
        assert_agrees(&program, &read(&texts, &options)?, &[], &options)?;
    }
    Ok(())
}

pub(super) fn tests_directory() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn docker_compose() -> Result<PathBuf> {
    let tools = installed("compose", &tests_directory().join("apps/install_tools.sh"))?;
    Ok(tools.join("bin/docker-compose"))
}

fn options_in(directory: PathBuf) -> Options {
    let environment = SHELL.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Options { directory, environment, ..Options::default() }
}

/// Compares a translation with the output of `docker-compose FLAGS config`.
fn assert_agrees(
    program: &Path,
    ours: &Translation,
    flags: &[String],
    options: &Options,
) -> Result<()> {
    let config = |format: &str| {
        let mut command = Command::new(program);
        command.current_dir(&options.directory).env_clear().envs(SHELL);
        command.args(flags).args(["config", "--format", format]);
        output(&mut command).map(|output| succeeded(&output))
    };

    // Reading Docker Compose's normalized output must give the same result as the original.
    let json = config("json")?;
    for text in [json.clone(), config("yaml")?] {
        let theirs = read(&[text], options)?;
        assert_eq!(ours.definitions, theirs.definitions);
        assert_eq!(ours.secrets, theirs.secrets);
    }

    let reference: Value = serde_json::from_str(&json.replace("$$", "$"))?;
    for app in ours.definitions.iter().map(ServiceDefinition::json) {
        let name = app["labels"]["com.docker.compose.service"].as_str().unwrap_or_default();
        compare(app, &reference["services"][name]);
    }
    Ok(())
}

fn read(texts: &[String], options: &Options) -> Result<Translation> {
    let mut documents = Vec::new();
    for text in texts {
        documents.extend(yaml_documents(text)?);
    }

    let translation = translate(documents, options);
    assert!(translation.messages.errors.is_empty(), "{:#?}", translation.messages.errors);
    Ok(translation)
}

fn compare(app: &Value, service: &Value) {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    assert_eq!(app["container"]["docker"]["image"], service["image"]);
    let arguments =
        items(&service["entrypoint"]).into_iter().skip(1).chain(items(&service["command"]));
    assert_eq!(app["args"], Value::from_iter(arguments));

    let mut variables = service["environment"].as_object().cloned().unwrap_or_default();
    variables.retain(|_, value| !value.is_null());
    variables.insert(ADDRESS_VARIABLES_SWITCH.to_owned(), json!("false"));
    assert_eq!(app["env"], json!(variables));

    let mappings = items(&app["container"]["portMappings"]);
    for port in items(&service["ports"]) {
        assert!(
            mappings.iter().any(|mapping| mapping["containerPort"] == port["target"]),
            "{port}"
        );
    }

    let dependencies = service["depends_on"].as_object().map_or(0, |entries| entries.len());
    assert_eq!(items(&app["dependencies"]).len(), dependencies);
}
