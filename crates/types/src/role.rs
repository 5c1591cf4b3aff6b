//! Roles: slash-separated names; `a` is an ancestor of `a/b`.

/// The role of unreserved resources.
pub const UNRESERVED_ROLE: &str = "*";

/// The reason why a role is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoleError {
    #[error("role must not be empty; use `*` for unreserved resources")]
    Empty,
    #[error("role `{role}` begins with a slash")]
    LeadingSlash { role: String },
    #[error("role `{role}` ends with a slash")]
    TrailingSlash { role: String },
    #[error("role `{role}` has two slashes in a row")]
    DoubleSlash { role: String },
    #[error("role `{role}` has the component `{component}`; `.`, `..` and `*` are reserved")]
    ReservedComponent { role: String, component: String },
    #[error("role `{role}` has the component `{component}`, which begins with a dash")]
    LeadingDash { role: String, component: String },
    #[error(
        "role `{role}` has the character {character:?} at position {position}; white space and control characters are not allowed"
    )]
    Character { role: String, character: char, position: usize },
    #[error("role of {bytes} bytes is too long; a role may have at most {ROLE_BYTES_MAX}")]
    TooLong { bytes: usize },
    #[error("role with {levels} levels is too deep; a role may have at most {ROLE_LEVELS_MAX}")]
    TooDeep { levels: usize },
}

/// Maximum length of a role name in a request, in bytes. A long name is costly, because it is
/// repeated in every resource of a task, and in every record of that task.
pub const ROLE_BYTES_MAX: usize = 1024;

/// Maximum number of components of a new role. Every ancestor is a role, too, with its own state
/// and metrics.
const ROLE_LEVELS_MAX: usize = 16;

/// Validates a role from a request. `*` alone is valid.
pub fn validate_role(role: &str) -> Result<(), RoleError> {
    if role.len() > ROLE_BYTES_MAX {
        return Err(RoleError::TooLong { bytes: role.len() });
    }
    let levels = role.split('/').count();
    if levels > ROLE_LEVELS_MAX {
        return Err(RoleError::TooDeep { levels });
    }
    validate_role_syntax(role)
}

/// Validates a role without the size limits. Stored resources must stay readable, whatever the
/// length of their roles.
pub(crate) fn validate_role_syntax(role: &str) -> Result<(), RoleError> {
    let owned_role = || role.to_owned();
    if role == UNRESERVED_ROLE {
        return Ok(());
    }
    if role.is_empty() {
        return Err(RoleError::Empty);
    }
    if role.starts_with('/') {
        return Err(RoleError::LeadingSlash { role: owned_role() });
    }
    if role.ends_with('/') {
        return Err(RoleError::TrailingSlash { role: owned_role() });
    }

    let is_forbidden = |character: char| character.is_whitespace() || character.is_control();
    if let Some((index, character)) =
        role.chars().enumerate().find(|&(_, character)| is_forbidden(character))
    {
        return Err(RoleError::Character { role: owned_role(), character, position: index + 1 });
    }

    for component in role.split('/') {
        if component.is_empty() {
            return Err(RoleError::DoubleSlash { role: owned_role() });
        }
        if matches!(component, "." | ".." | "*") {
            return Err(RoleError::ReservedComponent {
                role: owned_role(),
                component: component.into(),
            });
        }
        if component.starts_with('-') {
            return Err(RoleError::LeadingDash { role: owned_role(), component: component.into() });
        }
    }
    Ok(())
}

/// Returns whether `role` is a descendant of `ancestor`, as `a/b` is of `a`.
pub fn is_strict_subrole(role: &str, ancestor: &str) -> bool {
    role.strip_prefix(ancestor).is_some_and(|rest| rest.starts_with('/'))
}

/// Returns whether `role` is `ancestor` or a descendant of it.
pub fn is_same_or_subrole(role: &str, ancestor: &str) -> bool {
    role == ancestor || is_strict_subrole(role, ancestor)
}

/// Returns the first component of `role`: `a` for `a/b/c`.
pub fn top_level_role(role: &str) -> &str {
    role.split('/').next().unwrap_or(role)
}

/// Iterates over `role` and its ancestors, nearest first: `a/b/c`, `a/b`, `a`.
pub fn role_and_ancestors(role: &str) -> impl Iterator<Item = &str> {
    std::iter::once(role).chain(role.rmatch_indices('/').map(move |(index, _)| &role[..index]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_has_its_error_message() {
        for role in ["*", "web", "eng/web", "a.b", "x-", "a/b/c/d"] {
            assert_eq!(validate_role(role), Ok(()), "{role}");
        }

        let refused = [
            ("", "role must not be empty; use `*` for unreserved resources"),
            ("/a", "role `/a` begins with a slash"),
            ("a/", "role `a/` ends with a slash"),
            ("a//b", "role `a//b` has two slashes in a row"),
            (".", "role `.` has the component `.`; `.`, `..` and `*` are reserved"),
            ("a/..", "role `a/..` has the component `..`; `.`, `..` and `*` are reserved"),
            ("a/*", "role `a/*` has the component `*`; `.`, `..` and `*` are reserved"),
            ("-a", "role `-a` has the component `-a`, which begins with a dash"),
            ("a/-b", "role `a/-b` has the component `-b`, which begins with a dash"),
            (
                "a b",
                "role `a b` has the character ' ' at position 2; white space and control characters are not allowed",
            ),
            (
                "a\u{8}",
                "role `a\u{8}` has the character '\\u{8}' at position 2; white space and control characters are not allowed",
            ),
        ];
        for (role, expected) in refused {
            assert_eq!(validate_role(role).unwrap_err().to_string(), expected);
        }

        assert_eq!(validate_role(&"r".repeat(1024)), Ok(()));
        let long = validate_role(&"r".repeat(1025)).unwrap_err().to_string();
        assert_eq!(long, "role of 1025 bytes is too long; a role may have at most 1024");
    }

    #[test]
    fn ancestor_role_must_match_whole_components() {
        assert!(is_strict_subrole("a/b", "a"));
        assert!(is_strict_subrole("a/b/c", "a"));
        assert!(!is_strict_subrole("ab", "a"));
        assert!(!is_strict_subrole("a", "a"));
        assert!(is_same_or_subrole("a", "a"));
        assert!(!is_same_or_subrole("a", "a/b"));
        assert_eq!(Vec::from_iter(role_and_ancestors("a/b/c")), ["a/b/c", "a/b", "a"]);
    }
}
