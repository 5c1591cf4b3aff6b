//! A small dedicated file system for tests: ext4, XFS or btrfs on a loop device, or a tmpfs.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

/// A file system on a loop device, unmounted on drop. The kernel frees the loop device once it is
/// unused.
pub struct Disk {
    image: TempDir,
    mount_point: PathBuf,
    is_frozen: bool,
}

impl Disk {
    /// Creates `directory` and mounts a new ext4 file system of `mib` MiB on it.
    pub fn mount(directory: &Path, mib: u64) -> Result<Self> {
        Self::formatted(directory, mib, ("mkfs.ext4", &["-F", "-E", "root_owner=0:0"]))
    }

    /// Like [`Disk::mount`], with the program and the options that create the file system.
    pub fn formatted(directory: &Path, mib: u64, mkfs: (&str, &[&str])) -> Result<Self> {
        fs::create_dir_all(directory).context("cannot create the mount point")?;
        let image = tempfile::Builder::new().prefix("mezzo-disk-").tempdir()?;
        let disk = Self { image, mount_point: directory.to_owned(), is_frozen: false };
        File::create(disk.image())?.set_len(mib << 20)?;
        run(mkfs.0, &[mkfs.1, &["-q", &disk.image().display().to_string()]].concat())?;
        disk.remount()?;
        Ok(disk)
    }

    /// Creates `directory` and mounts a new btrfs file system of `mib` MiB on it, with a quota of
    /// `quota_mib` MiB.
    pub fn with_quota(directory: &Path, mib: u64, quota_mib: u64) -> Result<Self> {
        fs::create_dir_all(directory).context("cannot create the mount point")?;
        let image = tempfile::Builder::new().prefix("mezzo-disk-").tempdir()?;
        let disk = Self { image, mount_point: directory.to_owned(), is_frozen: false };
        File::create(disk.image())?.set_len(mib << 20)?;
        run("mkfs.btrfs", &["-q", "-f", &disk.image().display().to_string()])?;
        disk.remount()?;
        let mount_point = directory.display().to_string();
        run("btrfs", &["quota", "enable", &mount_point])?;
        run("btrfs", &["qgroup", "limit", &format!("{quota_mib}M"), &mount_point])?;
        Ok(disk)
    }

    /// Creates `directory` and mounts a new file system of `mib` MiB with project quotas on it.
    /// `mkfs` is the program that creates the file system, with its options.
    pub fn with_project_quotas(directory: &Path, mib: u64, mkfs: (&str, &[&str])) -> Result<Self> {
        fs::create_dir_all(directory).context("cannot create the mount point")?;
        let image = tempfile::Builder::new().prefix("mezzo-disk-").tempdir()?;
        let disk = Self { image, mount_point: directory.to_owned(), is_frozen: false };
        File::create(disk.image())?.set_len(mib << 20)?;
        let image = disk.image().display().to_string();
        run(mkfs.0, &[mkfs.1, &["-q", &image]].concat())?;
        run("modprobe", &["-a", "loop", "quota_v2", "xfs"])?;
        run("mount", &["-o", "loop,prjquota", &image, &directory.display().to_string()])?;
        Ok(disk)
    }

    /// Creates `directory` and mounts a tmpfs of `mib` MiB on it. Only the used part takes memory.
    pub fn tmpfs(directory: &Path, mib: u64) -> Result<Self> {
        fs::create_dir_all(directory).context("cannot create the mount point")?;
        let image = tempfile::Builder::new().prefix("mezzo-disk-").tempdir()?;
        let options = format!("size={mib}M,mode=755");
        run("mount", &["-t", "tmpfs", "-o", &options, "none", &directory.display().to_string()])?;
        Ok(Self { image, mount_point: directory.to_owned(), is_frozen: false })
    }

    /// Changes the size of a [tmpfs](Disk::tmpfs) while it is in use.
    pub fn resize_tmpfs(&self, mib: u64) -> Result<()> {
        let options = format!("remount,size={mib}M");
        run("mount", &["-o", &options, &self.mount_point.display().to_string()])
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.mount_point
    }

    fn image(&self) -> PathBuf {
        self.image.path().join("image")
    }

    /// Mounts the image, for example after [`Disk::vanish`].
    pub fn remount(&self) -> Result<()> {
        let image = self.image();
        let mount_point = self.mount_point.display().to_string();
        run("mount", &["-o", "loop", &image.display().to_string(), &mount_point])
    }

    /// Simulates an unplugged disk with a lazy unmount: paths no longer lead to the disk, but open
    /// files stay valid.
    pub fn vanish(&self) -> Result<()> {
        run("umount", &["-l", &self.mount_point.display().to_string()])
    }

    /// Aborts the file system, as the kernel does after a disk error.
    pub fn abort(&self) -> Result<()> {
        run("mount", &["-o", "remount,abort", &self.mount_point.display().to_string()])
    }

    /// Blocks all writers in the kernel, where they cannot be killed, until the disk is dropped.
    pub fn freeze(&mut self) -> Result<()> {
        self.is_frozen = true;
        run("fsfreeze", &["--freeze", &self.mount_point.display().to_string()])
    }

    /// Fills all free space.
    pub fn fill(&self) -> Result<()> {
        let mut file = File::create(self.filler()).context("cannot fill the disk")?;
        for size in [1 << 20, 1 << 12, 1] {
            while file.write_all(&vec![7; size]).is_ok() {}
        }
        // Sync the file, because the file system allocates its blocks only at writeback.
        file.sync_all().context("cannot fill the disk")
    }

    /// Creates empty files until no inode is free.
    pub fn use_up_inodes(&self) -> Result<()> {
        let directory = self.mount_point.join("inodes");
        fs::create_dir(&directory).context("cannot use up the inodes")?;
        let mut number = 0;
        while File::create(directory.join(number.to_string())).is_ok() {
            number += 1;
        }
        Ok(())
    }

    /// Frees the space that [`Disk::fill`] used.
    pub fn free(&self) -> Result<()> {
        fs::remove_file(self.filler()).context("cannot remove the file that fills the disk")
    }

    fn filler(&self) -> PathBuf {
        self.mount_point.join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.is_frozen {
            let _ = Command::new("fsfreeze").arg("--unfreeze").arg(&self.mount_point).output();
        }
        // The disk may be unmounted already.
        let _ = Command::new("umount").arg("-l").arg(&self.mount_point).output();
    }
}

fn run(program: &str, arguments: &[&str]) -> Result<()> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("cannot run {program}: is it installed?"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} {} failed: {stderr}", arguments.join(" "));
    Ok(())
}
