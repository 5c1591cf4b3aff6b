//! `mezzo log backup` and `mezzo log restore`.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use mezzo_master::{Backup, BackupHeader};

use crate::arguments::Global;
use crate::output::failure::Failure;
use crate::output::print_text;

/// A temporary file that gets its final name once it is complete and synced.
struct TemporaryFile {
    path: PathBuf,
    temporary: PathBuf,
    out: BufWriter<File>,
}

impl TemporaryFile {
    fn create(path: &Path) -> Result<Self, Failure> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".unfinished");
        let temporary = path.with_file_name(name);
        // A backup contains secrets that allow impersonating the master, so only its owner may read it. Mode 0600
        // applies only to a newly created file, so first remove any leftover file of the same name.
        let _ = fs::remove_file(&temporary);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&temporary);
        let file = file.map_err(|error| write_failure(&temporary, &error))?;
        Ok(Self { path: path.to_owned(), temporary, out: BufWriter::new(file) })
    }

    /// Syncs the file, verifies it by reading it back, and renames it.
    fn finish(mut self) -> Result<BackupHeader, Failure> {
        let synced = self.out.flush().and_then(|()| self.out.get_ref().sync_all());
        synced.map_err(|error| write_failure(&self.temporary, &error))?;
        let backup = Backup::read(&self.temporary).map_err(|error| Failure::of(&error))?;
        fs::rename(&self.temporary, &self.path)
            .map_err(|error| write_failure(&self.path, &error))?;
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let parent = parent.unwrap_or(Path::new("."));
        File::open(parent)
            .and_then(|parent| parent.sync_all())
            .map_err(|error| write_failure(parent, &error))?;
        Ok(backup.header)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // Ignore the error: if `finish` succeeded, the file has been renamed.
        let _ = fs::remove_file(&self.temporary);
    }
}

fn write_failure(path: &Path, error: &std::io::Error) -> Failure {
    Failure::from_error(format!("could not write {}", path.display()), error)
}

pub(super) async fn from_leader(global: &Global, path: &Path) -> Result<(), Failure> {
    let mut chunks = global.connect().await?.backup().await?;
    let mut file = TemporaryFile::create(path)?;
    while let Some(chunk) = chunks.next().await? {
        file.out.write_all(&chunk).map_err(|error| write_failure(&file.temporary, &error))?;
    }
    report_written(path, &file.finish()?)
}

pub(super) fn from_work_dir(work_dir: &Path, path: &Path) -> Result<(), Failure> {
    let mut file = TemporaryFile::create(path)?;
    mezzo_master::back_up(work_dir, &mut file.out).map_err(|error| Failure::of(&error))?;
    report_written(path, &file.finish()?)
}

fn report_written(path: &Path, header: &BackupHeader) -> Result<(), Failure> {
    let BackupHeader { cluster_id, index, .. } = header;
    print_text(&format!(
        "wrote {}: a backup of cluster {cluster_id} up to log entry {index}\n",
        path.display()
    ))
}

pub(super) fn restore(file: &Path, work_dir: &Path) -> Result<(), Failure> {
    let header = mezzo_master::restore(file, work_dir).map_err(|error| Failure::of(&error))?;
    let dir = work_dir.display();
    print_text(&format!(
        "restored cluster {} up to log entry {} into {dir}; later changes are lost\n\
         next: `mezzo master --work-dir {dir}`, without --initial-cluster\n\
         then, on each other host, with an empty work directory: `mezzo master join HOST:PORT`\n",
        header.cluster_id, header.index
    ))
}
