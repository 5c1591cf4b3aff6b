//! Configuration files, whose content is part of a definition and is versioned with it.

use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use mezzo_types::FileRequest;
use serde::{Deserialize, Serialize};

/// A read-only file in each task. Every user who may change the app can read the content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(deny_unknown_fields)]
pub struct ConfigFile {
    /// Absolute path in the image, or a path relative to the sandbox.
    pub path: String,
    pub content: String,
    /// True if `content` is binary data in Base64.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub base64: bool,
    /// Permissions in octal. The default is `0444` in an image, and `0400` otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(as = "Option<String>", optional))]
    pub mode: Option<FileMode>,
    /// The agent replaces each `{{ NAME }}` by the task's environment variable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub template: bool,
    /// Name of the only container of a pod that gets the file. By default all containers get the
    /// file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
}

impl ConfigFile {
    /// Maximum size of the content, which is the agent's limit for a secret.
    pub const BYTES_MAX: usize = 128 << 10;

    /// Creates a file with the default options. Encodes the content unless it is text.
    pub fn new(path: String, content: Vec<u8>) -> ConfigFile {
        let file = ConfigFile { path, ..ConfigFile::default() };
        match str::from_utf8(&content) {
            Ok(text) if !text.contains('\0') => ConfigFile { content: text.to_owned(), ..file },
            _ => ConfigFile { content: BASE64_STANDARD.encode(content), base64: true, ..file },
        }
    }

    /// Returns the decoded content, or `None` if its Base64 is invalid.
    pub(crate) fn bytes(&self) -> Option<Vec<u8>> {
        if self.base64 {
            return BASE64_STANDARD.decode(&self.content).ok();
        }
        Some(self.content.clone().into_bytes())
    }

    /// Returns whether both entries describe the same path of the same containers.
    pub fn has_same_target(&self, other: &ConfigFile) -> bool {
        self.path == other.path && self.container == other.container
    }

    pub(crate) fn is_for(&self, container: &str) -> bool {
        self.container.as_ref().is_none_or(|name| name == container)
    }
}

/// The owner of a file, in the ids of the container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub struct FileOwner {
    pub uid: u32,
    pub gid: u32,
}

/// Permission bits. The JSON has a string, because the number 644 would be read as decimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FileMode(u32);

/// A text that is not a [`FileMode`].
#[derive(Debug, thiserror::Error)]
#[error("invalid mode '{0}': must be an octal number up to 0777, such as 0644")]
pub struct FileModeError(String);

impl FileMode {
    /// Returns the mode as chmod(2) takes it.
    pub fn bits(self) -> u32 {
        self.0
    }
}

impl FromStr for FileMode {
    type Err = FileModeError;

    fn from_str(text: &str) -> Result<Self, FileModeError> {
        match u32::from_str_radix(text, 8) {
            Ok(bits) if bits <= FileRequest::MODE_MAX => Ok(FileMode(bits)),
            _ => Err(FileModeError(text.to_owned())),
        }
    }
}

impl TryFrom<String> for FileMode {
    type Error = FileModeError;

    fn try_from(text: String) -> Result<Self, FileModeError> {
        text.parse()
    }
}

impl From<FileMode> for String {
    fn from(mode: FileMode) -> String {
        format!("{:04o}", mode.0)
    }
}
