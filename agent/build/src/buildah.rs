//! Runs Buildah.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use mezzo_builds::{BuildFailure, BuildRequest, BuildTask, BuilderSettings, FailureKind};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::cache::{Cache, ImageRemover};
use crate::diagnosis::{diagnose, io_failure};
use crate::digest::Digest;
use crate::dockerfile::CacheGuard;
use crate::storage::Storage;
use crate::{output, registries};

/// A tmpfs for the secrets, the logins, and the state of this build's containers.
const RUN_DIR: &str = "/run";
const LOGINS_FILE: &str = "/run/logins.json";
const DOCKERFILE: &str = "/run/Dockerfile";
const IMAGE_ID_FILE: &str = "/run/image-id";

const CONFIG_DIR: &str = "/etc/containers";
/// Buildah refuses to start without this program, although isolation by chroot never runs it.
const NETAVARK: &str = "/bin/netavark";
const FILES: [(&str, &str); 3] = [
    ("/etc/passwd", "root:x:0:0::/run:/bin/false\n"),
    ("/etc/containers/containers.conf", "[engine]\nhelper_binaries_dir = [\"/bin\"]\n"),
    // Like the agent, Buildah checks digests but no signatures.
    ("/etc/containers/policy.json", r#"{"default": [{"type": "insecureAcceptAnything"}]}"#),
];
/// The directory of `TMPDIR` in which Buildah keeps the cache mounts of root.
const CACHE_MOUNTS: &str = "buildah-cache-0";

/// The directory in which a `RUN` expects the script of a here-document that begins with `#!`.
const SCRIPTS_DIR: &str = "/dev/pipes";

const BUILD_OPTIONS: [&str; 6] = [
    // The task is the boundary of the build, and cannot create cgroups for a runtime.
    "--isolation=chroot",
    "--layers",
    // The format of OCI has no `HEALTHCHECK` and no `SHELL`.
    "--format=docker",
    // The client has applied `.dockerignore`.
    "--ignorefile=/dev/null",
    "--identity-label=false",
    "--retry=1",
];

/// Proof that the task is ready to run Buildah.
pub struct Buildah(());

impl Buildah {
    /// Enters a mount namespace, and writes the files that Buildah needs. The process must have
    /// only one thread.
    pub fn prepare(settings: &BuilderSettings) -> io::Result<Buildah> {
        // The task's own mount namespace belongs to the machine's root, and allows no mounts.
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(
            None::<&str>,
            "/",
            None::<&str>,
            MsFlags::MS_REC | MsFlags::MS_PRIVATE,
            None::<&str>,
        )?;
        mount_tmpfs(Path::new(RUN_DIR))?;

        fs::create_dir_all(CONFIG_DIR)?;
        for (path, content) in FILES {
            fs::write(path, content)?;
        }
        symlink(BuilderSettings::BUILDAH, NETAVARK)?;

        registries::write_settings(settings, Path::new(CONFIG_DIR))?;
        fs::write(LOGINS_FILE, registries::merge_logins(Path::new(BuildTask::LOGINS_PATH))?)?;
        Ok(Buildah(()))
    }

    /// Builds the contexts in `workspace`, and returns the id of the image in the cache's storage.
    pub fn build(
        &self,
        request: &BuildRequest,
        cache: &Cache,
        workspace: &Path,
    ) -> Result<Digest, BuildFailure> {
        if request.dockerfile.contains("--network=none") {
            println!("warning: RUN --network=none has no effect; the command can use the network");
        }

        let command = prepare_build(request, cache, workspace);
        let relayed = command.and_then(|command| output::relay(command, io::stdout()));
        let (status, tail) = relayed.map_err(io_failure("run Buildah"))?;
        if !status.success() {
            return Err(diagnose(status, &tail));
        }

        let id = fs::read_to_string(IMAGE_ID_FILE).map_err(io_failure("read the image's id"))?;
        id.parse().map_err(|_| FailureKind::Other.because("Buildah reported no image"))
    }
}

impl ImageRemover for Buildah {
    /// Ignores the exit code, because Buildah also removes the unused parents of each image, and
    /// then misses those that come later in the list.
    fn remove_images(&self, storage: &Storage, ids: &[Digest]) -> io::Result<()> {
        let mut command = command(storage);
        command.arg("rmi").args(ids.iter().map(|id| id.hex()));
        command.stdin(Stdio::null()).output().map(drop)
    }
}

fn command(storage: &Storage) -> Command {
    let mut command = Command::new(BuilderSettings::BUILDAH);
    command.env_clear().env("HOME", RUN_DIR).env("REGISTRY_AUTH_FILE", LOGINS_FILE);
    command.arg("--root").arg(storage.directory());
    // Builds share images and layers, but each build has its containers to itself.
    command.args(["--runroot=/run/storage", "--transient-store", "--storage-driver=overlay"]);
    command
}

fn prepare_build(request: &BuildRequest, cache: &Cache, workspace: &Path) -> io::Result<Command> {
    let storage = cache.storage();
    // Buildah copies each secret into this directory, from which it must not reach the disk.
    mount_tmpfs(&storage.containers_dir())?;

    fs::write(DOCKERFILE, guarded_dockerfile(request, workspace))?;
    for (index, secret) in request.secrets.values().enumerate() {
        fs::write(secret_path(index), &secret.0)?;
    }

    let temporary_dir = workspace.join("tmp");
    fs::create_dir(&temporary_dir)?;
    symlink(cache.mounts_dir(), temporary_dir.join(CACHE_MOUNTS))?;

    // Buildah writes these scripts into `TMPDIR`, but a chroot gets only the task's own /dev.
    fs::create_dir(SCRIPTS_DIR)?;
    mount(Some(&temporary_dir), SCRIPTS_DIR, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;

    let mut command = command(&storage);
    command.env("TMPDIR", temporary_dir).arg("build").args(BUILD_OPTIONS);
    command.args(["--file", DOCKERFILE, "--iidfile", IMAGE_ID_FILE]);
    command.args(options(request, workspace)).arg(workspace.join(BuildTask::CONTEXT_DIR));
    Ok(command)
}

fn guarded_dockerfile(request: &BuildRequest, workspace: &Path) -> String {
    let mut contexts = BTreeMap::from([(String::new(), workspace.join(BuildTask::CONTEXT_DIR))]);
    for (index, name) in request.named_contexts.iter().enumerate() {
        contexts.insert(name.clone(), workspace.join(BuildTask::named_context_dir(index)));
    }

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let nonce = format!("{:x}", now.as_nanos());
    CacheGuard::new(contexts, request.arguments.clone(), nonce).apply(&request.dockerfile)
}

fn options(request: &BuildRequest, workspace: &Path) -> Vec<String> {
    let mut options = Vec::new();
    options.extend(request.target.iter().map(|target| format!("--target={target}")));
    options.extend(request.no_cache.then(|| "--no-cache".to_owned()));
    options.extend(request.pull.then(|| "--pull=always".to_owned()));

    for (name, value) in &request.arguments {
        options.push(format!("--build-arg={name}={value}"));
    }
    for (name, value) in &request.labels {
        options.push(format!("--label={name}={value}"));
    }
    for (index, id) in request.secrets.keys().enumerate() {
        options.push(format!("--secret=id={id},type=file,src={}", secret_path(index).display()));
    }

    for (index, name) in request.named_contexts.iter().enumerate() {
        let directory = workspace.join(BuildTask::named_context_dir(index));
        options.push(format!("--build-context={name}={}", directory.display()));
    }
    for (name, image) in &request.image_contexts {
        options.push(format!("--build-context={name}=docker-image://{image}"));
    }
    options
}

fn secret_path(index: usize) -> PathBuf {
    Path::new(RUN_DIR).join(format!("secret-{index}"))
}

fn mount_tmpfs(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    Ok(mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some("mode=0755"))?)
}
