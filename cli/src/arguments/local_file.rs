//! The flag `--file`, which sends a file from the client's machine to a task.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path};

use mezzo_apps_model::{ConfigFile, FileModeError};
use mezzo_types::{TemplateError, check_template};

use crate::output::failure::{Failure, warn};

/// An invalid value of `--file`. The messages include their causes, because clap prints no sources.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileFlagError {
    #[error("use LOCAL:PATH[:OPTIONS], for example ./nginx.conf:/etc/nginx/nginx.conf")]
    Syntax,
    #[error("unknown option '{0}'; use template, mode=OCTAL, or container=NAME for a pod")]
    UnknownOption(String),
    #[error("container=NAME applies only to pods")]
    NoPod,
    #[error("LOCAL and PATH must name files, not directories; repeat --file for each file")]
    Directory,
    #[error("could not read the local file: {0}")]
    Read(#[from] io::Error),
    #[error(
        "the file has more than {} bytes; put it into the image, or download it with --uri",
        ConfigFile::BYTES_MAX
    )]
    TooLarge,
    #[error(
        "the file is not UTF-8 text; convert it, or store it with `mezzo secret set NAME` and pass --secret-file NAME:PATH"
    )]
    Binary,
    #[error(transparent)]
    Mode(#[from] FileModeError),
    #[error(transparent)]
    Template(#[from] TemplateError),
}

/// Parses `LOCAL:PATH[:OPTIONS]`, and reads the local file.
pub(crate) fn read_file_flag(text: &str) -> Result<ConfigFile, FileFlagError> {
    let (local, rest) = split_local_path(text).ok_or(FileFlagError::Syntax)?;
    let (path, options) = rest.split_once(':').unwrap_or((rest, ""));
    if local.is_empty() || path.is_empty() {
        return Err(FileFlagError::Syntax);
    }
    if path.ends_with('/') || Path::new(local).is_dir() {
        return Err(FileFlagError::Directory);
    }

    let mut file = ConfigFile { path: path.to_owned(), ..ConfigFile::default() };
    for option in options.split_terminator(',') {
        match option.split_once('=') {
            None if option == "template" => file.template = true,
            // Files are always read-only; this option comes with values that were written for
            // --volume.
            None if option == "ro" => {}
            Some(("mode", mode)) => file.mode = Some(mode.parse()?),
            Some(("container", name)) => file.container = Some(name.to_owned()),
            _ => return Err(FileFlagError::UnknownOption(option.to_owned())),
        }
    }

    file.content = read_text(local)?;
    if file.template {
        check_template(&file.content)?;
    }
    Ok(file)
}

/// Catches `--volume ./PATH:…` as Docker's users mean it. The task would get an empty directory of
/// its sandbox instead. Do not call this for a task that fetches files into its sandbox.
pub(crate) fn check_volume_source(source: &str, target: &str) -> Result<(), Failure> {
    if !source.starts_with('.') {
        // `$PWD/FILE` may also exist on the agents, for example on a shared file system.
        let path = Path::new(source);
        if path.is_file()
            && std::env::current_dir().is_ok_and(|current| path.parent() == Some(current.as_path()))
        {
            warn(&format!("--volume {source} names a path on the agent; --file sends local files"));
        }
        return Ok(());
    }

    let problem =
        format!("--volume {source} names a path in the task's sandbox, not on this machine");
    if Path::new(source).is_file() {
        return Err(
            Failure::new(problem).hint(format!("send the file with --file {source}:{target}"))
        );
    }
    if Path::new(source).is_dir() {
        warn(&format!("{problem}; --file sends local files"));
    }
    Ok(())
}

/// Splits at the first colon that is not part of a Windows drive such as `C:`.
fn split_local_path(text: &str) -> Option<(&str, &str)> {
    let drive_bytes = match Path::new(text).components().next()? {
        Component::Prefix(prefix) => prefix.as_os_str().len(),
        _ => 0,
    };
    let colon = drive_bytes + text.get(drive_bytes..)?.find(':')?;
    Some((&text[..colon], &text[colon + 1..]))
}

fn read_text(path: &str) -> Result<String, FileFlagError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(ConfigFile::BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > ConfigFile::BYTES_MAX {
        return Err(FileFlagError::TooLarge);
    }
    match String::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => Err(FileFlagError::Binary),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The local path is absolute, so it has a drive on Windows.
    fn read(content: &[u8], rest: &str) -> Result<ConfigFile, FileFlagError> {
        let directory = tempfile::tempdir().unwrap();
        let local = directory.path().join("local");
        std::fs::write(&local, content).unwrap();
        read_file_flag(&format!("{}{rest}", local.display()))
    }

    #[test]
    fn reads_content_unchanged_with_options() {
        let file = read(b"{{ A }}\r\n", ":/etc/a:ro,template,mode=755").unwrap();
        let expected =
            json!({ "path": "/etc/a", "content": "{{ A }}\r\n", "mode": "0755", "template": true });
        assert_eq!(json!(file), expected);
        assert_eq!(json!(read(b"{{", ":a").unwrap()), json!({ "path": "a", "content": "{{" }));
    }

    #[test]
    fn refuses_invalid_flags_and_files() {
        let large = vec![b'x'; ConfigFile::BYTES_MAX + 1];
        read(&large[1..], ":a").unwrap();
        assert!(matches!(read(&large, ":a"), Err(FileFlagError::TooLarge)));
        assert!(matches!(read(b"\xff\xfe", ":a"), Err(FileFlagError::Binary)));
        assert!(matches!(read(b"a\0", ":a"), Err(FileFlagError::Binary)));
        assert!(matches!(read(b"", ""), Err(FileFlagError::Syntax)));
        assert!(matches!(read(b"", ".missing:a"), Err(FileFlagError::Read(_))));
        assert!(matches!(read(b"", ":/etc/"), Err(FileFlagError::Directory)));
        assert!(matches!(read(b"", ":a:rw"), Err(FileFlagError::UnknownOption(_))));
        assert!(matches!(read(b"", ":a:mode=4755"), Err(FileFlagError::Mode(_))));
        assert!(matches!(read(b"{{", ":a:template"), Err(FileFlagError::Template(_))));
    }

    #[test]
    fn refuses_only_local_files_as_volumes() {
        assert!(check_volume_source("./Cargo.toml", "/a").is_err());
        assert!(check_volume_source("./missing", "/a").is_ok());
        assert!(check_volume_source("/etc/passwd", "/a").is_ok());
    }
}
