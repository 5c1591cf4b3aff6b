//! Mounts overlays and small file systems for tests.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::run;

/// A Python script that simulates a power loss by shutting ext4 down with `EXT4_IOC_SHUTDOWN`. The
/// flag 1 commits the journal but writes no file data, so unsynced files exist afterwards but are
/// empty.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 1))";

/// A file system that is mounted in a temporary directory.
pub struct Mount {
    directory: TempDir,
}

impl Mount {
    /// Mounts a read-only overlay of the numbered layer directories in `layers_dir`. `layers` lists
    /// the bottom layer first.
    pub fn overlay(layers_dir: &Path, layers: &[u64]) -> Mount {
        let mount = Mount::new();
        // An overlay without an upper directory needs two lower directories.
        let empty = mount.directory.path().join("empty");
        fs::create_dir(&empty).unwrap();
        let lower = String::from_iter(layers.iter().rev().map(|layer| format!("{layer}:")));
        let options = format!("lowerdir={lower}{}", empty.display());
        let mut command = Command::new("mount");
        command.current_dir(layers_dir).args(["-t", "overlay", "overlay", "-o", &options]);
        run(command.arg(mount.path()));
        mount
    }

    /// Creates and mounts an ext4 file system of the given size, with only 1,024 inodes.
    pub fn ext4(mebibytes: u64) -> Mount {
        let mount = Mount::new();
        File::create(mount.disk()).unwrap().set_len(mebibytes << 20).unwrap();
        run(Command::new("mkfs.ext4")
            .args(["-q", "-b", "4096", "-m", "0", "-N", "1024"])
            .arg(mount.disk()));
        mount.mount_disk();
        mount
    }

    pub fn path(&self) -> PathBuf {
        self.directory.path().join("mount")
    }

    /// Simulates a power loss: discards all unsynced data of this ext4 file system, and mounts it
    /// again.
    pub fn lose_power(&self) {
        run(Command::new("python3").args(["-c", SHUT_DOWN]).arg(self.path()));
        run(Command::new("umount").arg("--lazy").arg(self.path()));
        // Replace the disk image with a copy. Another mount namespace may still hold the file
        // system that was shut down, and mounting the same image file again would reuse that file
        // system.
        let copy = self.disk().with_extension("copy");
        run(Command::new("cp").arg("--sparse=always").arg(self.disk()).arg(&copy));
        fs::rename(copy, self.disk()).unwrap();
        self.mount_disk();
    }

    fn new() -> Mount {
        let mount = Mount { directory: TempDir::new().unwrap() };
        fs::create_dir(mount.path()).unwrap();
        mount
    }

    fn disk(&self) -> PathBuf {
        self.directory.path().join("disk")
    }

    fn mount_disk(&self) {
        run(Command::new("mount").args(["-o", "loop"]).arg(self.disk()).arg(self.path()));
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.path()).status();
    }
}
