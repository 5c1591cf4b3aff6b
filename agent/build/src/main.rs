//! `mezzo-build` builds one image with Buildah, inside an ordinary task. [`BuildTask`] describes
//! its input and its output.
//!
//! - `input` receives the request and the contexts.
//! - `cache` shares the role's cache with other builds, and keeps it small and intact.
//! - `buildah` runs the build. `registries` writes its settings, `dockerfile` closes the gaps in
//!   its cache keys, `output` relays its output, and `diagnosis` explains its failures.
//! - `storage` and `tar_split` read the image from Buildah's storage, `layers` compresses the new
//!   layers, and `layout` describes the image for the agent.
//!
//! The program handles no signal. The next build removes the files of a build that was killed.

mod buildah;
mod cache;
mod diagnosis;
mod digest;
mod dockerfile;
mod input;
mod layers;
mod layout;
mod output;
mod registries;
mod storage;
mod tar_split;

use std::env;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use mezzo_builds::{BuildFailure, BuildTask, BuilderSettings, FailureKind, Outcome};
use mezzo_types::{TERMINATION_MESSAGE_BYTES_MAX, TERMINATION_MESSAGE_FILE};
use nix::fcntl::{FallocateFlags, fallocate};

use crate::buildah::Buildah;
use crate::cache::Cache;
use crate::diagnosis::io_failure;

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

    let buildah = Buildah::prepare(&settings).map_err(io_failure("prepare Buildah"))?;
    let boot_id = fs::read_to_string(BOOT_ID_PATH).map_err(io_failure("read the boot id"))?;
    let cache = Cache::new(Path::new(BuildTask::CACHE_PATH), settings.cache_bytes_max, boot_id);
    let _lock = cache.lock(&buildah).map_err(io_failure("open the cache"))?;
    let workspace = cache.workspace().map_err(io_failure("open the cache"))?;

    input::unpack_contexts(stdin, workspace.path())?;
    let image = buildah.build(&request, &cache, workspace.path())?;

    let layout_dir = sandbox.join(BuildTask::LAYOUT_DIR);
    let exported = layout::export(&cache, image, request.no_cache, &layout_dir);
    exported.inspect_err(|_| cache.distrust()).map_err(io_failure("export the image"))
}
