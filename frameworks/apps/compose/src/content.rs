//! The entries of the top-level keys `secrets` and `configs`.

use std::path::PathBuf;

use crate::node::YamlNode;
use crate::project::ComposeProject;

/// A secret or config. Its file or variable must exist only if an active service uses it.
pub(crate) struct Content<'a> {
    pub node: YamlNode<'a>,
    pub file: Option<String>,
    variable: Option<String>,
    text: Option<String>,
    is_external: bool,
    name: Option<String>,
}

pub(crate) enum ContentSource {
    File(PathBuf),
    Text(String),
    /// The name of a stored secret.
    External(String),
}

impl<'a> Content<'a> {
    pub fn read(node: YamlNode<'a>) -> Content<'a> {
        node.accept(&["labels"]);
        node.refuse(&["driver", "driver_opts"], "use `external: true` and `mezzo secret set`");
        node.refuse(&["template_driver"], "use x-mezzo.files with `template: true`");

        let (is_external, name) = external_and_name(&node);
        Content {
            file: node.get("file").text(),
            variable: node.get("environment").text(),
            text: node.get("content").text(),
            is_external,
            name,
            node,
        }
    }

    /// Returns the source of the entry with this key.
    pub fn source(&self, key: &str, project: &ComposeProject<'_>) -> Option<ContentSource> {
        match (&self.file, &self.variable, &self.text, self.is_external) {
            (Some(file), None, None, false) => Some(ContentSource::File(project.local_path(file))),
            (None, Some(name), None, false) => match project.variables.get(name) {
                Some(value) => Some(ContentSource::Text(value.clone())),
                None => self
                    .node
                    .fail(format!("the variable {name} is not set; export it, or set it in .env")),
            },
            (None, None, Some(text), false) => Some(ContentSource::Text(text.clone())),
            (None, None, None, true) => {
                Some(ContentSource::External(self.name.as_deref().unwrap_or(key).to_owned()))
            }
            _ => self.node.fail("needs exactly one of file, environment, content and external"),
        }
    }
}

/// Reads `external` and `name`, also in the old notation `external: {name: NAME}`.
pub(crate) fn external_and_name(node: &YamlNode<'_>) -> (bool, Option<String>) {
    let external = node.get("external");
    let name = node.get("name");
    if external.value.is_object() {
        return (true, name.or(external.get("name")).text());
    }
    (external.is_true(), name.text())
}
