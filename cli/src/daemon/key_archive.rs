//! The keys of a master's machine, as a tar archive that accompanies a backup of the masters.
//!
//! The archive has the layout of `/etc/mezzo`, but no settings, so that `mezzo cluster init`
//! continues the cluster with it, also if the lost master had joined.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use mezzo_enrollment::Directory;
use nix::fcntl::OFlag;
use tar::{Archive, Builder, EntryType, Header};
use tempfile::TempDir;

use crate::cluster::Daemon;

const ACLS: &str = "acls.json";
const ADMIN: &str = "admin";

/// Returns the path of the archive that belongs to the file `backup`.
pub(super) fn path_beside(backup: &Path) -> PathBuf {
    backup.with_added_extension("keys")
}

/// Returns the directory of the master's keys.
pub(super) fn master_in(config_dir: &Path) -> Directory {
    Directory::new(config_dir.join(Daemon::Master.name()))
}

/// Returns the archive of the keys and the ACLs in `config_dir`.
pub(super) fn pack(config_dir: &Path) -> io::Result<Vec<u8>> {
    let mut builder = Builder::new(Vec::new());
    append_file(&mut builder, config_dir, Path::new(ACLS), 0o644)?;

    let names = Daemon::ALL.into_iter().map(Daemon::name).chain([ADMIN]).map(Path::new);
    for name in names.filter(|name| config_dir.join(name).is_dir()) {
        builder.append_data(&mut header(EntryType::Directory, 0o700, 0), name, io::empty())?;

        for entry in fs::read_dir(config_dir.join(name))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                append_file(&mut builder, config_dir, &name.join(entry.file_name()), 0o600)?;
            }
        }
    }
    builder.into_inner()
}

/// Skips a file that has vanished, as the draft of a renewed certificate does.
fn append_file(
    builder: &mut Builder<Vec<u8>>,
    config_dir: &Path,
    name: &Path,
    mode: u32,
) -> io::Result<()> {
    // A daemon's user can replace its files with links and pipes. The ACLs belong to root.
    let flags = if name == ACLS { OFlag::empty() } else { OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK };
    let opened = File::options().read(true).custom_flags(flags.bits()).open(config_dir.join(name));

    let mut content = Vec::new();
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?.read_to_end(&mut content)?,
    };
    builder.append_data(&mut header(EntryType::Regular, mode, content.len()), name, &content[..])
}

fn header(kind: EntryType, mode: u32, bytes: usize) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(bytes as u64);
    header
}

/// The content of an archive, in a temporary directory. No daemon uses these keys yet.
pub(super) struct UnpackedKeys {
    directory: TempDir,
    config_dir: PathBuf,
}

impl UnpackedKeys {
    pub(super) fn new(archive: File, config_dir: &Path) -> io::Result<UnpackedKeys> {
        mezzo_access::create_owner_writable(config_dir)?;
        let directory = TempDir::with_prefix_in("unpacked-keys-", config_dir)?;

        let mut archive = Archive::new(archive);
        archive.set_preserve_mtime(false);
        archive.unpack(&directory)?;
        Ok(UnpackedKeys { directory, config_dir: config_dir.to_owned() })
    }

    pub(super) fn master(&self) -> Directory {
        master_in(self.directory.path())
    }

    /// Moves the keys into their places. Keys and ACLs that the machine has already stay.
    pub(super) fn install(self) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let target = self.config_dir.join(entry.file_name());
            // An empty directory is no obstacle.
            let _ = fs::remove_dir(&target);
            if !target.try_exists()? {
                fs::rename(entry.path(), target)?;
            }
        }
        Ok(nix::unistd::syncfs(File::open(&self.config_dir)?)?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, Write};
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    fn config_dir(files: &[(&str, &str)]) -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, content) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        directory
    }

    fn transfer(source: &TempDir, target: &TempDir) {
        let mut archive = tempfile::tempfile().unwrap();
        archive.write_all(&pack(source.path()).unwrap()).unwrap();
        archive.rewind().unwrap();
        UnpackedKeys::new(archive, target.path()).unwrap().install().unwrap();
    }

    #[test]
    fn keys_return_private_and_without_settings_or_links() {
        let source = config_dir(&[("master/ca-key.pem", "key"), ("cluster.json", "{}")]);
        symlink("../cluster.json", source.path().join("master/link")).unwrap();
        let target = config_dir(&[]);

        transfer(&source, &target);

        let master = master_in(target.path());
        let mode = |path: &Path| path.metadata().unwrap().mode() & 0o777;
        assert_eq!(fs::read_to_string(master.ca_key_path()).unwrap(), "key");
        assert_eq!((mode(master.path()), mode(&master.ca_key_path())), (0o700, 0o600));
        for directory in [target.path(), master.path()] {
            assert_eq!(fs::read_dir(directory).unwrap().count(), 1);
        }
    }

    #[test]
    fn machine_keeps_its_own_keys_and_acls() {
        let source = config_dir(&[("agent/key.pem", "lost"), (ACLS, "lost")]);
        let target = config_dir(&[("agent/key.pem", "own"), (ACLS, "own")]);

        transfer(&source, &target);

        for name in ["agent/key.pem", ACLS] {
            assert_eq!(fs::read_to_string(target.path().join(name)).unwrap(), "own");
        }
    }
}
