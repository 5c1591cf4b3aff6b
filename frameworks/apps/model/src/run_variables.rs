//! The variables of one run of a job.
//!
//! The scheduler stores them without encryption until the run ends, and the API shows only their
//! names. They apply to all attempts of the run.

use std::collections::BTreeMap;

use crate::{App, EnvValue, Invalid};

/// Maximum number of a run's variables.
const COUNT_MAX: usize = 64;
/// Maximum size of their names and values. Each change of a job's runs stores the variables of all
/// its active runs again.
const BYTES_MAX: usize = 8 << 10;

impl App {
    /// Checks that a run of this job may have `variables`.
    ///
    /// # Errors
    /// The variables are too many or too large, or would be invalid in the job's definition.
    pub fn check_run_variables(&self, variables: &BTreeMap<String, String>) -> Result<(), Invalid> {
        if variables.is_empty() {
            return Ok(());
        }

        let count = variables.len();
        let bytes: usize = variables.iter().map(|(name, value)| name.len() + value.len()).sum();
        if count > COUNT_MAX || bytes > BYTES_MAX {
            let rule = format!(
                "has {count} variables of {bytes} bytes, but a run may have {COUNT_MAX} variables \
                 of {BYTES_MAX} bytes together; put the rest into the job's definition"
            );
            return Err(Invalid::at("/env", rule));
        }

        let mut job = self.clone();
        job.env.extend(as_entries(variables));
        job.validate()?;
        job.check_launch().map_err(|error| Invalid::at("/env", error))
    }
}

/// Returns the variables as entries of [`App::env`].
pub(crate) fn as_entries(
    variables: &BTreeMap<String, String>,
) -> impl Iterator<Item = (String, EnvValue)> {
    variables.iter().map(|(name, value)| (name.clone(), EnvValue::Text(value.clone())))
}
