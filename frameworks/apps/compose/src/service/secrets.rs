//! A service's `secrets` and `configs`.
//!
//! A secret is stored as `compose/GROUP/NAME`, and a new value restarts its services. `uid` and
//! `gid` apply as in Swarm: if only one is set, the other is 0. Without both, the file belongs to
//! the service's user.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mezzo_apps_model::{ConfigFile, ContainerVolume, FileMode, FileOwner};
use mezzo_types::{FileRequest, SECRET_BYTES_MAX, SecretName};

use super::Service;
use super::copies::LocalCopy;
use crate::content::{Content, ContentSource};
use crate::local::{self, Tree};
use crate::node::YamlNode;

/// An item of `secrets` or `configs`.
struct Reference<'a> {
    key: String,
    content: &'a Content<'a>,
    target: String,
    mode: Option<FileMode>,
    owner: Option<FileOwner>,
}

pub(super) fn write(service: &mut Service<'_>) {
    let project = service.project;
    for item in service.node.get("secrets").items() {
        if let Some(reference) = Reference::read(&item, &project.secrets, "/run/secrets")
            && let Some(name) = secret_name(service, &reference)
        {
            mount_secret(service, &reference.key, &name, &reference);
        }
    }

    for item in service.node.get("configs").items() {
        if let Some(reference) = Reference::read(&item, &project.configs, "") {
            mount_config(service, &reference);
        }
    }
}

impl<'a> Reference<'a> {
    /// A relative target is in `directory`.
    fn read(
        item: &YamlNode<'_>,
        section: &'a BTreeMap<String, Content<'a>>,
        directory: &str,
    ) -> Option<Reference<'a>> {
        let mut target = None;
        let mut mode = None;
        let mut owner = None;
        let mut source = item.clone();
        if item.value.is_object() {
            owner = read_owner(item);
            target = item.get("target").text();
            mode = item
                .get("mode")
                .mode(FileRequest::MODE_MAX)
                .and_then(|bits| format!("{bits:o}").parse().ok());
            source = item.get("source").required();
        }

        let key = source.text()?;
        let Some(content) = section.get(&key) else {
            return source.fail(format!("'{key}' must be declared at the top level of the file"));
        };

        let target = target.unwrap_or_else(|| key.clone());
        let target = if target.starts_with('/') { target } else { format!("{directory}/{target}") };
        Some(Reference { key, content, target, mode, owner })
    }

    fn record_owner(&self, service: &mut Service<'_>) {
        if let Some(owner) = self.owner {
            service.definition.mezzo.file_owners.insert(self.target.clone(), owner);
        }
    }
}

/// As in Docker, the missing half of an owner is root.
fn read_owner(item: &YamlNode<'_>) -> Option<FileOwner> {
    match (item.get("uid").count(), item.get("gid").count()) {
        (None, None) => None,
        (uid, gid) => Some(FileOwner { uid: uid.unwrap_or(0), gid: gid.unwrap_or(0) }),
    }
}

/// Returns the name in the masters' store, and records the value of a secret that is not external.
fn secret_name(service: &mut Service<'_>, reference: &Reference<'_>) -> Option<String> {
    let origin = &reference.content.node;
    let value = match reference.content.source(&reference.key, service.project)? {
        ContentSource::External(name) => return Some(name),
        ContentSource::Text(text) => text.into_bytes(),
        ContentSource::File(path) => match local::read(&path) {
            Ok(value) => {
                service.output.uploads.insert(path);
                value
            }
            Err(error) => return origin.fail(error),
        },
    };

    if !(1..=SECRET_BYTES_MAX).contains(&value.len()) {
        return origin
            .fail(format!("has {} bytes, but must have 1 to {SECRET_BYTES_MAX}", value.len()));
    }

    // The prefix keeps a file from overwriting a secret that a user has stored.
    let Ok(SecretName { name, version: None }) =
        format!("compose{}/{}", service.project.group, reference.key).parse()
    else {
        return origin.fail("the name must consist of letters, digits, '-', '_' and '.'");
    };

    service.output.secrets.insert(name.clone(), value);
    Some(name)
}

fn mount_secret(service: &mut Service<'_>, key: &str, name: &str, reference: &Reference<'_>) {
    service.definition.add_secret(key, name);
    service.add_volume(ContainerVolume::secret(&reference.target, key));
    reference.record_owner(service);
    if let Some(mode) = reference.mode {
        service.definition.mezzo.secret_file_modes.insert(reference.target.clone(), Some(mode));
    }
}

fn mount_config(service: &mut Service<'_>, reference: &Reference<'_>) {
    let Reference { key, content, target, mode, .. } = reference;
    match content.source(key, service.project) {
        None => {}
        // Only the store of secrets holds content outside a definition.
        Some(ContentSource::External(name)) => {
            mount_secret(service, &format!("config:{key}"), &name, reference);
        }
        Some(ContentSource::Text(text)) => {
            let file = ConfigFile::new(target.clone(), text.into_bytes());
            service.add_file(ConfigFile { mode: *mode, ..file });
            reference.record_owner(service);
        }
        Some(ContentSource::File(path)) => copy_config(service, reference, path),
    }
}

fn copy_config(service: &mut Service<'_>, reference: &Reference<'_>, source: PathBuf) {
    let Reference { content, target, mode, owner, .. } = reference;
    let file = local::config_file(&source, target.clone());
    let copy = LocalCopy {
        source: source.clone(),
        target: target.clone(),
        covered: Vec::new(),
        mode: mode.map(FileMode::bits),
        origin: content.node.path.clone(),
    };
    // A file of an image belongs to root, so the service can read it only if all users can.
    let suits_image = owner.is_none() && copy.mode.is_none_or(|bits| bits & 0o004 != 0);

    match file {
        Ok(file) => {
            let file = ConfigFile { mode: mode.or(file.mode), ..file };
            service.output.uploads.insert(source.clone());
            if suits_image {
                copy.embed(service, Tree { files: vec![(source, file)], directories: Vec::new() });
            } else {
                service.add_file(file);
                reference.record_owner(service);
            }
        }
        Err(error) if !error.is_about_size() => content.node.error(error),
        Err(_) if suits_image => copy.mount_as_image(service),
        Err(error) => content.node.error(format!(
            "{error}, so all users must be able to read it; remove its `uid`, `gid` and `mode`"
        )),
    }
}
