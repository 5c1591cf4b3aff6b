//! Rules for configuration files.

use mezzo_types::check_template;

use crate::{App, ConfigFile, Invalid};

/// Maximum number of files of an app. Each file is one of a container's 128 volumes.
pub const FILES_MAX: usize = 64;
/// Maximum size of an app's files together. It leaves room for the other fields in a definition and
/// in a task.
pub const FILES_BYTES_MAX: usize = 192 << 10;

pub(super) fn contents(app: &App, errors: &mut Invalid) {
    let files = &app.mezzo.files;
    if app.mezzo.all_files().count() > FILES_MAX {
        errors.add("/mezzo/files", format!("may have at most {FILES_MAX} entries"));
        return;
    }

    let total = app.mezzo.all_files().map(|file| file.content.len()).sum();
    size(errors, "/mezzo/files", total, FILES_BYTES_MAX);

    errors.each("/mezzo/files", files, |file, errors| {
        content(file, errors);

        errors.require(
            !file.base64 || !file.template,
            "/template",
            "cannot be combined with base64",
        );
        if file.template
            && let Err(error) = check_template(&file.content)
        {
            errors.add("/content", error);
        }

        if let Some(name) = &file.container {
            errors.require(
                app.containers.iter().any(|container| container.name == *name),
                "/container",
                format_args!("'{name}' must be the name of a container of a pod"),
            );
        }
    });
}

pub(super) fn content(file: &ConfigFile, errors: &mut Invalid) {
    match file.bytes() {
        Some(bytes) => size(errors, "/content", bytes.len(), ConfigFile::BYTES_MAX),
        None => errors.add("/content", "must be Base64 without line breaks"),
    }
}

pub(super) fn secret_modes(app: &App, errors: &mut Invalid) {
    let modes = &app.mezzo.secret_file_modes;
    if modes.len() > FILES_MAX {
        errors.add("/mezzo/secretFileModes", format!("may have at most {FILES_MAX} entries"));
        return;
    }

    for path in modes.keys() {
        errors.require(
            app.may_mount_secret_at(path),
            "/mezzo/secretFileModes",
            format_args!("'{path}' must be the path of a secret volume"),
        );
    }
}

pub(super) fn owners(app: &App, errors: &mut Invalid) {
    if let Some(path) = app.mezzo.file_owners.keys().find(|path| !app.has_file_at(path)) {
        errors.add(
            "/mezzo/fileOwners",
            format!("'{path}' must be the path of a file or a secret volume, and not in a pod"),
        );
    }
}

/// Must follow the rules for the container, which it translates. The paths of a pod are checked for
/// each container.
pub(super) fn paths(app: &App, errors: &mut Invalid) {
    if app.is_pod() || app.mezzo.files.is_empty() || !errors.details.is_empty() {
        return;
    }
    if let Err(error) = app.check_file_paths() {
        errors.add("/mezzo/files", error);
    }
}

fn size(errors: &mut Invalid, path: &str, bytes: usize, max: usize) {
    errors.require(
        bytes <= max,
        path,
        format_args!("has {bytes} bytes, but may have at most {max}; use 'fetch' for large files"),
    );
}
