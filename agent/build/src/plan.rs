//! The steps of a build, with literal values only.
//!
//! The JSON of an [`Action`] is part of its key in the cache. It omits each [`Source`], because the
//! key covers the files that the action reads instead.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::digest::Digest;
use crate::files::{Mode, Ownership};
use crate::image::Image;

#[derive(Debug)]
pub struct Plan {
    /// Each step comes after the steps that it needs. The last step leaves the image's files.
    pub steps: Vec<Step>,
    /// The result, except for its layers.
    pub image: Image,
}

/// One instruction of a stage.
#[derive(Debug)]
pub struct Step {
    pub line: usize,
    pub text: String,
    /// The files before the step.
    pub base: Files,
    /// `None` if the instruction changes no file.
    pub action: Option<Action>,
}

/// The content of a root file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    Empty,
    /// An image in Buildah's storage.
    Image(Digest),
    /// The result of the step with this index.
    Step(usize),
}

/// The place from which a step reads files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Context,
    /// An index of `BuildRequest::named_contexts`.
    NamedContext(usize),
    Files(Files),
}

#[derive(Debug, Serialize)]
pub enum Action {
    Run(Run),
    Copy(Copy),
    /// `owner` has the form of `USER`.
    CreateDirectory {
        path: String,
        owner: String,
    },
}

#[derive(Debug, Serialize)]
pub struct Run {
    pub command: Vec<String>,
    /// The path and the text of a script that the command runs.
    pub script: Option<(String, String)>,
    pub variables: BTreeMap<String, String>,
    pub user: String,
    pub directory: String,
    pub mounts: Vec<Mount>,
    pub has_network: bool,
}

#[derive(Debug, Serialize)]
pub struct Mount {
    /// An absolute path. Only a secret in a variable has none.
    pub target: Option<String>,
    pub is_read_only: bool,
    pub kind: MountKind,
}

#[derive(Debug, Serialize)]
pub enum MountKind {
    Bind(Location),
    /// `seed` is the first content. Only one build at a time gets a cache that `is_locked`.
    Cache {
        id: String,
        seed: Option<Location>,
        ownership: Ownership,
        is_locked: bool,
    },
    Tmpfs {
        bytes: Option<u64>,
    },
    Secret {
        id: String,
        variable: Option<String>,
        ownership: Ownership,
    },
}

/// A file or a directory in a source.
#[derive(Debug, Serialize)]
pub struct Location {
    #[serde(skip)]
    pub source: Source,
    pub path: String,
}

/// A `COPY` or an `ADD`.
#[derive(Debug, Serialize)]
pub struct Copy {
    #[serde(skip)]
    pub source: Source,
    pub inputs: Vec<Input>,
    /// An absolute path. A final slash makes it a directory.
    pub destination: String,
    /// Has the form of `USER`. Without it, the files keep their owners.
    pub owner: Option<String>,
    pub mode: Option<Mode>,
    pub excludes: Vec<String>,
    /// True to keep the directories above each input.
    pub keeps_parents: bool,
    /// True to ignore the existing files, and replace all that are in the way.
    pub is_linked: bool,
}

#[derive(Debug, Serialize)]
pub enum Input {
    /// A path in the source, which may have wildcards.
    Path {
        pattern: String,
        unpacks: bool,
    },
    Url {
        url: String,
        name: String,
        checksum: Option<String>,
        unpacks: bool,
    },
    Document {
        name: String,
        text: String,
    },
}

impl Copy {
    /// Returns the step that copies all files of `source` to the root directory.
    pub fn everything(source: Source) -> Copy {
        Copy {
            source,
            inputs: vec![Input::Path { pattern: "/".to_owned(), unpacks: false }],
            destination: "/".to_owned(),
            owner: None,
            mode: None,
            excludes: Vec::new(),
            keeps_parents: false,
            is_linked: false,
        }
    }
}

/// Returns `path` as an absolute path without `.` and `..`. A relative path starts at `directory`.
pub fn absolute(directory: &str, path: &str) -> String {
    let start = if path.starts_with('/') { "" } else { directory };
    let mut names = Vec::new();

    for name in start.split('/').chain(path.split('/')) {
        match name {
            "" | "." => {}
            ".." => _ = names.pop(),
            _ => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}
