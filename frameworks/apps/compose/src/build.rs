//! Reads the key `build` of a service, in the short or the long notation.
//!
//! - `args`: an argument without a value takes the variable of its name, or else the Dockerfile's
//!   default.
//! - `secrets`: only those with `file` or `environment`; `target` is the id. They are not stored.
//! - `additional_contexts`: local directories and `docker-image://IMAGE`, but not `service:NAME`.
//! - `no_cache`, `pull`: each `apply` builds, and the services restart if the result differs.
//! - `platforms`: must include the platform of the building agent, which is the only platform
//!   built.
//! - `tags`: further names for the `image` of other services. Nothing is pushed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mezzo_builds::{Build, BuildSecret, Dockerfile, NamedContext, SecretSource};

use crate::content::ContentSource;
use crate::loader::is_remote;
use crate::node::YamlNode;
use crate::planned_image::image_name;
use crate::project::ComposeProject;

const IMAGE_SCHEME: &str = "docker-image://";
const SERVICE_SCHEME: &str = "service:";

/// Keys without which the image would be wrong, with their remedies.
const REFUSED: &[(&[&str], &str)] = &[
    (&["ssh"], "pass a key or a token in build.secrets"),
    (&["privileged", "entitlements"], "remove it, because a build has no privileges on its agent"),
    (&["isolation"], "remove it, because agents build only Linux images"),
    (&["extra_hosts"], "use names that DNS knows, or addresses"),
    (&["no_cache_filter"], "use `no_cache`, or change an argument of that stage"),
];

/// Keys with the reasons why they have no effect.
const IGNORED: &[(&[&str], &str)] = &[
    (&["cache_from", "cache_to"], "the agents keep a cache for each role"),
    (&["provenance", "sbom"], "built images have no attestations"),
    (&["shm_size", "ulimits"], "all builds have the same limits"),
];

/// Returns whether the value of a context is a path, and not an image, a service or a URL.
pub(crate) fn is_path(context: &str) -> bool {
    !is_remote(context) && !context.starts_with(SERVICE_SCHEME)
}

/// Reads the `build` of the service `name`.
pub(crate) fn read(project: &ComposeProject<'_>, name: &str, node: &YamlNode<'_>) -> Build {
    let name = image_name(&project.name, name);
    if !node.value.is_object() {
        let context = directory(project, &node.text().unwrap_or_default(), node);
        return Build { name, context, ..Build::default() };
    }

    report_unsupported(node);
    // The tags only name the image for other services.
    node.get("tags").texts();

    let context = node.get("context");
    let context = directory(project, &context.text().unwrap_or_default(), &context);
    let labels = node.get("labels").pairs().into_iter();
    Build {
        name,
        dockerfile: dockerfile(node, &context),
        context,
        args: arguments(project, &node.get("args")),
        labels: labels.map(|(name, value)| (name, value.unwrap_or_default())).collect(),
        target: node.get("target").text().filter(|target| !target.is_empty()),
        secrets: node
            .get("secrets")
            .items()
            .iter()
            .filter_map(|item| secret(project, item))
            .collect(),
        contexts: named_contexts(project, &node.get("additional_contexts")),
        platforms: node.get("platforms").texts(),
        no_cache: node.get("no_cache").is_true(),
        pull: node.get("pull").is_true(),
    }
}

fn report_unsupported(node: &YamlNode<'_>) {
    for (keys, remedy) in REFUSED {
        node.refuse(keys, remedy);
    }
    for (keys, reason) in IGNORED {
        node.ignore(keys, reason);
    }

    match node.get("network").text().as_deref() {
        None | Some("default") => {}
        Some("none") => node.refuse(&["network"], "a build always has a network, so remove it"),
        Some(_) => node.ignore(&["network"], "each build has its own network"),
    }
}

/// Resolves a context. The empty text stands for the project's directory.
fn directory(project: &ComposeProject<'_>, text: &str, origin: &YamlNode<'_>) -> PathBuf {
    let path = project.local_path(text);
    if is_remote(text) {
        origin.error(format!("{text} is remote; download it, and name the local directory"));
    } else if !path.is_dir() {
        origin.error(format!("{} is not a directory", path.display()));
    }
    path
}

fn dockerfile(node: &YamlNode<'_>, context: &Path) -> Dockerfile {
    let inline = node.get("dockerfile_inline");
    match (node.get("dockerfile").text(), inline.text()) {
        (None, None) => Dockerfile::Default,
        (Some(path), None) => Dockerfile::Path(context.join(path)),
        (None, Some(text)) => Dockerfile::Inline(text),
        (Some(_), Some(_)) => {
            inline.error("cannot be combined with `dockerfile`; remove one of the keys");
            Dockerfile::Default
        }
    }
}

/// An argument without a value takes the variable of its name, or else the Dockerfile's default.
fn arguments(project: &ComposeProject<'_>, node: &YamlNode<'_>) -> BTreeMap<String, String> {
    let mut arguments = BTreeMap::new();
    for (name, value) in node.pairs() {
        if let Some(value) = value.or_else(|| project.variables.get(&name).cloned()) {
            arguments.insert(name, value);
        }
    }
    arguments
}

/// Reads an item of `secrets`, and returns the secret with the id that the Dockerfile uses.
fn secret(project: &ComposeProject<'_>, item: &YamlNode<'_>) -> Option<(String, SecretSource)> {
    let mut source = item.clone();
    let mut target = None;
    if item.value.is_object() {
        item.ignore(&["uid", "gid", "mode"], "the options of `RUN --mount=type=secret` apply");
        source = item.get("source").required();
        target = item.get("target").text();
    }

    let key = source.text()?;
    let Some(content) = project.secrets.get(&key) else {
        return source.fail(format!("'{key}' must be declared at the top level of the file"));
    };

    let value = match content.source(&key, project)? {
        ContentSource::File(path) => SecretSource::File(path),
        ContentSource::Text(text) => SecretSource::Value(BuildSecret(text.into_bytes())),
        ContentSource::External(_) => {
            return source.fail(format!(
                "'{key}' is external, but a build reads no stored secret; use `file` or `environment`"
            ));
        }
    };
    Some((target.unwrap_or(key), value))
}

fn named_contexts(
    project: &ComposeProject<'_>,
    node: &YamlNode<'_>,
) -> BTreeMap<String, NamedContext> {
    let mut contexts = BTreeMap::new();
    for (name, value) in node.pairs() {
        let Some(text) = value else {
            node.error(format!("'{name}' needs a directory, or {IMAGE_SCHEME}IMAGE"));
            continue;
        };

        if let Some(image) = text.strip_prefix(IMAGE_SCHEME) {
            contexts.insert(name, NamedContext::Image(image.to_owned()));
        } else if text.starts_with(SERVICE_SCHEME) {
            node.error(format!(
                "a build cannot start from {text}; put both images into one Dockerfile, and choose \
                 their stages with `target`"
            ));
        } else {
            contexts.insert(name, NamedContext::Directory(directory(project, &text, node)));
        }
    }
    contexts
}
