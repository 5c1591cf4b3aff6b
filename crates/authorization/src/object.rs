//! The object of an action.

/// An object that may belong to a role, such as a task. Rules match its name, and
/// [grants](crate::Grant) its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Object<'a> {
    /// The value for the [object field](crate::Action::objects) of rules, such as a task's Unix
    /// user; `None` if unknown.
    pub name: Option<&'a str>,
    /// The role whose resources the object uses; `None` if unknown.
    pub role: Option<&'a str>,
    /// True for a container in which no user, not even root, has privileges on the host.
    pub is_unprivileged: bool,
}

impl<'a> Object<'a> {
    /// Describes an object with a known name and role.
    pub fn new(name: &'a str, role: &'a str) -> Self {
        Self::named(Some(name)).in_role(role)
    }

    /// Describes an object whose role is unknown.
    pub fn named(name: Option<&'a str>) -> Self {
        Self { name, role: None, is_unprivileged: false }
    }

    #[must_use]
    pub fn in_role(self, role: &'a str) -> Self {
        Self { role: Some(role), ..self }
    }

    #[must_use]
    pub fn unprivileged(self, is_unprivileged: bool) -> Self {
        Self { is_unprivileged, ..self }
    }
}
