//! Copies files and directories to and from a running task, as tar archives.
//!
//! The task controls the archives that it sends. They are therefore unpacked into an empty
//! directory, which `tar` does not let them leave. The result is then moved into place without
//! following symbolic links.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf, is_separator};

use mezzo_sdk::Agent;
use mezzo_sdk::v1::agent::start_session::{Archive, Exec, Kind};
use mezzo_sdk::v1::{CommandInfo, Task};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::runtime::Handle;

use super::packer::pack;
use super::streams::{self, CHUNK_BYTES};
use crate::output::failure::{Failure, warn};
use crate::platform::interrupt::Interrupts;

/// Name of the top-level entry of a downloaded archive.
const TOP_LEVEL: &str = "data";
/// Permissions that a task cannot give to a downloaded file: writing by other users.
const MODE_MASK: u32 = 0o022;

/// Returns the name that `source` gets in a directory. As in `cp -r`, `site/.` has no name: only
/// its contents are copied.
pub(crate) fn name_of_copy(source: &Path) -> Option<&OsStr> {
    let ends_with_dot = source.to_string_lossy().rsplit(is_separator).next() == Some(".");
    if ends_with_dot { None } else { source.file_name() }
}

/// Copies `from` into the task's directory `path`, or to `path` if that is not a directory.
pub(crate) async fn upload(
    agent: &Agent,
    task: &Task,
    from: &Path,
    path: &str,
) -> Result<(), Failure> {
    let name = PathBuf::from(name_of_copy(from).unwrap_or(OsStr::new(".")));
    let from = from.to_owned();
    let kind = Kind::Upload(Archive { path: path.to_owned() });
    match exchange(agent, task, kind, move |pipe| pack(&from, &name, pipe)).await? {
        (_, Err(error)) if error.source.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::of(&error))
        }
        (remote, _) => remote,
    }
}

/// Copies the task's file or directory `path` to `to`. An incomplete download changes nothing.
pub(crate) async fn download(
    agent: &Agent,
    task: &Task,
    path: &str,
    to: &Path,
) -> Result<(), Failure> {
    let unwritable =
        |error: io::Error| Failure::from_error(format!("could not write {}", to.display()), &error);
    let mut interrupts = Interrupts::listen()?;
    let parent = if to.is_dir() { to } else { to.parent().unwrap_or(to) };
    let staging = TempDir::with_prefix_in(".mezzo-cp-", parent).map_err(unwritable)?;

    let kind = Kind::Download(Archive { path: path.to_owned() });
    let directory = staging.path().to_owned();
    // Returning removes the partial download, which the default action of a signal would not do.
    let (remote, local) = tokio::select! {
        results = exchange(agent, task, kind, move |pipe| unpack(pipe, &directory)) => results?,
        _ = interrupts.next() => return Err(Failure::new("the copy was interrupted")),
    };

    remote?;
    local.and_then(|unpacked| merge(&unpacked, to)).map_err(unwritable)
}

/// Writes the task's file `path` to stdout.
pub(crate) async fn print(agent: &Agent, task: &Task, path: &str) -> Result<(), Failure> {
    let kind = Kind::Download(Archive { path: path.to_owned() });
    let (remote, local) = exchange(agent, task, kind, print_first_entry).await?;
    remote?;
    Ok(local?)
}

fn print_first_entry(archive: &mut Pipe) -> io::Result<()> {
    match tar::Archive::new(archive).entries()?.next().transpose()? {
        Some(mut file) if file.header().entry_type().is_file() => {
            io::copy(&mut file, &mut io::stdout())?;
            io::stdout().flush()
        }
        _ => Err(io::Error::other("the source is not a regular file")),
    }
}

/// Returns the session that runs a program with its arguments, without a shell.
pub(crate) fn command(words: &[&str]) -> Kind {
    let arguments = Vec::from_iter(words.iter().copied().map(str::to_owned));
    let value = arguments.first().cloned();
    let command = CommandInfo { shell: Some(false), value, arguments, ..CommandInfo::default() };
    Kind::Exec(Exec { command: Some(command), ..Exec::default() })
}

/// Connects a session to `work`, which may block. Returns the results of the task's side and of
/// this side.
pub(crate) async fn exchange<T: Send + 'static, E: Send + 'static>(
    agent: &Agent,
    task: &Task,
    kind: Kind,
    work: impl FnOnce(&mut Pipe) -> Result<T, E> + Send + 'static,
) -> Result<(Result<(), Failure>, Result<T, E>), Failure> {
    let session = agent.session(task.framework_id.clone(), task.task_id.clone(), kind).await?;
    let (near, far) = tokio::io::duplex(CHUNK_BYTES);
    let local = tokio::task::spawn_blocking(|| {
        let mut pipe = Pipe(far);
        let outcome = work(&mut pipe);
        if outcome.is_ok() {
            // The task's side can still fail after its last byte, so keep the session open until
            // its end. Reading from memory cannot fail.
            let _ = io::copy(&mut pipe, &mut io::sink());
        }
        outcome
    });

    let (from, to) = tokio::io::split(near);
    let remote = streams::transfer(session, from, to).await;
    Ok((remote, local.await.map_err(|error| Failure::of(&error))?))
}

