//! `mezzo master repair` and `mezzo agent repair`.

use std::fmt::Display;

use crate::failure::Failure;
use crate::output::print_text;

/// Prints a repair report. Fails if the store is damaged and was not replaced, so that scripts notice. The error
/// suggests `--yes`, unless `instead` gives other advice.
pub(crate) fn print(
    report: &impl Display,
    sound: bool,
    replaced: bool,
    instead: Option<&str>,
) -> Result<(), Failure> {
    print_text(&report.to_string())?;
    if sound || replaced {
        return Ok(());
    }
    let next = instead.unwrap_or("add --yes to repair; a copy of the damaged store is kept");
    Err(Failure::new("nothing was changed").hint(next))
}
