//! The manifest of the compiled eBPF object that is committed to the repository: digests and tool
//! versions.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::toolchain::{LINKER_VERSION, Toolchain};
use crate::cargo;
use crate::digest::digest;

const MANIFEST: &str = "agent-ebpf/object/manifest.json";

/// The digests and tool versions of an eBPF object. Digests are SHA-256 in hexadecimal.
pub struct Manifest {
    pub object: String,
    pub sources: String,
    rustc: String,
    llvm: String,
    bpf_linker: String,
}

impl Manifest {
    pub fn new(object: &[u8], sources: &str, toolchain: &Toolchain) -> Self {
        Manifest {
            object: digest(object),
            sources: sources.to_owned(),
            rustc: toolchain.release.clone(),
            llvm: toolchain.llvm.clone(),
            bpf_linker: LINKER_VERSION.to_owned(),
        }
    }

    /// # Errors
    /// When the manifest is missing or lacks a field.
    pub fn read() -> Result<Self> {
        let text = std::fs::read_to_string(path())
            .with_context(|| format!("cannot read {MANIFEST}; run `cargo xtask build-ebpf`"))?;
        let value: Value =
            serde_json::from_str(&text).with_context(|| format!("{MANIFEST}: invalid JSON"))?;

        let field = |name: &str| {
            let text = value[name].as_str().with_context(|| format!("{MANIFEST} lacks {name}"))?;
            Ok::<_, anyhow::Error>(text.to_owned())
        };
        Ok(Manifest {
            object: field("object_sha256")?,
            sources: field("sources_sha256")?,
            rustc: field("rustc")?,
            llvm: field("llvm")?,
            bpf_linker: field("bpf_linker")?,
        })
    }

    /// # Errors
    /// When the file cannot be written.
    pub fn write(&self) -> Result<()> {
        let value = json!({
            "object_sha256": self.object,
            "sources_sha256": self.sources,
            "rustc": self.rustc,
            "llvm": self.llvm,
            "bpf_linker": self.bpf_linker,
        });
        let text = serde_json::to_string_pretty(&value)
            .context("cannot encode the manifest as JSON")?
            + "\n";
        std::fs::write(path(), text).with_context(|| format!("cannot write {MANIFEST}"))
    }

    /// Returns whether both manifests have the same tool versions.
    pub fn same_tools(&self, other: &Self) -> bool {
        self.tools() == other.tools()
    }

    pub fn tools(&self) -> String {
        format!("rustc {}, LLVM {}, bpf-linker {}", self.rustc, self.llvm, self.bpf_linker)
    }
}

fn path() -> PathBuf {
    cargo::root().join(MANIFEST)
}
