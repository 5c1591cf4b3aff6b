//! Ids of instances and their tasks, in Marathon's format.

use std::fmt;

use mezzo_marathon_model::PathId;
use mezzo_types::{TaskId, Uuid16};
use serde::{Deserialize, Serialize};

/// The id of an instance, written as `shop_web.instance-UUID`. Its tasks add `._app.1`, `._app.2` and so on. In a pod, the
/// name of the container replaces `_app`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct InstanceId {
    pub uuid: Uuid16,
    pub app: PathId,
}

impl InstanceId {
    /// Parses the id of an instance or of one of its tasks.
    pub fn parse(text: &str) -> Option<InstanceId> {
        let (app, rest) = text.rsplit_once(".instance-")?;
        let uuid = Uuid16::parse(rest.split('.').next()?)?;
        Some(InstanceId { app: PathId::from_safe_name(app).ok()?, uuid })
    }

    pub(crate) fn task_id(&self, container: Option<&str>, incarnation: u64) -> TaskId {
        format!("{self}.{}.{incarnation}", container.unwrap_or("_app")).into()
    }
}

impl fmt::Display for InstanceId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.instance-{}", self.app.safe_name(), self.uuid)
    }
}

impl From<InstanceId> for String {
    fn from(id: InstanceId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for InstanceId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<InstanceId, Self::Error> {
        InstanceId::parse(&text).ok_or("invalid instance id")
    }
}
