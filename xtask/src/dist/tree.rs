//! The file tree of a package.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::{command, read};
use crate::cargo;
use crate::digest::collect_files;

/// A temporary directory that becomes a package or an archive.
pub struct Tree {
    parent: TempDir,
    root: PathBuf,
}

impl Tree {
    pub fn new(name: &str) -> Result<Self> {
        let parent = tempfile::tempdir().context("cannot create a temporary directory")?;
        let root = parent.path().join(name);
        make_directory(&root)?;
        Ok(Self { parent, root })
    }

    /// Returns the temporary directory that contains the root.
    pub fn parent(&self) -> &Path {
        self.parent.path()
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn path(&self, relative_path: &str) -> PathBuf {
        self.root.join(relative_path)
    }

    /// Writes a file with mode 0644 or 0755, regardless of the umask.
    pub fn write_file(
        &self,
        relative_path: &str,
        executable: bool,
        content: &[u8],
    ) -> Result<PathBuf> {
        let path = self.path(relative_path);
        let mut directory = self.root.clone();
        for part in Path::new(relative_path).parent().into_iter().flat_map(Path::components) {
            directory.push(part);
            make_directory(&directory)?;
        }
        fs::write(&path, content).with_context(|| format!("cannot write {path:?}"))?;
        set_mode(&path, if executable { 0o755 } else { 0o644 })?;
        Ok(path)
    }

    /// Copies a file into the tree. Only scripts become executable, regardless of the source's
    /// mode.
    pub fn copy(&self, source: impl AsRef<Path>, relative_path: &str) -> Result<PathBuf> {
        let content = read(source)?;
        self.write_file(relative_path, content.starts_with(b"#!"), &content)
    }

    /// Copies a program or a library without its symbols. `tool` is the `strip` program of the
    /// binary's platform.
    pub fn copy_stripped(&self, tool: &str, source: &Path, relative_path: &str) -> Result<PathBuf> {
        let path = self.write_file(relative_path, !relative_path.ends_with(".so"), b"")?;
        let mut strip = command(tool, &["--strip-unneeded", "--remove-section=.comment", "-o"]);
        strip.arg(&path).arg(source);
        cargo::run(strip)?;
        Ok(path)
    }

    /// Writes a gzip file without a timestamp, as Debian requires for documentation.
    pub fn compress(&self, relative_path: &str, content: &[u8]) -> Result<()> {
        let path = self.write_file(relative_path, false, content)?;
        let mut gzip = Command::new("gzip");
        gzip.args(["--best", "--no-name"]).arg(&path);
        cargo::run(gzip)
    }

    /// Returns the content of the `md5sums` control file, which covers all files except dpkg's
    /// control files.
    pub fn md5sums(&self) -> Result<String> {
        let mut files = Vec::new();
        collect_files(self.root.clone(), &mut files)?;
        let names = files.iter().filter_map(|path| path.strip_prefix(&self.root).ok());
        let mut names: Vec<&Path> = names.filter(|name| !name.starts_with("DEBIAN")).collect();
        names.sort_unstable();
        let mut sums = Command::new("md5sum");
        sums.args(names).current_dir(&self.root).stdin(Stdio::null());
        cargo::read(sums)
    }

    /// Size of the installed files, each rounded up to a kilobyte.
    pub fn kilobytes(&self) -> Result<u64> {
        let mut files = Vec::new();
        collect_files(self.root.clone(), &mut files)?;
        let size = |path: &PathBuf| fs::metadata(path).map(|meta| meta.len().div_ceil(1024));
        let sizes = files.iter().map(size).collect::<std::io::Result<Vec<_>>>();
        Ok(sizes.context("cannot compute the installed size of the package")?.into_iter().sum())
    }
}

fn make_directory(path: &Path) -> Result<()> {
    if !path.is_dir() {
        fs::create_dir(path).with_context(|| format!("cannot create {path:?}"))?;
    }
    set_mode(path, 0o755)
}

fn set_mode(path: &Path, mode: u32) -> Result<()> {
    let mode = fs::Permissions::from_mode(mode);
    fs::set_permissions(path, mode).with_context(|| format!("cannot set the mode of {path:?}"))
}
