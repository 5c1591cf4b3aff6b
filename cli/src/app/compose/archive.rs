//! Imports a local path that does not fit into a release.

use std::io::{self, Write};
use std::thread;

use mezzo_apps_compose::Import;
use mezzo_apps_model::PathId;
use mezzo_apps_model::backup::{Direction, StartTransfer};

use crate::app::client::Client;
use crate::app::volumes;
use crate::output::failure::{Failure, note};

/// Stops the volume's users while the import runs.
pub(super) async fn send(
    client: &Client,
    project: &PathId,
    role: Option<&String>,
    import: &Import,
) -> Result<(), Failure> {
    let source = import.source.display();
    let failed = |error: io::Error| Failure::from_error(format!("could not send {source}"), &error);
    note(&format!("sending {source} to the volume {}", import.volume));

    let (reader, writer) = io::pipe().map_err(failed)?;
    let (report, mut packed) = tokio::sync::oneshot::channel();
    let local = import.clone();
    // The pipe closes only after the report, so a failed import finds its cause.
    thread::spawn(move || _ = report.send(pack(&local, &writer)));

    let name = import.volume.clone();
    let direction = Direction::Import;
    let request = StartTransfer { direction, name, role: role.cloned(), stop: true, index: None };
    let imported = volumes::import(client, project, request, reader).await;
    match packed.try_recv() {
        Ok(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => Err(failed(error)),
        _ => imported,
    }
}

/// Writes a tar archive with the local owners and modes, which a bind mount would show too.
fn pack(import: &Import, output: impl Write) -> io::Result<()> {
    let source = import.source.canonicalize()?;
    let mut archive = tar::Builder::<Box<dyn Write>>::new(Box::new(output));
    // A link in a cloned repository must not upload the user's private files.
    archive.follow_symlinks(false);
    archive.sparse(false);

    let appended = match import.entry {
        "" => archive.append_dir_all(".", source),
        name => archive.append_path_with_name(source, name),
    };
    if appended.is_err() {
        // The end marker would make the import accept the incomplete archive.
        *archive.get_mut() = Box::new(io::sink());
    }
    appended.and(archive.finish())
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn incomplete_archive_has_no_end_marker() {
        let directory = tempfile::tempdir().unwrap();
        let source = directory.path().to_owned();
        let import = Import { volume: String::new(), source, entry: "", replaces_data: false };
        let outcome = || {
            let mut bytes = Vec::new();
            (pack(&import, &mut bytes).is_ok(), bytes.ends_with(&[0; 1024]))
        };
        assert_eq!(outcome(), (true, true));

        let _socket = UnixListener::bind(directory.path().join("socket")).unwrap();
        assert_eq!(outcome(), (false, false));
    }
}
