//! `mezzo-backup` runs one [`Step`] of a backup, a restore or a move, inside an ordinary task.
//!
//! The step and its secrets come from the environment. The [`Outcome`] is the task's termination
//! message, and listings go to standard output.
//!
//! - `worker` has the steps.
//! - `label` and `inventory` give restic's snapshots their meaning.
//! - `base` finds the writes through `mmap` that restic would miss, and `prefill` does the same for
//!   the target of a move.
//! - `mount` measures and syncs a volume.
//!
//! restic runs in a task, because as a child of the agent it would read a tenant's storage as root.
//! The agent assembles the image from one package with a checksum, so that a restore needs no
//! registry.
//!
//! Changing the timestamps of recently written files would also reveal writes through `mmap`, but
//! the volumes could then not be mounted read-only. A step does not remove all of restic's locks,
//! because the prune of one cluster could then delete data that another cluster's backup uses. So a
//! machine that dies during a prune blocks the project's backups for 30 minutes, but no restore.

mod base;
mod inventory;
mod label;
mod mount;
mod prefill;
mod worker;

use std::env;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use mezzo_backups::{ErrorKind, Outcome, Report, Step, StepError};
use mezzo_restic::Restic;
use mezzo_types::{TERMINATION_MESSAGE_BYTES_MAX, TERMINATION_MESSAGE_FILE};
use nix::fcntl::{FallocateFlags, fallocate};

use crate::worker::Worker;

const SANDBOX_VARIABLE: &str = "MESOS_SANDBOX";
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

fn main() -> ExitCode {
    let Some(sandbox) = env::var_os(SANDBOX_VARIABLE) else {
        eprintln!("mezzo-backup runs only in tasks; to make a backup, use `mezzo app backup`");
        return ExitCode::FAILURE;
    };

    match run_and_report(Path::new(&sandbox)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: could not write {TERMINATION_MESSAGE_FILE}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run_and_report(sandbox: &Path) -> io::Result<ExitCode> {
    // A step that fills the disk must still be able to say so. Not all file systems reserve space.
    let mut message = File::create(sandbox.join(TERMINATION_MESSAGE_FILE))?;
    let length = TERMINATION_MESSAGE_BYTES_MAX as i64;
    let _ = fallocate(&message, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, length);

    let (outcome, code) = match run(sandbox) {
        Ok(report) => {
            if let Some(warning) = &report.warning {
                eprintln!("warning: {warning}");
            }
            (Outcome::Succeeded(report), ExitCode::SUCCESS)
        }
        Err(error) => {
            eprintln!("error: {error}");
            (Outcome::Failed(error), ExitCode::FAILURE)
        }
    };

    message.write_all(&serde_json::to_vec(&outcome)?)?;
    Ok(code)
}

fn run(sandbox: &Path) -> Result<Report, StepError> {
    let step: Step = serde_json::from_str(&variable(Step::VARIABLE)?).map_err(|error| {
        ErrorKind::Other.because(format_args!("this agent does not know the step: {error}"))
    })?;
    let secret_key = variable(Step::SECRET_KEY_VARIABLE)?;
    let password = variable(Step::PASSWORD_VARIABLE)?;

    let program = Path::new(Step::RESTIC);
    let mut restic = Restic::new(program, &step.storage, &secret_key, &password, sandbox)?;
    // The scheduler starts a writing step only after the previous step has ended or is out of its
    // reach. Only a step on this machine has therefore certainly ended.
    if let Ok(boot_id) = fs::read_to_string(BOOT_ID_PATH) {
        restic.set_sole_writer(format!("mezzo-{}", boot_id.trim()));
    }

    Worker::new(&restic, step.repository, step.writer).run(step.action)
}

fn variable(name: &str) -> Result<String, StepError> {
    match env::var(name) {
        Ok(value) if !value.is_empty() => Ok(value),
        _ => Err(ErrorKind::Other.because(format_args!("{name} is empty, or not UTF-8"))),
    }
}