/// Returns the path of the top-level entry.
fn unpack(archive: impl Read, directory: &Path) -> io::Result<PathBuf> {
    let mut archive = tar::Archive::new(archive);
    archive.set_mask(MODE_MASK);
    if cfg!(windows) {
        unpack_for_windows(archive, directory)?;
    } else {
        archive.unpack(directory)?;
    }

    let path = directory.join(TOP_LEVEL);
    // A link would redirect the next download to the same destination.
    match path.symlink_metadata() {
        Ok(metadata) if !metadata.is_symlink() => Ok(path),
        _ => Err(io::Error::other("the source is neither a regular file nor a directory")),
    }
}

/// Skips links, which need a privilege and could point to a network share, and names with a special
/// meaning.
fn unpack_for_windows(mut archive: tar::Archive<impl Read>, directory: &Path) -> io::Result<()> {
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let kind = entry.header().entry_type();
        let shown = path.split_once('/').unwrap_or_default().1;
        if !kind.is_file() && !kind.is_dir() {
            warn(&format!("skipped {shown:?}: only files and directories are copied to Windows"));
        } else if !path.split('/').all(is_windows_name) {
            warn(&format!("skipped {shown:?}: Windows does not allow this name"));
        } else {
            entry.unpack_in(directory)?;
        }
    }
    Ok(())
}

/// Returns whether Windows takes `name` as an ordinary file, and not as a path, drive, data stream
/// or device.
fn is_windows_name(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or_default().trim_end().to_ascii_uppercase();
    let is_device = matches!(&*stem, "CON" | "CONIN$" | "CONOUT$" | "PRN" | "AUX" | "NUL")
        || matches!(stem.strip_suffix(char::is_numeric), Some("COM" | "LPT"));
    let is_forbidden = |c: char| c.is_control() || "<>:\"\\|?*\u{fffd}".contains(c);
    !is_device && !name.contains(is_forbidden) && !name.ends_with(['.', ' '])
}

/// Moves `from` to `to`. A directory that exists on both sides keeps its other files.
fn merge(from: &Path, to: &Path) -> io::Result<()> {
    let is_directory =
        |path: &Path| path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
    if !is_directory(from) || !is_directory(to) {
        return fs::rename(from, to);
    }
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        merge(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}

/// The end of an in-memory stream for one of Tokio's blocking threads.
pub(crate) struct Pipe(DuplexStream);

impl Pipe {
    /// Ends the input of the session's command.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        Handle::current().block_on(self.0.shutdown())
    }
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Handle::current().block_on(self.0.read(buffer))
    }
}

impl Write for Pipe {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        Handle::current().block_on(self.0.write(data))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_names_that_are_special_on_windows() {
        for name in ["C:x", r"..\x", "..", ".. ", "nul", "Con .txt", "COM1", "lpt².log", "a?"] {
            assert!(!is_windows_name(name), "{name}");
        }
        assert!([".git", "com", "console.log", "é 中"].into_iter().all(is_windows_name));
    }

    #[test]
    fn hostile_archives_cannot_write_through_links() {
        let outside = TempDir::new().unwrap();
        let home = TempDir::new().unwrap();
        let download = |link: Option<&str>, file: Option<&str>| {
            let mut archive = tar::Builder::new(Vec::new());
            let mut header = tar::Header::new_gnu();
            header.set_size(0);
            if let Some(link) = link {
                header.set_entry_type(tar::EntryType::Symlink);
                archive.append_link(&mut header, link, outside.path()).unwrap();
            }
            if let Some(file) = file {
                header.set_entry_type(tar::EntryType::Regular);
                archive.append_data(&mut header, file, io::empty()).unwrap();
            }

            let staging = TempDir::new_in(&home).unwrap();
            let unpacked = unpack(&*archive.into_inner().unwrap(), staging.path())?;
            merge(&unpacked, &home.path().join("copy"))
        };

        assert!(download(Some("data"), None).is_err());
        assert!(download(Some("data/link"), Some("data/link/file")).is_err());
        assert!(download(Some("data/link"), None).is_ok());
        assert!(download(None, Some("data/link/file")).is_err());
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    }
}
