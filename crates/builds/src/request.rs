//! The description of one build.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The first line of the input of a [`BuildTask`](crate::BuildTask), as JSON.
///
/// An agent refuses a field that it does not know, because it would build another image than the
/// client expects. A new field must therefore be left out while it has its default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct BuildRequest {
    /// The text of the Dockerfile.
    pub dockerfile: String,
    /// The stage to build. The default is the last stage.
    pub target: Option<String>,
    /// The values for `ARG`.
    pub arguments: BTreeMap<String, String>,
    /// The labels to add to the image.
    pub labels: BTreeMap<String, String>,
    /// The values for `RUN --mount=type=secret`, by id.
    pub secrets: BTreeMap<String, BuildSecret>,
    /// The names of further contexts, whose files are in the archive.
    pub named_contexts: Vec<String>,
    /// Further contexts that are images in a registry: a reference such as `alpine:3`, by name.
    pub image_contexts: BTreeMap<String, String>,
    /// Platforms such as `linux/amd64`. Unless the list is empty, it must include the agent's.
    pub platforms: Vec<String>,
    /// True to run all steps, even those in the cache.
    pub no_cache: bool,
    /// True to ask the registries for newer base images.
    pub pull: bool,
}

impl BuildRequest {
    /// Maximum length of the line of JSON with a build's Dockerfile, arguments, labels and secrets.
    /// A byte of a secret takes up to four bytes in it.
    pub const BYTES_MAX: usize = 8 << 20;
}

/// The value of a build secret. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BuildSecret(pub Vec<u8>);

impl fmt::Debug for BuildSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("BuildSecret(..)")
    }
}
