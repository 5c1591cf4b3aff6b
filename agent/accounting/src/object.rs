//! The compiled eBPF programs.

use std::borrow::Cow;
use std::fmt;

use sha2::{Digest, Sha256};

/// An eBPF object in ELF form.
#[derive(Clone)]
pub struct Object {
    bytes: Cow<'static, [u8]>,
    digest: [u8; 32],
}

impl Object {
    /// Returns the compiled eBPF programs that are embedded in the agent's binary.
    /// `cargo xtask build-ebpf` builds that object file, and the file is committed to the
    /// repository.
    pub fn embedded() -> Self {
        let bytes: &[u8] =
            aya::include_bytes_aligned!("../../../agent-ebpf/object/mezzo-agent-ebpf.o");
        Self::with_digest(Cow::Borrowed(bytes))
    }

    /// Wraps an eBPF object other than the embedded object. It must define the same maps.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self::with_digest(Cow::Owned(bytes))
    }

    fn with_digest(bytes: Cow<'static, [u8]>) -> Self {
        let digest = Sha256::digest(&bytes).into();
        Object { bytes, digest }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the SHA-256 digest, which identifies the version of the object.
    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = hex::encode(&self.digest[..4]);
        write!(f, "Object({start}…, {} bytes)", self.bytes.len())
    }
}
