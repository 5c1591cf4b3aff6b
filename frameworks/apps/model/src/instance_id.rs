//! Ids of instances and their tasks, in Marathon's format.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use mezzo_types::{TaskId, Uuid16};
use serde::{Deserialize, Serialize};

use crate::PathId;

/// The byte of a UUID whose upper half is its version, and the version for custom layouts (RFC
/// 9562).
const VERSION_BYTE: usize = 6;
const CUSTOM_VERSION: u8 = 8;
/// The bytes of a custom UUID that hold the instance's index.
const INDEX_BYTES: Range<usize> = 9..12;

/// The id of an instance, written as `shop_web.instance-UUID`. Its tasks add `._app.1`, `._app.2`
/// and so on. In a pod, the name of the container replaces `_app`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct InstanceId {
    pub uuid: Uuid16,
    pub app: PathId,
}

/// A text that is not the id of an instance or of its tasks.
#[derive(Debug, thiserror::Error)]
#[error("invalid instance id")]
pub struct InvalidInstanceId;

impl InstanceId {
    /// The name of the container in the task ids of an app that is not a pod.
    pub const APP_CONTAINER: &str = "_app";

    /// Creates an id from a random UUID. The id contains the index, because nothing else tells the
    /// index of a task or volume whose record is lost.
    pub fn new(app: PathId, mut uuid: Uuid16, index: u32) -> InstanceId {
        uuid.0[VERSION_BYTE] = (CUSTOM_VERSION << 4) | (uuid.0[VERSION_BYTE] & 0x0f);
        uuid.0[INDEX_BYTES].copy_from_slice(&index.to_be_bytes()[1..]);
        InstanceId { app, uuid }
    }

    /// Returns the index with which the instance was created. A stored id may have no index.
    pub fn first_index(&self) -> Option<u32> {
        if self.uuid.0[VERSION_BYTE] >> 4 != CUSTOM_VERSION {
            return None;
        }
        let mut index = [0; 4];
        index[1..].copy_from_slice(&self.uuid.0[INDEX_BYTES]);
        Some(u32::from_be_bytes(index))
    }

    /// Parses the id of an instance or of one of its tasks.
    pub fn parse(text: &str) -> Option<InstanceId> {
        let (app, rest) = text.rsplit_once(".instance-")?;
        let uuid = Uuid16::parse(rest.split('.').next()?)?;
        Some(InstanceId { app: PathId::from_safe_name(app).ok()?, uuid })
    }

    /// Returns the container and the incarnation in the id of a task.
    pub fn split_task<T: AsRef<str> + ?Sized>(task: &T) -> Option<(&str, u64)> {
        let (rest, incarnation) = task.as_ref().rsplit_once('.')?;
        Some((rest.rsplit_once('.')?.1, incarnation.parse().ok()?))
    }

    pub fn task_id(&self, container: Option<&str>, incarnation: u64) -> TaskId {
        format!("{self}.{}.{incarnation}", container.unwrap_or(Self::APP_CONTAINER)).into()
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

impl FromStr for InstanceId {
    type Err = InvalidInstanceId;

    fn from_str(text: &str) -> Result<InstanceId, Self::Err> {
        InstanceId::parse(text).ok_or(InvalidInstanceId)
    }
}

impl TryFrom<String> for InstanceId {
    type Error = InvalidInstanceId;

    fn try_from(text: String) -> Result<InstanceId, Self::Error> {
        text.parse()
    }
}
