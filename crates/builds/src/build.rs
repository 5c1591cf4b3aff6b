//! A build as its user describes it, with the paths of the user's machine.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::BuildSecret;

/// The settings of a build, from flags or from a Compose file. The client reads the files that it
/// names, and sends them with a [`BuildRequest`](crate::BuildRequest).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Build {
    /// The [name](crate::BuiltImage::name) of the image.
    pub name: String,
    /// The directory whose files `COPY` and `ADD` can read.
    pub context: PathBuf,
    pub dockerfile: Dockerfile,
    /// The values for `ARG`.
    pub args: BTreeMap<String, String>,
    /// The labels to add to the image.
    pub labels: BTreeMap<String, String>,
    /// The stage to build. The default is the last stage.
    pub target: Option<String>,
    /// The values for `RUN --mount=type=secret`, by id.
    pub secrets: BTreeMap<String, SecretSource>,
    /// Further contexts, by the name that `FROM` and `--from` use.
    pub contexts: BTreeMap<String, NamedContext>,
    /// Platforms such as `linux/amd64`. Unless the list is empty, it must include the agent's.
    pub platforms: Vec<String>,
    /// True to run all steps, even those in the cache.
    pub no_cache: bool,
    /// True to ask the registries for newer base images.
    pub pull: bool,
}

/// The origin of a build's instructions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Dockerfile {
    /// The usual file in the context.
    #[default]
    Default,
    /// A file whose path is absolute, or relative to the current directory.
    Path(PathBuf),
    /// The instructions themselves.
    Inline(String),
}

/// The origin of a build secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    File(PathBuf),
    Value(BuildSecret),
}

/// The content of a further context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NamedContext {
    Directory(PathBuf),
    /// An image in a registry, such as `alpine:3`.
    Image(String),
}
