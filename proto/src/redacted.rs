//! `Debug` for the messages that hold secret values. `build/main.rs` lists them in `REDACTED`.

use std::fmt::{Debug, Formatter, Result};

use crate::v1::{secret, secrets, state};

impl Debug for secret::Value {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("Value").finish_non_exhaustive()
    }
}

impl Debug for secrets::Certificate {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("Certificate").field("version", &self.version).finish_non_exhaustive()
    }
}

impl Debug for secrets::Set {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("Set")
            .field("role", &self.role)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl Debug for state::Change {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("Change")
            .field("key", &self.key)
            .field("expected_version", &self.expected_version)
            .finish_non_exhaustive()
    }
}

impl Debug for state::Entry {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("Entry")
            .field("key", &self.key)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}
