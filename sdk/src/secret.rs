//! Secrets for tasks.

use std::fmt;

use crate::v1;

/// A secret for a task: either a value, or a reference.
#[derive(Clone, PartialEq)]
pub struct Secret(v1::Secret);

impl Secret {
    /// Creates an inline secret. The value is sent to the agent with the task and is never
    /// persisted.
    pub fn value(data: impl Into<Vec<u8>>) -> Self {
        Secret(v1::Secret {
            r#type: Some(v1::secret::Type::Value as i32),
            reference: None,
            value: Some(v1::secret::Value { data: data.into().into() }),
        })
    }

    /// Creates a reference, `NAME` or `NAME@VERSION`, to a [stored
    /// secret](crate::Master::set_secret) of the task's role. The agent looks up other names, as
    /// `name` or `name/key`, in its `--secrets`.
    pub fn named(name: &str) -> Self {
        let name = name.strip_prefix('/').unwrap_or(name);
        let (name, key) = match name.split_once('/') {
            Some((name, key)) => (name, Some(key.to_owned())),
            None => (name, None),
        };
        Secret(v1::Secret {
            r#type: Some(v1::secret::Type::Reference as i32),
            reference: Some(v1::secret::Reference { name: name.to_owned(), key }),
            value: None,
        })
    }

    pub(crate) fn message(self) -> v1::Secret {
        self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Secret").field(&self.0.reference).finish()
    }
}
