//! The file that holds a container's [`CommandContext`]. The agent uses the file to run a check if
//! the launcher has not stored the context.
//!
//! The context is not part of the exit file, because a process of the container maps that file for
//! writing.
//!
//! The file lies in `slaves/.contexts/` of the work directory. If it is missing, the agent skips
//! the check and logs a warning, and the task's health stays unchanged.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use mezzo_agent_container::ProcessSpec;
use prost::Message;

use crate::context::CommandContext;

/// Maximum size of a context file in bytes: enough for the largest seccomp filter (32 KiB) and
/// thousands of groups. The limit is needed because an image chooses its groups and working
/// directory, and could fill the disk.
const MAX_CONTEXT_FILE: usize = 64 * 1024;

/// Writes the context of a container that is about to be launched. Omits the environment, which may
/// contain secrets. Creates the file's directory if necessary.
pub fn write_context_file(path: &Path, spec: &ProcessSpec) -> io::Result<()> {
    let bytes = CommandContext::without_environment(spec).encode_to_vec();
    if bytes.len() > MAX_CONTEXT_FILE {
        return Err(io::Error::other(format!(
            "the groups, working directory and seccomp filter have {} bytes, but the limit is \
             {MAX_CONTEXT_FILE}; use fewer groups or a shorter working directory",
            bytes.len()
        )));
    }

    let create =
        || OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    let mut file = match (create(), path.parent()) {
        (Err(error), Some(directory)) if error.kind() == io::ErrorKind::NotFound => {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
            create()?
        }
        (file, _) => file?,
    };
    file.write_all(&bytes)
}

/// Reads the context that [`write_context_file`] wrote. Its environment is empty.
pub fn read_context_file(path: &Path) -> io::Result<CommandContext> {
    CommandContext::decode(fs::read(path)?.as_slice()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use mezzo_agent_container::Confinement;

    use super::*;

    #[test]
    fn stores_context_without_secrets() {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path().join("context");
        let spec = ProcessSpec {
            uid: 7,
            confinement: Some(Confinement { capabilities: 3, ..Confinement::default() }),
            environment: vec![b"PASSWORD=secret".to_vec()],
            secrets: vec![b"secret".to_vec()],
            ..ProcessSpec::default()
        };

        write_context_file(&path, &spec).expect("write");
        // Field 1 is the user id, and field 4 the capabilities.
        assert_eq!(fs::read(&path).expect("read"), [1 << 3, 7, 4 << 3, 3]);
        let expected = CommandContext { uid: 7, capabilities: 3, ..CommandContext::default() };
        assert_eq!(read_context_file(&path).expect("decode"), expected);
    }

    #[test]
    fn rejects_oversized_context() {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path().join("context");
        let spec = ProcessSpec { groups: vec![1; MAX_CONTEXT_FILE], ..ProcessSpec::default() };
        let error = write_context_file(&path, &spec).expect_err("too large");
        assert!(error.to_string().contains("the limit is 65536"), "{error}");
        assert!(!path.exists());
    }
}
