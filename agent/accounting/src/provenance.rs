//! Records which eBPF object the attached programs came from.

use mezzo_agent_ebpf_common::{LAYOUT, Provenance};
use mezzo_agent_sys::BpfMap;
use zerocopy::{FromBytes, IntoBytes};

use crate::error::OpenError;
use crate::host::Root;
use crate::object::Object;
use crate::pins::Pins;

const MAP: &str = "ABOUT";

/// Reads the [`Provenance`] record that a previous run of the agent stored, if there is one. The
/// record says which eBPF object the attached programs came from, and to which cgroup they are
/// attached.
pub(crate) fn read(pins: &Pins) -> Option<Provenance> {
    let map = BpfMap::open(&pins.map(MAP)).ok()?;
    let bytes = map.get(0u32.as_bytes()).ok()??;
    Provenance::read_from_bytes(&bytes[..]).ok()
}

/// Records that the programs of `object` are attached to the cgroup `root`. Pass `None` as `object`
/// to record that the programs are being replaced.
pub(crate) fn write(pins: &Pins, root: &Root, object: Option<&Object>) -> Result<(), OpenError> {
    let path = pins.map(MAP);
    let provenance = record(root, object);
    BpfMap::open(&path)
        .and_then(|map| map.set(0u32.as_bytes(), provenance.as_bytes()))
        .map_err(|source| OpenError::Pin { action: "write", path, source })
}

pub(crate) fn record(root: &Root, object: Option<&Object>) -> Provenance {
    Provenance {
        object: object.map(Object::digest).unwrap_or_default(),
        root: root.id,
        layout: LAYOUT,
        level: root.level,
    }
}
