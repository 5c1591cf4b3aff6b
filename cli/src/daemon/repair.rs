//! `mezzo master repair` and `mezzo agent repair`.

use std::fmt::Display;

use crate::output::failure::Failure;
use crate::output::print_text;

/// Prints the report of a store check or repair. Fails unless the store is intact or was `replaced`
/// by a repaired store, so that scripts get a non-zero exit code. The error's hint suggests
/// `--yes`, unless `other_hint` is given.
pub(crate) fn print(
    report: &impl Display,
    is_intact: bool,
    replaced: bool,
    other_hint: Option<&str>,
) -> Result<(), Failure> {
    print_text(&report.to_string())?;
    if is_intact || replaced {
        return Ok(());
    }
    let hint = other_hint.unwrap_or("add --yes to repair; a copy of the damaged store is kept");
    Err(Failure::new("the store is damaged and was not repaired; nothing was changed on disk")
        .hint(hint))
}
