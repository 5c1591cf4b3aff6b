//! Lists of names that keep a report on one screen.

/// Maximum number of names in a finding.
const NAMES_MAX: usize = 3;
/// Maximum number of apps or services whose problems a finding lists.
const PROBLEMS_MAX: usize = 5;

/// Joins the first names, and counts the rest.
pub(crate) fn first_of(mut names: Vec<String>, separator: &str) -> String {
    if names.len() > NAMES_MAX {
        let omitted = names.split_off(NAMES_MAX).len();
        names.push(format!("and {omitted} more"));
    }
    names.join(separator)
}

/// Joins the first problems, and counts the rest. Returns `None` without problems.
pub fn join_problems(mut parts: Vec<String>) -> Option<String> {
    if parts.len() > PROBLEMS_MAX {
        let omitted = parts.split_off(PROBLEMS_MAX).len();
        parts.push(format!("{omitted} more"));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}
