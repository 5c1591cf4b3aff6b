//! The settings that all runs of restic for one storage share.

use std::io::{self, Seek, Write};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, thread};

use mezzo_backups::{ErrorKind, Repository, StepError, Storage};
use tempfile::{NamedTempFile, TempDir};

use crate::bucket::Bucket;
use crate::client::Client;
use crate::diagnosis::io_failure;

/// Each thread of restic has buffers of many megabytes, and a backup shares its machine with apps.
const THREADS_MAX: usize = 8;

/// The variables that restic inherits. Any other variable could select other keys or options.
const INHERITED_VARIABLES: [&str; 8] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
];

/// The program, and its access to a storage. Dropping this value removes restic's cache.
pub struct Restic {
    program: PathBuf,
    storage: Storage,
    secret_key: String,
    password: String,
    ca_certificate: Option<NamedTempFile>,
    sole_writer: Option<String>,
    scratch: TempDir,
}

impl Restic {
    /// Creates a directory in `scratch_parent`, for restic's cache and for the packs that
    /// wait for their upload.
    ///
    /// # Errors
    /// The storage is invalid, or the directory cannot be created.
    pub fn new(
        program: &Path,
        storage: &Storage,
        secret_key: &str,
        password: &str,
        scratch_parent: &Path,
    ) -> Result<Restic, StepError> {
        storage.validate().map_err(|error| ErrorKind::Other.because(error))?;

        let scratch = TempDir::with_prefix_in("restic-", scratch_parent)
            .map_err(io_failure("create a directory in", scratch_parent))?;
        let mut restic = Restic {
            program: program.to_owned(),
            storage: storage.clone(),
            secret_key: secret_key.to_owned(),
            password: password.to_owned(),
            ca_certificate: None,
            sole_writer: None,
            scratch,
        };

        if let Some(pem) = &storage.ca_certificate {
            restic.ca_certificate = Some(restic.scratch_file(pem.as_bytes())?);
        }
        Ok(restic)
    }

    /// Signs locks with the user name `name`. The caller guarantees that only one process with
    /// this name writes to a repository at a time, so any other lock with this name is abandoned.
    ///
    /// restic ignores the name if `/etc/passwd` lists the current user.
    pub fn set_sole_writer(&mut self, name: String) {
        self.sole_writer = Some(name);
    }

    /// Returns a client for `repository`, which need not exist yet.
    pub fn open(&self, repository: &Repository) -> Client<'_> {
        Client::new(self, repository.clone())
    }

    /// Returns a private file with `content`. Dropping the value deletes the file.
    ///
    /// # Errors
    /// The disk is full, or fails.
    pub fn scratch_file(&self, content: &[u8]) -> Result<NamedTempFile, StepError> {
        let directory = self.scratch.path();
        let write = || -> io::Result<NamedTempFile> {
            let mut file = NamedTempFile::new_in(directory)?;
            file.write_all(content)?;
            file.rewind()?;
            Ok(file)
        };
        write().map_err(io_failure("write a file in", directory))
    }

    pub(crate) fn bucket(&self) -> Bucket<'_> {
        Bucket::new(&self.storage, &self.secret_key)
    }

    pub(crate) fn sole_writer(&self) -> Option<&str> {
        self.sole_writer.as_deref()
    }

    /// Returns the command line without a subcommand. Secrets are in the environment, because all
    /// users of a machine can read arguments.
    pub(crate) fn command(&self, repository: &Repository) -> Command {
        let storage = &self.storage;
        let path = storage.to_string().replacen("s3://", "", 1);
        let location = format!("s3:{}/{path}/{repository}", storage.endpoint_or_default());
        let processors = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let inherited =
            INHERITED_VARIABLES.into_iter().filter_map(|name| Some((name, env::var_os(name)?)));

        let mut command = Command::new(&self.program);
        command
            .env_clear()
            .envs(inherited)
            .envs(storage.region.iter().map(|region| ("AWS_DEFAULT_REGION", region)))
            .envs(self.sole_writer.iter().map(|name| ("USER", name)))
            .env("AWS_ACCESS_KEY_ID", &storage.access_key)
            .env("AWS_SECRET_ACCESS_KEY", &self.secret_key)
            .env("RESTIC_PASSWORD", &self.password)
            .env("RESTIC_REPOSITORY", location)
            .env("RESTIC_CACHE_DIR", self.scratch.path().join("cache"))
            .env("HOME", self.scratch.path())
            .env("TMPDIR", self.scratch.path())
            .env("GOMAXPROCS", processors.min(THREADS_MAX).to_string());

        // The S3 library would retry in silence. restic reports its own retries.
        command.args(["--json", "--option=s3.retries=1"]);
        if let Some(file) = &self.ca_certificate {
            command.arg("--cacert").arg(file.path());
        }
        command
    }
}
