//! Turns errors into failures with a remedy.

use std::io::{self, ErrorKind};
use std::process::ExitStatus;

use mezzo_builds::{BuildFailure, FailureKind};

/// The beginning of the line with which Buildah ends after a failure.
const ERROR_PREFIX: &str = "\nError: ";

/// Phrases in that line, and their meaning. The first match counts.
const PHRASES: [(&str, FailureKind); 7] = [
    ("building at STEP", FailureKind::Dockerfile),
    // A mirror may say this although the registry behind it is out of reach.
    ("manifest unknown", FailureKind::BaseImage),
    ("pinging container registry", FailureKind::Registry),
    ("docker://", FailureKind::BaseImage),
    ("mounting", FailureKind::Other),
    ("committing", FailureKind::Other),
    ("storage", FailureKind::Other),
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

/// Explains a failure of Buildah by the end of its output, since all failures have the same exit
/// code or that of a `RUN`.
pub fn diagnose(status: ExitStatus, output: &str) -> BuildFailure {
    // The command of a `RUN` reports a full disk before Buildah's line.
    if let Some(line) = output.lines().find(|line| reports_full_disk(line)) {
        return FailureKind::DiskFull.because(line.trim());
    }

    let output = format!("\n{output}");
    let (Some(_), Some((_, error))) = (status.code(), output.rsplit_once(ERROR_PREFIX)) else {
        return FailureKind::Other.because(format_args!("Buildah ended with {status}"));
    };

    if let Some(advice) = advice(error) {
        return FailureKind::Dockerfile.because(advice);
    }

    let phrase = PHRASES.into_iter().find(|(phrase, _)| error.contains(phrase));
    let kind = phrase.map_or(FailureKind::Dockerfile, |(_, kind)| kind);
    kind.because(essence(error.trim_end()))
}

/// Explains the errors in valid or common Dockerfiles for which Buildah names no next step.
fn advice(error: &str) -> Option<String> {
    if error.contains("secret should have syntax") && error.contains("env=") {
        let replacement = "RUN --mount=type=secret,id=ID NAME=$(cat /run/secrets/ID) COMMAND";
        return Some(format!("a secret mount cannot have env=; use {replacement}"));
    }
    if error.contains("parsing chmod") {
        return Some("--chmod needs an octal mode, such as 0755".to_owned());
    }

    let (sources, rest) = error.split_once("copier: stat: \"")?;
    let (path, problem) = rest.split_once('"')?;
    let is_missing = problem.contains("no such file") && sources.contains("/context\": ");
    let path = path.trim_start_matches('/');
    is_missing.then(|| format!("the context has no {path}; check the path, and .dockerignore"))
}

fn reports_full_disk(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    line.contains("no space left on device") || line.contains("disk quota exceeded")
}

/// Drops the calls that lead to a failed pull, and the dump that follows an unknown instruction.
fn essence(error: &str) -> &str {
    let error = error.rsplit_once("initializing source docker://").map_or(error, |(_, end)| end);
    error.split_once(" &imagebuilder.").map_or(error, |(start, _)| start)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    fn failure(output: &str) -> (FailureKind, String) {
        let failure = diagnose(ExitStatus::from_raw(125 << 8), output);
        (failure.kind, failure.reason)
    }

    #[test]
    fn blames_the_step_and_not_the_errors_that_its_command_prints() {
        let output = "Error: docker://a\nError: building at STEP \"RUN make\": exit status 3\n";

        let reason = "building at STEP \"RUN make\": exit status 3".to_owned();
        assert_eq!(failure(output), (FailureKind::Dockerfile, reason));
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
    fn names_a_file_that_the_context_lacks() {
        let output = "Error: building at STEP \"COPY a /\": checking on sources under \
                      \"/cache/w/context\": copier: stat: \"/a\": no such file or directory";

        assert_eq!(failure(output).1, "the context has no a; check the path, and .dockerignore");
    }

    #[test]
    fn finds_a_full_disk_in_the_output_of_a_command() {
        let output =
            "dd: No space left on device\nError: building at STEP \"RUN dd\": exit status 1";

        assert_eq!(failure(output).0, FailureKind::DiskFull);
    }

    #[test]
    fn killed_buildah_is_not_the_fault_of_the_dockerfile() {
        assert_eq!(diagnose(ExitStatus::from_raw(9), "Error: a test").kind, FailureKind::Other);
    }
}
