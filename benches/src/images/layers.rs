//! Builds a large image from the files of this machine, which compress and vary in size like those
//! of real images.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::Registry;

/// Larger files are left out, so that the layers have about the same size.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Pushes an image with `megabytes` of files in `layers` layers, and returns its full name.
pub(super) fn push(registry: &Registry, megabytes: u64, layers: u64) -> Result<String> {
    let image = registry.local_reference("large");
    let work = tempfile::tempdir()?;
    let list = work.path().join("list");
    let archive = work.path().join("layer.tar");
    run(Command::new("umoci").args(["new", "--image", &image]))?;

    let mut files = Vec::new();
    for directory in ["/usr/bin", "/usr/include", "/usr/lib", "/usr/share"] {
        collect_files(Path::new(directory), &mut files);
    }

    let mut files = files.into_iter();
    for _ in 0..layers {
        let mut names = Vec::new();
        let mut bytes = 0;
        while bytes < (megabytes << 20) / layers {
            let (path, size) =
                files.next().context("/usr has too few files to fill the test image")?;
            names.extend(path.as_os_str().as_bytes().iter().skip(1).chain(b"\0"));
            bytes += size;
        }
        fs::write(&list, names)?;

        let mut tar = Command::new("tar");
        run(tar
            .args(["--create", "--directory=/", "--null", "--file"])
            .arg(&archive)
            .arg("--files-from")
            .arg(&list))?;
        run(Command::new("umoci").args(["raw", "add-layer", "--image", &image]).arg(&archive))?;
    }

    registry.push("large")
}

fn collect_files(directory: &Path, files: &mut Vec<(PathBuf, u64)>) {
    let mut entries = Vec::from_iter(fs::read_dir(directory).into_iter().flatten().flatten());
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => collect_files(&entry.path(), files),
            Ok(metadata) if metadata.is_file() && metadata.len() <= FILE_BYTES_MAX => {
                files.push((entry.path(), metadata.len()));
            }
            _ => {}
        }
    }
}

pub fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
