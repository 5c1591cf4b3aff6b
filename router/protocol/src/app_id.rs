//! The name under which the scheduler sends the routes of an app.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The id of an app, such as `/shop/web`. Routers do not interpret it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AppId(String);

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
