//! Turns errors into failures with a remedy.

use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use mezzo_builds::{BuildFailure, FailureKind};
use nix::sys::signal::Signal;

/// The beginning of the line with which Buildah ends after a failure.
const ERROR_PREFIX: &str = "Error: ";

/// Phrases in that line, and their meaning. The first match counts.
const PHRASES: [(&str, FailureKind); 3] = [
    // A mirror may say this although the registry behind it is out of reach.
    ("manifest unknown", FailureKind::BaseImage),
    ("pinging container registry", FailureKind::Registry),
    ("docker://", FailureKind::BaseImage),
];

pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Returns a function that describes an error during `action`, such as "open the cache".
pub fn io_failure(action: &'static str) -> impl FnOnce(io::Error) -> BuildFailure {
    move |error| {
        let kind = if is_disk_full(&error) { FailureKind::DiskFull } else { FailureKind::Other };
        kind.because(format_args!("could not {action}: {error}"))
    }
}

/// Describes an error in the files of a step.
pub fn step_failure(error: io::Error) -> BuildFailure {
    let kind = if is_disk_full(&error) { FailureKind::DiskFull } else { FailureKind::Dockerfile };
    kind.because(error)
}

/// Explains a failure of Buildah by the end of its output, since all failures have the same exit
/// code.
pub fn diagnose(status: ExitStatus, output: &str) -> BuildFailure {
    if let Some(failure) = full_disk(output) {
        return failure;
    }
    let (Some(_), Some((_, error))) = (status.code(), output.trim_end().rsplit_once(ERROR_PREFIX))
    else {
        return FailureKind::Other.because(format_args!("Buildah ended with {status}"));
    };

    if error.contains("insufficient UIDs or GIDs") {
        let reason = "a file of a base image has an owner above 65535; use another base image";
        return FailureKind::Dockerfile.because(reason);
    }

    let phrase = PHRASES.into_iter().find(|(phrase, _)| error.contains(phrase));
    let kind = phrase.map_or(FailureKind::Other, |(_, kind)| kind);
    // The calls that lead to a failed pull tell the user nothing.
    kind.because(error.rsplit_once("initializing source docker://").map_or(error, |(_, end)| end))
}

/// Explains the failure of a `RUN`.
pub fn diagnose_command(status: ExitStatus, output: &str) -> BuildFailure {
    full_disk(output).unwrap_or_else(|| match status.code() {
        Some(code) => FailureKind::Dockerfile.because(format_args!("exit status {code}")),
        // Only the first process of a namespace ignores the signals that it sends to itself.
        None if status.signal() == Some(Signal::SIGTERM as i32) => FailureKind::Dockerfile
            .because("a command that signals itself is not supported; name the processes to kill"),
        None => FailureKind::Dockerfile.because(status),
    })
}

fn full_disk(output: &str) -> Option<BuildFailure> {
    let line = output.lines().find(|line| {
        let line = line.to_ascii_lowercase();
        line.contains("no space left on device") || line.contains("disk quota exceeded")
    });
    Some(FailureKind::DiskFull.because(line?.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(output: &str) -> (FailureKind, String) {
        let failure = diagnose(ExitStatus::from_raw(125 << 8), output);
        (failure.kind, failure.reason)
    }

    #[test]
    fn blames_the_step_and_not_the_errors_that_its_command_prints() {
        let output = "Error: docker://a\n";

        let failure = diagnose_command(ExitStatus::from_raw(3 << 8), output);

        assert_eq!(failure, FailureKind::Dockerfile.because("exit status 3"));
    }

    #[test]
    fn tells_a_missing_image_from_an_unreachable_registry() {
        let pull = "Error: creating build container: unable to copy from source docker://a:1: \
                    initializing source docker://a:1:";

        let missing = failure(&format!("{pull} manifest unknown"));
        assert_eq!(missing, (FailureKind::BaseImage, "a:1: manifest unknown".to_owned()));
        let unreachable = failure(&format!("{pull} pinging container registry a: i/o timeout"));
        assert_eq!(unreachable.0, FailureKind::Registry);
    }

    #[test]
    fn finds_a_full_disk_in_the_output_of_a_command() {
        let failure = diagnose_command(ExitStatus::from_raw(1 << 8), "dd: No space left on device");

        assert_eq!(failure.kind, FailureKind::DiskFull);
    }

    #[test]
    fn killed_buildah_is_not_the_fault_of_the_dockerfile() {
        assert_eq!(diagnose(ExitStatus::from_raw(9), "Error: a test").kind, FailureKind::Other);
    }
}
