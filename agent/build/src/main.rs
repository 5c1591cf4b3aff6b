//! `mezzo-build` builds one image inside an ordinary task. [`BuildTask`] describes
//! its input and its output.
//!
//! - `input` receives the request and the contexts.
//! - `cache` shares the role's cache with other builds, and keeps it small and intact. `disk`
//!   says when the cache must give way.
//! - `dockerfile` turns the Dockerfile into a `plan` and the configuration of the `image`, while
//!   `base_images` pulls the images that it names with `buildah`. `registries` writes the settings
//!   for that, `storage` and `tar_split` read the result, and `implied_directories` corrects it.
//! - `builder` carries out the plan, each step in an `overlay`. `files` copies into it. `runner`
//!   runs a command there in a `container`, and `output` relays its text.
//! - `steps` stores the `layer` of each step, `compressed` has the layers for the agent, and both
//!   find them through `links`. `layout` describes the image.
//! - `diagnosis` explains failures.
//!
//! The program handles no signal. The next build removes the files of a build that was killed.
//!
//! # Alternatives
//! - The cache of `buildah build` overlooks some changes. A Dockerfile that is rewritten for it
//!   would be parsed twice, and could express neither `COPY --exclude` nor `RUN --network=none`.
//! - `buildah run` and `buildah commit` leave other variables, files and links than BuildKit. Their
//!   processes for one step take longer than BuildKit's whole build.
//! - An image of Buildah would add a registry to each cluster, so the agent assembles the image
//!   from packages with checksums.
//! - On the host's network, a Dockerfile could reach every server that trusts loopback.
//!
//! A base image takes space in each role's cache, unpacked and compressed, and again in the agent's
//! store. Its layers get other digests than in the registry, because Mezzo compresses them anew.

mod base_images;
mod buildah;
mod builder;
mod cache;
mod compressed;
mod container;
mod diagnosis;
mod digest;
mod disk;
mod dockerfile;
mod files;
mod image;
mod implied_directories;
mod input;
mod layer;
mod layout;
mod links;
mod output;
mod overlay;
mod plan;
mod registries;
mod runner;
mod steps;
mod storage;
mod tar_split;

use std::env;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use mezzo_builds::{BuildFailure, BuildRequest, BuildTask, BuilderSettings, FailureKind, Outcome};
use mezzo_types::{TERMINATION_MESSAGE_BYTES_MAX, TERMINATION_MESSAGE_FILE};
use nix::fcntl::{FallocateFlags, fallocate};

use crate::base_images::BaseImages;
use crate::buildah::{Buildah, mount_tmpfs};
use crate::builder::Builder;
use crate::cache::Cache;
use crate::diagnosis::io_failure;
use crate::disk::Disk;
use crate::image::Image;
use crate::layer::Layer;
use crate::plan::Plan;

const SANDBOX_VARIABLE: &str = "MESOS_SANDBOX";
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

fn main() -> ExitCode {
    // Outside its image, the program would overwrite files of the machine.
    let (Some(sandbox), Ok(settings)) =
        (env::var_os(SANDBOX_VARIABLE), fs::read(BuilderSettings::PATH))
    else {
        eprintln!("mezzo-build runs only in tasks; to build an image, use `mezzo images build`");
        return ExitCode::FAILURE;
    };

    match run_and_report(Path::new(&sandbox), &settings) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: could not write {TERMINATION_MESSAGE_FILE}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run_and_report(sandbox: &Path, settings: &[u8]) -> io::Result<ExitCode> {
    // A build that fills the disk must still be able to say so. Not all file systems reserve space.
    let mut message = File::create(sandbox.join(TERMINATION_MESSAGE_FILE))?;
    let length = TERMINATION_MESSAGE_BYTES_MAX as i64;
    let _ = fallocate(&message, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, length);

    let (outcome, code) = match run(sandbox, settings) {
        Ok(()) => (Outcome::Succeeded, ExitCode::SUCCESS),
        Err(failure) => (Outcome::Failed(failure), ExitCode::FAILURE),
    };

    message.write_all(&serde_json::to_vec(&outcome)?)?;
    Ok(code)
}

fn run(sandbox: &Path, settings: &[u8]) -> Result<(), BuildFailure> {
    let settings: BuilderSettings = serde_json::from_slice(settings).map_err(|error| {
        FailureKind::Other.because(format_args!("restart the agent after its upgrade: {error}"))
    })?;
    let mut stdin = io::stdin().lock();
    let request = input::read_request(&mut stdin, &settings.architecture)?;

    let boot_id = fs::read_to_string(BOOT_ID_PATH).map_err(io_failure("read the boot id"))?;
    let directory = Path::new(BuildTask::CACHE_PATH);
    let disk = Disk::of(directory, &settings).map_err(io_failure("open the cache"))?;
    let mut cache = Cache::new(directory, disk.cache_bytes_max, boot_id);
    if let Some(bytes_max) = disk.tighter_limit(|| cache.bytes().unwrap_or(0)) {
        cache.limit(bytes_max);
    }

    let mut buildah =
        Buildah::prepare(&settings, cache.storage()).map_err(io_failure("prepare Buildah"))?;
    let _lock = cache.lock(&buildah).map_err(io_failure("open the cache"))?;
    let workspace = cache.workspace().map_err(io_failure("open the cache"))?;

    // Buildah's records of downloads must end with the build.
    mount_tmpfs(&cache.storage().containers_dir(), "mode=0755")
        .map_err(io_failure("prepare Buildah"))?;
    buildah.use_temporary_dir(workspace.path());

    // If the cache cannot give way, the build may still fit.
    let free = |bytes| drop(cache.give_way(&buildah, bytes));
    disk.watch(free, || {
        input::unpack_contexts(stdin, workspace.path())?;
        let (image, layers) = build(&request, &settings, &buildah, &cache, workspace.path())?;

        let layout_dir = sandbox.join(BuildTask::LAYOUT_DIR);
        let exported =
            layout::export(image, &layers, &cache.compressed(), request.no_cache, &layout_dir);
        exported.inspect_err(|_| cache.distrust()).map_err(io_failure("export the image"))
    })
}

/// Builds the contexts in `workspace`, and returns the image's settings and its layers.
fn build(
    request: &BuildRequest,
    settings: &BuilderSettings,
    buildah: &Buildah,
    cache: &Cache,
    workspace: &Path,
) -> Result<(Image, Vec<Layer>), BuildFailure> {
    let mut bases =
        BaseImages::open(buildah, cache, request.pull).map_err(io_failure("read the logins"))?;
    let Plan { steps, image } = dockerfile::plan(request, settings, &mut bases)?;
    let logins_hidden = bases.close().map_err(io_failure("hide the logins"))?;

    let builder = Builder::new(buildah, cache, request, workspace, logins_hidden);
    Ok((image, builder.build(&steps)?))
}
