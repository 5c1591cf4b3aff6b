//! The workspace's packages and targets, from `cargo metadata`.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::cargo;

#[derive(Deserialize)]
pub struct Metadata {
    /// The members of the workspace.
    pub packages: Vec<Package>,
}

#[derive(Deserialize)]
pub struct Package {
    pub name: String,
    pub manifest_path: PathBuf,
    /// The direct dependencies of the crate, of its tests and of its build script.
    pub dependencies: Vec<Dependency>,
    pub targets: Vec<Target>,
}

#[derive(Deserialize)]
pub struct Dependency {
    pub name: String,
    /// `dev`, `build`, or `None` for a dependency of the crate itself.
    pub kind: Option<String>,
}

#[derive(Deserialize)]
pub struct Target {
    pub name: String,
    /// Such as `lib`, `bin` or `test`.
    kind: Vec<String>,
    pub src_path: PathBuf,
    /// True if `cargo test` runs the target's tests.
    pub test: bool,
    /// True if `cargo test` runs the examples in the target's doc comments.
    pub doctest: bool,
}

impl Metadata {
    /// # Errors
    /// When `cargo metadata` fails.
    pub fn read() -> Result<Metadata> {
        let json = cargo::read(cargo::command(["metadata", "--no-deps", "--format-version=1"]))?;
        serde_json::from_str(&json).context("cannot read the output of `cargo metadata`")
    }
}

impl Package {
    pub fn library(&self) -> Option<&Target> {
        self.targets.iter().find(|target| target.is_library())
    }
}

impl Target {
    pub fn is_integration_test(&self) -> bool {
        self.test && self.kind == ["test"]
    }

    /// Returns Cargo's argument that selects this target.
    pub fn argument(&self) -> String {
        if self.is_library() {
            return "--lib".to_owned();
        }
        format!("--{}={}", self.kind.concat(), self.name)
    }

    fn is_library(&self) -> bool {
        self.kind.iter().any(|kind| kind.ends_with("lib"))
    }
}
