//! The configuration files of a task. They travel as secret volumes, whose content neither masters
//! nor agents keep.
//!
//! Files are read-only, and belong to the task's user unless `mezzo.fileOwners` names another
//! owner. The default mode in an image is 0444, because many images switch to another user after
//! their start. No mode lets other users of the host read a file. Line ends are not converted, and
//! `base64: true` marks binary content.
//!
//! A definition without the key `mezzo` keeps the stored files, so `files: []` removes the last
//! file. Each version stores its files, so an app with large files keeps only its last five
//! versions.

use std::collections::BTreeSet;

use mezzo_proto::v1;
use mezzo_types::{ContainerError, ContainerRequest, render_template};
use v1::volume::{Mode, Source, source};

use super::{container, environment};
use crate::{App, ConfigFile, FileMode, Launch};

/// The variables that agents add, and the prefixes of such variables.
const AGENT_VARIABLES: [&str; 5] = ["HOME", "HOSTNAME", "LOGNAME", "PATH", "USER"];
const AGENT_PREFIXES: [&str; 3] = ["LIBPROCESS_", "MESOS_", "MEZZO_"];

impl App {
    /// Describes the first variable of a template that the definition lacks. An image or a plugin
    /// may still set it.
    pub fn template_warning(&self) -> Option<String> {
        let templates = Vec::from_iter(self.mezzo.files.iter().filter(|file| file.template));
        if templates.is_empty() {
            return None;
        }
        if self.is_pod() {
            return self.container_apps().find_map(|container| container.template_warning());
        }

        let own = environment::build(self, &Launch::default(), &self.placeholder_ports());
        let mut names = BTreeSet::from_iter(own.variables.iter().map(|entry| entry.name.as_str()));
        names.extend(AGENT_VARIABLES);
        let variable = |name: &str| {
            let is_set = names.contains(name)
                || AGENT_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            is_set.then_some(b"".as_slice())
        };

        templates.into_iter().find_map(|ConfigFile { path, content, .. }| {
            let error = render_template(content, variable, content.len()).err()?;
            Some(format!(
                "{} cannot start unless its image sets a variable of {path}: {error}",
                self.id
            ))
        })
    }

    /// Returns whether an app, which is no pod, has a file or a secret volume at `path`.
    pub(crate) fn has_file_at(&self, path: &str) -> bool {
        let mut files = self.mezzo.files.iter();
        !self.is_pod() && (self.may_mount_secret_at(path) || files.any(|file| file.path == path))
    }

    /// Checks the paths of the files against each other, the volumes and the image, as the master
    /// will.
    pub(crate) fn check_file_paths(&self) -> Result<(), ContainerError> {
        let mut container =
            container::build(self, &Launch::placeholder(self), &self.placeholder_ports());
        add(self, &mut container);
        ContainerRequest::parse(container.as_ref())?;
        Ok(())
    }
}

pub(super) fn add(app: &App, container: &mut Option<v1::ContainerInfo>) {
    if app.mezzo.files.is_empty() {
        return;
    }
    let container = container.get_or_insert_with(|| v1::ContainerInfo {
        r#type: v1::container_info::Type::Mesos as i32,
        ..v1::ContainerInfo::default()
    });
    container.volumes.extend(app.mezzo.files.iter().map(|file| volume(app, file)));
}

pub(super) fn content(file: &ConfigFile) -> v1::Secret {
    v1::Secret {
        r#type: Some(v1::secret::Type::Value as i32),
        value: Some(v1::secret::Value { data: file.bytes().unwrap_or_default().into() }),
        reference: None,
    }
}

/// Returns a source with only the owner of the file at `path`.
pub(super) fn owned_source(app: &App, path: &str) -> Source {
    let owner = app.mezzo.file_owners.get(path);
    Source {
        file_uid: owner.map(|owner| owner.uid),
        file_gid: owner.map(|owner| owner.gid),
        ..Source::default()
    }
}

fn volume(app: &App, file: &ConfigFile) -> v1::Volume {
    let kind = if file.template { source::Type::Template } else { source::Type::Secret };
    let source = Source {
        r#type: Some(kind as i32),
        secret: Some(content(file)),
        file_mode: file.mode.map(FileMode::bits),
        ..owned_source(app, &file.path)
    };
    v1::Volume {
        mode: Mode::Ro as i32,
        container_path: file.path.clone(),
        source: Some(source),
        ..v1::Volume::default()
    }
}
