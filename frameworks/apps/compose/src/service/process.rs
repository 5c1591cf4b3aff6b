//! The image, the command, the variables and the labels.

use mezzo_apps_model::{COMPOSE_SERVICE_LABEL, EnvValue, Labels, defaults};
use mezzo_types::ADDRESS_VARIABLES_SWITCH;

use super::Service;
use crate::env_file::{self, Format};
use crate::node::YamlNode;
use crate::variables::Variables;

pub(super) fn write(service: &mut Service<'_>) {
    let node = service.node;
    image(service);

    let mut arguments = Vec::new();
    let entrypoint = node.get("entrypoint");
    if let Some(words) = words(&entrypoint) {
        let mut words = words.into_iter();
        service.parameter("entrypoint", words.next().unwrap_or_default(), &entrypoint);
        arguments.extend(words);
    }

    let command = node.get("command");
    match words(&command) {
        Some(words) if words.is_empty() && entrypoint.value.is_null() => command.warn(
            "is empty, so the image's command applies; set `entrypoint` to remove that command",
        ),
        words => arguments.extend(words.unwrap_or_default()),
    }
    service.definition.args = Some(arguments);

    service.definition.task_kill_grace_period_seconds = node.get("stop_grace_period").seconds();

    environment(service);
    labels(service);
}

/// Writes the registry's image. `service_images` later replaces it for a service that gets a build.
fn image(service: &mut Service<'_>) {
    let node = service.node;
    let image = node.get("image").text().filter(|name| !name.is_empty());
    let has_build = !node.get("build").value.is_null();
    if image.is_none() && !has_build {
        node.get("image").error("is missing; name an image, or add `build`");
    }

    // With a placeholder, the scheduler can check the other settings.
    let docker = &mut service.definition.container.docker;
    docker.image = Some(image.unwrap_or_else(|| "missing".to_owned()));
    match node.get("pull_policy").text().as_deref() {
        None | Some("missing" | "if_not_present" | "build" | "never") => {}
        Some("always") => docker.force_pull_image = Some(true),
        Some(_) => node.ignore(&["pull_policy"], "only `apply --pull` takes a newer image"),
    }
}

/// Reads a list of words, or splits a string as a shell would.
fn words(node: &YamlNode<'_>) -> Option<Vec<String>> {
    if node.value.is_array() {
        return Some(node.texts());
    }

    // Hide `#` from shlex, because it starts no comment in Compose.
    let Some(words) = shlex::split(&node.text()?.replace('#', "\0")) else {
        return node.fail("lacks a closing quote");
    };

    // Docker drops the rest of such a command without a word.
    if let Some(operator) = words
        .iter()
        .find(|word| matches!(word.as_str(), "&&" | "||" | "|" | ">" | ">>" | "<" | "&"))
    {
        return node.fail(format!(
            "contains '{operator}', but no shell runs it; use `sh -c '…'`, or a list of words"
        ));
    }

    Some(words.iter().map(|word| word.replace('\0', "#")).collect())
}

fn environment(service: &mut Service<'_>) {
    let project = service.project;
    let node = service.node.get("environment");
    let own = node.pairs();
    let mut outer =
        Variables::from_iter(own.iter().cloned().filter_map(|(name, value)| Some((name, value?))));
    outer.extend(project.variables.clone());

    let mut variables = Variables::new();
    for entry in service.node.get("env_file").items() {
        read_env_file(service, &entry, &outer, &mut variables);
    }

    for (name, value) in own {
        match value.or_else(|| project.variables.get(&name).cloned()) {
            Some(value) => variables.insert(name, value),
            None => variables.remove(&name),
        };
    }

    let switch = variables.entry(ADDRESS_VARIABLES_SWITCH.to_owned());
    switch.or_insert(defaults::COMPOSE_ADDRESS_VARIABLES.to_string());
    service.definition.env =
        variables.into_iter().map(|(name, value)| (name, EnvValue::Text(value))).collect();
}

fn read_env_file(
    service: &mut Service<'_>,
    entry: &YamlNode<'_>,
    outer: &Variables,
    target: &mut Variables,
) {
    let is_long = entry.value.is_object();
    let is_optional = is_long && entry.get("required").boolean() == Some(false);
    let is_raw = is_long && entry.get("format").choice(&["raw"]).is_some();
    let path = if is_long { entry.get("path").required().text() } else { entry.text() };
    let Some(file) = path.map(|path| service.project.local_path(&path)) else { return };

    if !is_optional || file.exists() {
        env_file::read(
            &file,
            if is_raw { Format::Raw } else { Format::Default },
            entry,
            outer,
            target,
        );
        service.output.uploads.insert(file);
    }
}

fn labels(service: &mut Service<'_>) {
    let mut labels = Labels::new();
    for node in [service.node.get("labels"), service.node.get("deploy").get("labels")] {
        node.report.warn_of_variables_in_labels(&node.path);
        for (name, value) in node.pairs() {
            if name.starts_with("traefik.") {
                node.warn(
                    "Traefik's labels create no route; pass --route SERVICE=URL, and remove them",
                );
            }
            labels.insert(name, value.unwrap_or_default());
        }
    }
    labels.insert(COMPOSE_SERVICE_LABEL.to_owned(), service.name.to_owned());
    service.definition.labels = labels;
}
