//! Lists of names that keep a report on one screen.

/// Maximum number of names in a finding.
const NAMES_MAX: usize = 3;

/// Joins the first names, and counts the rest.
pub(crate) fn first_of(mut names: Vec<String>, separator: &str) -> String {
    if names.len() > NAMES_MAX {
        let omitted = names.split_off(NAMES_MAX).len();
        names.push(format!("and {omitted} more"));
    }
    names.join(separator)
}
