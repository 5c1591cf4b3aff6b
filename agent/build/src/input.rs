//! Reads the standard input of the task.

use std::fs::{self, File};
use std::io::{self, BufRead, Read};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use mezzo_builds::{BuildFailure, BuildRequest, BuildTask, FailureKind};

use crate::diagnosis::is_disk_full;
use crate::files::Root;

/// Reads the request, and checks that an agent of `architecture` can fulfil it.
pub fn read_request(input: impl BufRead, architecture: &str) -> Result<BuildRequest, BuildFailure> {
    let mut line = Vec::new();
    let length = input.take(BuildRequest::BYTES_MAX as u64 + 1).read_until(b'\n', &mut line);
    length.map_err(|error| FailureKind::Input.because(error))?;
    let request: BuildRequest =
        serde_json::from_slice(&line).map_err(|error| FailureKind::Input.because(error))?;

    let is_native = |platform: &String| {
        let platform = platform.strip_prefix("linux/").unwrap_or(platform);
        let wanted = platform.split('/').next().unwrap_or_default();
        wanted == architecture || wanted == std::env::consts::ARCH
    };
    if !request.platforms.is_empty() && !request.platforms.iter().any(is_native) {
        let platforms = request.platforms.join(", ");
        let reason = format!("the agent is linux/{architecture}, the build asks for {platforms}");
        return Err(FailureKind::Platform.because(reason));
    }
    Ok(request)
}

/// Unpacks the archive into `directory`.
pub fn unpack_contexts(input: impl Read, directory: &Path) -> Result<(), BuildFailure> {
    unpack(input, directory).map_err(|error| {
        let kind = if is_disk_full(&error) { FailureKind::DiskFull } else { FailureKind::Input };
        kind.because(error)
    })
}

fn unpack(input: impl Read, directory: &Path) -> io::Result<()> {
    let mut archive = tar::Archive::new(input);
    archive.set_preserve_permissions(true);
    let mut times = Vec::new();

    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.path()? == Path::new(BuildTask::END_ENTRY) {
            // Each new file has changed the time of its directory.
            for (path, time) in times {
                File::open(path)?.set_modified(time)?;
            }
            return fs::create_dir_all(directory.join(BuildTask::CONTEXT_DIR));
        }

        if entry.unpack_in(directory)? && entry.header().entry_type().is_dir() {
            let time = UNIX_EPOCH.checked_add(Duration::from_secs(entry.header().mtime()?));
            let path = Root::new(directory.to_owned()).resolve(entry.path()?)?;
            times.push((path, time.unwrap_or(UNIX_EPOCH)));
        }
    }
    Err(io::Error::other("the context is incomplete"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn archive(names: &[&str]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for name in names {
            let mut header = tar::Header::new_gnu();
            header.set_size(0);
            header.set_mode(0o751);
            header.set_mtime(1000);
            archive.append_data(&mut header, name, io::empty()).unwrap();
        }
        archive.into_inner().unwrap()
    }

    #[test]
    fn context_keeps_modes_and_times() {
        let directory = tempfile::tempdir().unwrap();
        let input = [b"{}\n".to_vec(), archive(&["context/run", "end"])].concat();
        let mut input = input.as_slice();

        read_request(&mut input, "amd64").unwrap();
        unpack_contexts(input, directory.path()).unwrap();

        let file = directory.path().join("context/run").metadata().unwrap();
        assert_eq!((file.mode() & 0o777, file.mtime()), (0o751, 1000));
    }

    #[test]
    fn refuses_archive_without_its_last_entry() {
        let directory = tempfile::tempdir().unwrap();

        let failure = unpack_contexts(&archive(&["context/run"])[..], directory.path());

        assert_eq!(failure.unwrap_err().kind, FailureKind::Input);
    }

    #[test]
    fn refuses_unknown_field_and_foreign_platform() {
        let kind = |line: &str| read_request(line.as_bytes(), "amd64").err().map(|end| end.kind);

        assert_eq!(kind(r#"{"squash": true}"#), Some(FailureKind::Input));
        assert_eq!(kind(r#"{"platforms": ["linux/s390x"]}"#), Some(FailureKind::Platform));
        assert_eq!(kind(r#"{"platforms": ["linux/s390x", "linux/amd64/v2"]}"#), None);
    }
}
