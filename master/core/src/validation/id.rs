//! Validation of the ids that frameworks choose, such as task and executor ids.

use crate::refusal::{Refusal, invalid};

/// Maximum length of an id, in bytes. Ids become directory names, which have this limit.
const MAX_ID_BYTES: usize = 255;

/// Checks an id that becomes part of a path. `field` is its name in the error.
pub(crate) fn check(field: &str, value: &str) -> Result<(), Refusal> {
    if value.is_empty() {
        return Err(invalid!("{field} is empty: an id must have at least one character"));
    }
    if value.len() > MAX_ID_BYTES {
        return Err(invalid!(
            "{field} has {} bytes: an id may have at most {MAX_ID_BYTES}",
            value.len()
        ));
    }
    if value == "." || value == ".." {
        return Err(invalid!("{field} is '{value}': '.' and '..' are not allowed as an id"));
    }
    if let Some(bad) = value.chars().find(|c| c.is_control() || *c == '/' || *c == '\\') {
        return Err(invalid!(
            "{field} '{}' contains {bad:?}: an id may not contain '/', '\\' or control characters",
            value.escape_debug()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_ids_with_specific_errors() {
        assert_eq!(check("task_id", "web.1"), Ok(()));
        assert_eq!(check("task_id", &"x".repeat(255)), Ok(()));

        let cases = [
            ("", "task_id is empty: an id must have at least one character"),
            ("..", "task_id is '..': '.' and '..' are not allowed as an id"),
            (
                "a/b",
                "task_id 'a/b' contains '/': an id may not contain '/', '\\' or control characters",
            ),
            (
                "a\nb",
                "task_id 'a\\nb' contains '\\n': an id may not contain '/', '\\' or control characters",
            ),
        ];
        for (value, message) in cases {
            assert_eq!(check("task_id", value), Err(Refusal::invalid(message)));
        }

        let long = "x".repeat(256);
        assert_eq!(
            check("task_id", &long),
            Err(invalid!("task_id has 256 bytes: an id may have at most 255"))
        );
    }
}
