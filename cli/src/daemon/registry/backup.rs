//! `mezzo log backup` and `mezzo log restore`.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use mezzo_atomic_file::Draft;
use mezzo_enrollment::Directory;
use mezzo_master::{Backup, BackupHeader, RestoreError, Restored};

use crate::arguments::Global;
use crate::client::local_machine::DEFAULT_CONFIG_DIR;
use crate::cluster::{SavedKeys, print_admitted};
use crate::daemon::key_archive::{self, UnpackedKeys};
use crate::output::failure::Failure;
use crate::output::print_text;

/// A temporary file that gets its final name once it is complete and synced.
struct TemporaryFile {
    path: PathBuf,
    temporary: PathBuf,
    out: BufWriter<Draft>,
}

impl TemporaryFile {
    fn create(path: &Path) -> Result<Self, Failure> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".unfinished");
        let temporary = path.with_file_name(name);
        // A backup contains secrets that allow impersonating the master, so only its owner may read
        // it.
        let draft =
            Draft::at(&temporary, 0o600).map_err(|error| write_failure(&temporary, &error))?;
        Ok(Self { path: path.to_owned(), temporary, out: BufWriter::new(draft) })
    }

    /// Verifies the file by reading it back, and commits it.
    fn finish(self) -> Result<BackupHeader, Failure> {
        let draft =
            self.out.into_inner().map_err(|error| write_failure(&self.temporary, error.error()))?;
        let backup = Backup::read(&self.temporary).map_err(|error| Failure::of(&error))?;
        draft.commit(&self.path).map_err(|error| write_failure(&self.path, &error))?;
        Ok(backup.header)
    }
}

fn write_failure(path: &Path, error: &std::io::Error) -> Failure {
    Failure::from_error(format!("could not write {}", path.display()), error)
}

/// Writes the state of the running leader to `path`.
pub(crate) async fn fetch(global: &Global, path: &Path) -> Result<BackupHeader, Failure> {
    let mut chunks = global.connect().await?.backup().await?;
    let mut file = TemporaryFile::create(path)?;
    while let Some(chunk) = chunks.next().await? {
        file.out.write_all(&chunk).map_err(|error| write_failure(&file.temporary, &error))?;
    }
    file.finish()
}

/// Lets `write` fill a backup file, which appears at `path` only if it is complete.
pub(crate) fn write_verified(
    path: &Path,
    write: impl FnOnce(&mut BufWriter<Draft>) -> Result<(), Failure>,
) -> Result<BackupHeader, Failure> {
    let mut file = TemporaryFile::create(path)?;
    write(&mut file.out)?;
    file.finish()
}

pub(super) async fn from_leader(global: &Global, path: &Path) -> Result<(), Failure> {
    report_written(path, &fetch(global, path).await?)
}

pub(super) fn from_work_dir(work_dir: &Path, path: &Path) -> Result<(), Failure> {
    let header = write_verified(path, |file| {
        mezzo_master::back_up(work_dir, file).map(drop).map_err(|error| Failure::of(&error))
    })?;
    report_written(path, &header)
}

fn report_written(path: &Path, header: &BackupHeader) -> Result<(), Failure> {
    let BackupHeader { cluster_id, index, .. } = header;
    print_text(&format!(
        "wrote {}: a backup of cluster {cluster_id} up to log entry {index}\n\
         the backup lacks the key of its secrets; keep a copy of a master's {DEFAULT_CONFIG_DIR} \
         with ca-key.pem, or of its --secrets-key file, in another place\n",
        path.display()
    ))
}

/// The key that a restore checks.
#[derive(Debug, clap::Args)]
pub(crate) struct KeyFlags {
    /// The masters' key file, to check that it decrypts the backup's secrets [default:
    /// master/ca-key.pem in --config-dir]
    #[arg(long, value_name = "FILE", env = "MEZZO_MASTER_SECRETS_KEY")]
    secrets_key: Option<PathBuf>,

    /// Restore even if the key is lost. Secrets and the passwords of services are then unreadable.
    #[arg(long)]
    without_secrets_key: bool,

    /// Directory with this machine's keys and settings.
    #[arg(long, value_name = "DIR", env = "MEZZO_CONFIG_DIR", default_value = DEFAULT_CONFIG_DIR)]
    config_dir: PathBuf,
}

