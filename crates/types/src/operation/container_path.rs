//! The path at which a volume appears in a sandbox.

/// Maximum number of components in a volume's path. The agent creates a directory for each
/// component, so a very deep path would delay the launches of other tasks.
const PATH_COMPONENTS_MAX: usize = 32;

/// The reason why a volume's path is invalid. The message completes the sentence "the path …".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContainerPathError {
    #[error("is empty: use a path relative to the sandbox")]
    Empty,
    #[error("is absolute: use a path relative to the sandbox")]
    Absolute,
    #[error("has control characters")]
    ControlCharacter,
    #[error("has an empty, '.' or '..' component")]
    NotNormalized,
    #[error("has more than {PATH_COMPONENTS_MAX} components")]
    TooDeep,
}

/// Checks that a volume's path is relative and stays inside the sandbox.
///
/// # Errors
/// The first rule that the path breaks.
pub fn validate_container_path(path: &str) -> Result<(), ContainerPathError> {
    if path.is_empty() {
        return Err(ContainerPathError::Empty);
    }
    if path.starts_with('/') {
        return Err(ContainerPathError::Absolute);
    }
    if path.chars().any(char::is_control) {
        return Err(ContainerPathError::ControlCharacter);
    }
    if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(ContainerPathError::NotNormalized);
    }
    if path.split('/').count() > PATH_COMPONENTS_MAX {
        return Err(ContainerPathError::TooDeep);
    }
    Ok(())
}
