//! Loads the programs of the cluster network's fast path. They need neither a cgroup nor a bpffs.

use std::net::Ipv4Addr;
use std::os::fd::{AsFd, BorrowedFd};

use aya::maps::lpm_trie::{Key, LpmTrie};
use aya::maps::{Map, MapData, ProgramArray};
use aya::programs::{Program, ProgramError, ProgramFd};
use aya::{Ebpf, EbpfLoader};
use mezzo_agent_ebpf_common::Hop;

use crate::error::ForwardError;

/// The loaded programs. Their filter passes all packets to the host once this value is dropped, or
/// its process has ended.
pub struct Forwarder {
    filter: ProgramFd,
    hops: LpmTrie<MapData, [u8; 4], [u8; size_of::<Hop>()]>,
    _switch: ProgramArray<MapData>,
}

impl Forwarder {
    /// Loads the programs, without any hop. Blocks for some tens of milliseconds.
    ///
    /// # Errors
    /// This process may not use eBPF, or the kernel is older than Linux 5.12.
    pub fn load() -> Result<Self, ForwardError> {
        let object =
            aya::include_bytes_aligned!("../../../agent-ebpf/object/mezzo-agent-fast-path.o");
        let mut ebpf = EbpfLoader::new().load(object)?;
        let filter = load_program(&mut ebpf, "enter")?;
        let forward = load_program(&mut ebpf, "forward")?;

        let hops = LpmTrie::try_from(take_map(&mut ebpf, "HOPS")?)?;
        let mut switch = ProgramArray::try_from(take_map(&mut ebpf, "SWITCH")?)?;
        switch.set(0, &forward, 0)?;
        Ok(Self { filter, hops, _switch: switch })
    }

    /// Returns the program for a direct-action filter (`tc-bpf(8)`) at the ingress of each link.
    pub fn filter(&self) -> BorrowedFd<'_> {
        self.filter.as_fd()
    }

    /// Adds or replaces the hop to a subnet.
    ///
    /// # Errors
    /// The map is full, or the kernel lacks memory.
    pub fn set(&mut self, network: Ipv4Addr, prefix_len: u8, hop: Hop) -> Result<(), ForwardError> {
        let value: [u8; size_of::<Hop>()] = zerocopy::transmute!(hop);
        Ok(self.hops.insert(&Key::new(prefix_len.into(), network.octets()), &value, 0)?)
    }

    /// Removes the hop to a subnet.
    ///
    /// # Errors
    /// The subnet has no hop.
    pub fn remove(&mut self, network: Ipv4Addr, prefix_len: u8) -> Result<(), ForwardError> {
        Ok(self.hops.remove(&Key::new(prefix_len.into(), network.octets()))?)
    }
}

fn load_program(ebpf: &mut Ebpf, name: &'static str) -> Result<ProgramFd, ForwardError> {
    let Some(Program::SchedClassifier(program)) = ebpf.program_mut(name) else {
        return Err(ForwardError::NotInObject(name));
    };
    program.load()?;
    Ok(program.fd()?.try_clone().map_err(ProgramError::from)?)
}

fn take_map(ebpf: &mut Ebpf, name: &'static str) -> Result<Map, ForwardError> {
    ebpf.take_map(name).ok_or(ForwardError::NotInObject(name))
}