impl KeyFlags {
    /// Returns the keys that were downloaded with `backup`, unless the user has another key.
    fn unpack_keys(&self, backup: &Path) -> Result<Option<UnpackedKeys>, Failure> {
        let path = key_archive::path_beside(backup);
        let has_key = self.secrets_key.is_some() || self.master_directory().ca_key_path().exists();
        if has_key || self.without_secrets_key || !path.exists() {
            return Ok(None);
        }

        let keys = File::open(&path).and_then(|file| UnpackedKeys::new(file, &self.config_dir));
        keys.map(Some).map_err(|error| {
            let [path, target] = [&path, &self.config_dir].map(|path| path.display());
            Failure::from_error(format!("could not unpack {path} in {target}"), &error)
                .hint("run this command as root; if the file is damaged, download it again")
        })
    }

    fn file_to_check(&self, unpacked: Option<&UnpackedKeys>) -> Option<PathBuf> {
        if self.without_secrets_key {
            return None;
        }
        let master = unpacked.map_or_else(|| self.master_directory(), UnpackedKeys::master);
        Some(self.secrets_key.clone().unwrap_or_else(|| master.ca_key_path()))
    }

    fn master_directory(&self) -> Directory {
        key_archive::master_in(&self.config_dir)
    }

    fn advice(&self, backup: &Path) -> String {
        let archive = key_archive::path_beside(backup);
        if archive.exists()
            && self.secrets_key.is_none()
            && self.master_directory().ca_key_path().exists()
        {
            return format!(
                "this machine has the keys of another cluster; run `mezzo cluster reset`, move {} \
                 away, and repeat this command, which then uses {}",
                self.config_dir.display(),
                archive.display()
            );
        }

        let general = "pass the masters' key file or ca-key.pem with --secrets-key FILE; if the key \
                       is lost, pass --without-secrets-key";
        match SavedKeys::latest(&self.config_dir) {
            Some(saved) if self.master_directory().ca_key_path().exists() => {
                format!("{} has the keys of an earlier cluster; {general}", saved.path().display())
            }
            Some(saved) => format!(
                "put back the keys from before the reset with `{}`, or {general}",
                saved.restore_command()
            ),
            None => general.to_owned(),
        }
    }
}

pub(super) fn restore(file: &Path, work_dir: &Path, key: &KeyFlags) -> Result<(), Failure> {
    let unpacked = key.unpack_keys(file)?;
    let key_file = key.file_to_check(unpacked.as_ref());
    let restored = mezzo_master::restore(file, work_dir, key_file.as_deref());
    let restored = restored.map_err(|error| match error {
        RestoreError::NoKey(_) | RestoreError::WrongKey(_) => {
            Failure::of(&error).hint(key.advice(file))
        }
        _ => Failure::of(&error),
    })?;

    let Restored { header, admitted, ended_maintenance } = restored;
    let dir = work_dir.display();
    print_text(&format!(
        "restored cluster {} up to log entry {} into {dir}; later changes are lost\n\
         {ended_maintenance}",
        header.cluster_id, header.index
    ))?;
    print_admitted(&admitted)?;

    if let Some(keys) = unpacked {
        return install_keys(keys, file, &key.config_dir);
    }
    if key.secrets_key.is_none() && key.master_directory().is_enrolled() {
        return print_text(
            "next: start the master; after a reset, run `mezzo cluster init` with the earlier flags\n\
             then reset each other master, and join it again\n",
        );
    }

    let key_flag =
        key.secrets_key.as_ref().map(|path| format!(" --secrets-key {}", path.display()));
    let key_flag = key_flag.unwrap_or_default();
    print_text(&format!(
        "next: `mezzo master --work-dir {dir}{key_flag}`, without --initial-cluster\n\
         then, on each other host, with an empty work directory: `mezzo master join HOST:PORT`\n"
    ))
}

/// Makes this machine the successor of the master that has made `backup`.
fn install_keys(keys: UnpackedKeys, backup: &Path, config_dir: &Path) -> Result<(), Failure> {
    let archive = key_archive::path_beside(backup);
    let [archive, target] = [&archive, config_dir].map(Path::display);
    let hosts = keys.master().enrollment()?.subject.hosts.join(", ");

    keys.install().map_err(|error| {
        Failure::from_error(format!("could not put the keys into {target}"), &error)
            .hint(format!("the state is restored; run `tar -C {target} -xf {archive}`"))
    })?;
    print_text(&format!(
        "put the keys into {target}; they are valid for {hosts}\n\
         next: delete {archive}, give this machine that address, and run `mezzo cluster init` with \
         the lost master's flags\n\
         then reset each other master, and join it again\n"
    ))
}
