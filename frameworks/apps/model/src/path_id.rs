//! Ids of apps and groups.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use mezzo_router_protocol::AppId;
use serde::{Deserialize, Serialize};

/// Maximum length of an id. The ids of tasks and executors add up to 71 bytes, and must be valid
/// file names.
const BYTES_MAX: usize = 180;
/// Maximum number of names in an id. Each name can create a group, and each change writes all
/// enclosing groups.
const SEGMENTS_MAX: usize = 16;

/// The absolute path of an app or group, such as `/shop/web`. The default is the root group, `/`.
///
/// Ids are ordered segment by segment, so a group is directly followed by everything that it
/// contains.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(try_from = "String", into = "String")]
pub struct PathId(Arc<str>);

/// The reason why a text is not a [`PathId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathIdError {
    #[error(
        "invalid name '{0}': use lowercase letters and digits, with hyphens or dots between them"
    )]
    Segment(String),
    #[error("an id may have at most {BYTES_MAX} characters and {SEGMENTS_MAX} levels")]
    TooLong,
    #[error("'..' must not lead above the root group")]
    AboveRoot,
}

impl PathId {
    /// Returns the id of the root group.
    pub fn root() -> PathId {
        PathId("/".into())
    }

    /// Resolves `path` relative to this group, as a file system does.
    pub fn join(&self, path: &str) -> Result<PathId, PathIdError> {
        if path.len() > BYTES_MAX {
            return Err(PathIdError::TooLong);
        }

        let mut segments = if path.starts_with('/') { vec![] } else { self.segments().collect() };
        for segment in path.split('/') {
            match segment {
                "" | "." => {}
                ".." => _ = segments.pop().ok_or(PathIdError::AboveRoot)?,
                _ if segment.split('.').all(is_label) => segments.push(segment),
                _ => return Err(PathIdError::Segment(segment.to_owned())),
            }
        }

        let id = format!("/{}", segments.join("/"));
        if id.len() > BYTES_MAX || segments.len() > SEGMENTS_MAX {
            Err(PathIdError::TooLong)
        } else {
            Ok(PathId(id.into()))
        }
    }

    /// Returns the id with its leading slash.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether this is the id of the root group.
    pub fn is_root(&self) -> bool {
        self.as_str() == "/"
    }

    /// Returns the names between the slashes.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.split('/').filter(|segment| !segment.is_empty())
    }

    /// Returns the enclosing group, or `None` for the root group.
    pub fn parent(&self) -> Option<PathId> {
        match self.0.rsplit_once('/')? {
            (_, "") => None,
            ("", _) => Some(PathId::root()),
            (parent, _) => Some(PathId(parent.into())),
        }
    }

    /// Returns all enclosing groups, from the parent to the root.
    pub fn ancestors(&self) -> impl Iterator<Item = PathId> + use<> {
        std::iter::successors(self.parent(), PathId::parent)
    }

    /// Returns the enclosing group that is directly below the root: `/shop` for `/shop/eu/web`,
    /// `None` for `/web`.
    pub fn top_level_group(&self) -> Option<PathId> {
        self.ancestors().take_while(|group| !group.is_root()).last()
    }

    /// Returns whether this id is `group` or lies below it.
    pub fn is_within(&self, group: &PathId) -> bool {
        let rest = self.0.strip_prefix(group.as_str());
        group.is_root() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns whether `name` is this id, or its last segments.
    pub fn has_name(&self, name: &str) -> bool {
        let group = self.as_str().strip_suffix(name);
        group.is_some_and(|group| group.is_empty() || group.ends_with('/'))
    }

    /// Returns the form with which task ids begin: `shop_web` for `/shop/web`.
    pub fn safe_name(&self) -> String {
        self.0[1..].replace('/', "_")
    }

    /// Parses the result of [`safe_name`](Self::safe_name).
    pub fn from_safe_name(name: &str) -> Result<PathId, PathIdError> {
        name.replace('_', "/").parse()
    }

    /// Returns the name of the app's tasks, which is also its name in DNS: `web.shop` for
    /// `/shop/web`.
    pub fn discovery_name(&self) -> String {
        self.segments().rev().collect::<Vec<_>>().join(".")
    }
}

/// Returns whether `text` consists of lowercase letters and digits, with hyphens only between them.
pub(crate) fn is_label(text: &str) -> bool {
    !text.is_empty()
        && text.trim_matches('-') == text
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

impl Default for PathId {
    fn default() -> PathId {
        PathId::root()
    }
}

impl Ord for PathId {
    fn cmp(&self, other: &PathId) -> std::cmp::Ordering {
        let slash_first = |byte| if byte == b'/' { 0 } else { byte };
        self.0.bytes().map(slash_first).cmp(other.0.bytes().map(slash_first))
    }
}

impl PartialOrd for PathId {
    fn partial_cmp(&self, other: &PathId) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl FromStr for PathId {
    type Err = PathIdError;

    fn from_str(text: &str) -> Result<PathId, PathIdError> {
        PathId::root().join(text)
    }
}

impl TryFrom<String> for PathId {
    type Error = PathIdError;

    fn try_from(text: String) -> Result<PathId, PathIdError> {
        text.parse()
    }
}

impl From<PathId> for String {
    fn from(id: PathId) -> String {
        id.as_str().to_owned()
    }
}

impl From<&PathId> for AppId {
    fn from(id: &PathId) -> AppId {
        AppId::from(id.as_str())
    }
}

impl fmt::Display for PathId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> PathId {
        text.parse().unwrap()
    }

    #[test]
    fn resolves_relative_paths() {
        assert_eq!(id("shop/eu/").join("../db").unwrap().as_str(), "/shop/db");
        assert_eq!(id("shop").join("/db").unwrap().as_str(), "/db");
        assert_eq!(id("shop").join("../.."), Err(PathIdError::AboveRoot));
        assert_eq!(id("shop").join(&"a".repeat(178)), Err(PathIdError::TooLong));
        assert_eq!(id("shop").join(&"a/".repeat(16)), Err(PathIdError::TooLong));
    }

    #[test]
    fn group_is_followed_by_its_content() {
        assert!([id("/"), id("a"), id("a/z"), id("a-b"), id("a.b")].is_sorted());
        assert!(id("a/z").is_within(&id("a")) && !id("a-b").is_within(&id("a")));
    }
}
