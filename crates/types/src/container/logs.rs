//! The Docker parameters `log-driver` and `log-opt`.

use super::ContainerError;
use super::docker_values::{SIZE_RULE, parse_size};

/// Settings for the files `stdout` and `stderr` of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogRequest {
    /// Size at which a file is rotated.
    pub max_bytes: Option<u64>,
    /// Number of files to keep of each stream, including the current file. At least 1.
    pub max_files: Option<u32>,
    /// The parameters that have no equivalent. An option appears without its value, which may be a
    /// secret.
    pub ignored: Vec<String>,
}

impl LogRequest {
    pub(super) fn read_driver(&mut self, driver: &str) {
        if !matches!(driver, "" | "json-file" | "local") {
            self.ignored.push(format!("log-driver={driver}"));
        }
    }

    pub(super) fn read_option(
        &mut self,
        option: &str,
        invalid: impl Fn(&str) -> ContainerError,
    ) -> Result<(), ContainerError> {
        match option.split_once('=').unwrap_or((option, "")) {
            ("max-size", "-1") => self.max_bytes = Some(u64::MAX),
            ("max-size", size) => {
                self.max_bytes = Some(parse_size(size).ok_or_else(|| invalid(SIZE_RULE))?);
            }
            ("max-file", count) => {
                let count = count.parse().ok().filter(|count| *count > 0);
                self.max_files = Some(count.ok_or_else(|| invalid("use a positive number"))?);
            }
            (name, _) => self.ignored.push(format!("log-opt={name}")),
        }
        Ok(())
    }
}
