//! The name under which the scheduler sends the routes of an app.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The id of an app, such as `/shop/web`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AppId(String);

impl AppId {
    /// Returns the id of the app's group, which is empty for the root group.
    pub fn group(&self) -> &str {
        self.0.rsplit_once('/').map_or("", |(group, _)| group)
    }
}

impl From<&str> for AppId {
    fn from(id: &str) -> AppId {
        AppId(id.to_owned())
    }
}

impl fmt::Display for AppId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.0)
    }
}
