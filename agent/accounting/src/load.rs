//! Loads an eBPF object and attaches its programs.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use aya::{Btf, Ebpf, EbpfLoader, Endianness};
use mezzo_agent_sys::{bpf_link_cgroup, bpf_link_tracepoint, bpf_link_update};

use crate::error::{OpenError, ProgramFailure};
use crate::feature::{AttachPoint, PROGRAMS, Program};
use crate::host::Root;
use crate::kernel_types::KernelTypes;
use crate::maps;
use crate::object::Object;
use crate::offsets::Offsets;
use crate::pins::Pins;

/// Maps that have one entry per task.
const PER_TASK: [&str; 6] =
    ["TASKS", "COUNTERS", "DELAYS", "PORTS", "RESOLVERS", "DATAGRAM_CLIENTS"];

/// Average number of devices per task, which sizes the device map.
const DEVICES_PER_TASK: u32 = 16;

/// Backends of stable addresses for each task that the maps can hold. The default capacity then
/// suffices for the 960 machines of the default cluster network with 270 backends each.
const BACKENDS_PER_TASK: u32 = 16;

/// A loaded eBPF object file. Its maps are pinned, but the kernel's verifier has not checked its
/// programs yet.
pub(crate) struct LoadedObject {
    ebpf: Ebpf,
    types: Option<KernelTypes>,
    btf: Option<Btf>,
    offsets: Offsets,
}

impl LoadedObject {
    /// Creates the maps, or reuses pinned maps.
    pub fn load(
        object: &Object,
        root: &Root,
        pins: &Pins,
        kernel_types: &Path,
        capacity: u32,
    ) -> Result<Self, OpenError> {
        let data = std::fs::read(kernel_types).ok();
        let btf = data.as_ref().and_then(|data| Btf::parse(data, Endianness::default()).ok());
        let types = data.and_then(KernelTypes::parse);
        let offsets = Offsets::find(types.as_ref());
        let globals = Vec::from_iter(offsets.all());

        let mut loader = EbpfLoader::new();
        loader.default_map_pin_directory(pins.directory());
        loader.override_global("LEVEL", &root.level, true);
        for (name, value) in &globals {
            loader.override_global(name, value, true);
        }

        for map in PER_TASK {
            loader.map_max_entries(map, capacity);
        }
        loader.map_max_entries("DEVICES", capacity.saturating_mul(DEVICES_PER_TASK));
        loader.map_max_entries("BACKENDS", capacity.saturating_mul(BACKENDS_PER_TASK));
        // The definition of a socket storage cannot ask for pinning.
        for map in ["TRANSLATIONS", "DATAGRAM_PEERS"] {
            loader.map_pin_path(map, pins.map(map));
        }

        let ebpf = loader.load(object.bytes()).map_err(OpenError::Object)?;
        Ok(LoadedObject { ebpf, types, btf, offsets })
    }

    /// Attaches and pins every supported program, replacing earlier versions. Returns the reason
    /// for each failure.
    pub fn attach(
        &mut self,
        roots: &[&Root],
        pins: &Pins,
    ) -> BTreeMap<&'static str, ProgramFailure> {
        let mut failures = BTreeMap::new();
        for program in &PROGRAMS {
            if let Err(reason) = self.attach_one(program, roots, pins) {
                // The new program could not be attached. Also detach the version that a previous
                // run of the agent attached, because this agent does not know how that version
                // behaves.
                for (link, _) in links(program, roots) {
                    let _ = pins.unpin_link(&link);
                }
                failures.insert(program.name, reason);
            }
        }
        failures
    }

    fn attach_one(
        &mut self,
        program: &Program,
        roots: &[&Root],
        pins: &Pins,
    ) -> Result<(), ProgramFailure> {
        let fd = self.verify(program)?;
        for (name, root) in links(program, roots) {
            attach_link(program, fd, &name, root, pins)
                .map_err(|error| ProgramFailure::Attach { program: program.name, error })?;
        }
        Ok(())
    }

    /// Loads a program if this kernel supports it.
    pub fn verify(&mut self, program: &Program) -> Result<BorrowedFd<'_>, ProgramFailure> {
        // Check that the tracepoint has the argument that the program reads, before checking the
        // kernel's struct fields. If both checks would fail, the missing argument is the more
        // useful error message.
        if let (AttachPoint::Raw(name, Some((index, structure))), Some(types)) =
            (program.attach_point, &self.types)
            && let Ok(name) = name.to_str()
            && !types.has_argument(name, index, structure)
        {
            return Err(ProgramFailure::NoArgument { tracepoint: name, structure });
        }

        if let Some(field) = self.offsets.missing(program.offsets) {
            return Err(match self.types {
                Some(_) => ProgramFailure::NoField(field),
                None => ProgramFailure::NoTypes,
            });
        }
        self.load_program(program)
    }

    /// Loads a program, which runs the kernel's verifier.
    fn load_program(&mut self, program: &Program) -> Result<BorrowedFd<'_>, ProgramFailure> {
        use aya::programs::Program as Kind;
        let missing = || ProgramFailure::NotInObject(program.name);
        let aya_program = self.ebpf.program_mut(program.name).ok_or_else(missing)?;

        let loaded = match (&mut *aya_program, program.attach_point, &self.btf) {
            (Kind::CgroupSkb(aya_program), ..) => aya_program.load(),
            (Kind::CgroupSock(aya_program), ..) => aya_program.load(),
            (Kind::CgroupSockAddr(aya_program), ..) => aya_program.load(),
            (Kind::CgroupDevice(aya_program), ..) => aya_program.load(),
            (Kind::RawTracePoint(aya_program), ..) => aya_program.load(),
            (Kind::BtfTracePoint(aya_program), AttachPoint::Typed(name), Some(btf)) => {
                aya_program.load(name, btf)
            }
            _ => return Err(missing()),
        };

        let fd = loaded.and_then(|()| aya_program.fd());
        fd.map(|fd| fd.as_fd())
            .map_err(|error| ProgramFailure::Load { program: program.name, error })
    }
}

/// Returns the name and the root of each link of a program. A cgroup program needs a link for each
/// root.
pub(crate) fn links<'a>(
    program: &Program,
    roots: &[&'a Root],
) -> impl Iterator<Item = (String, &'a Root)> {
    let count =
        if matches!(program.attach_point, AttachPoint::Cgroup(_)) { roots.len() } else { 1 };
    ["", "_2"]
        .into_iter()
        .zip(roots)
        .take(count)
        .map(|(suffix, root)| (format!("{}{suffix}", program.name), *root))
}

fn attach_link(
    program: &Program,
    fd: BorrowedFd<'_>,
    name: &str,
    root: &Root,
    pins: &Pins,
) -> std::io::Result<()> {
    let link = match program.attach_point {
        AttachPoint::Cgroup(attach_type) => {
            if let Some((link, info)) = pins.link(name)
                && (info.cgroup, info.attach_type) == (root.id, attach_type)
            {
                return bpf_link_update(link.as_fd(), fd);
            }
            bpf_link_cgroup(fd, root.directory.as_fd(), attach_type)
        }
        AttachPoint::Typed(_) | AttachPoint::Raw(..) => {
            // A tracepoint link cannot be switched to a new program, so it must be replaced. Remove
            // the old link first, although a few events are then missed: with both links attached,
            // every event would be counted twice.
            pins.unpin_link(name)?;
            if program.name == "sched_switch" {
                maps::clear_running_map(pins)?;
            }
            match program.attach_point {
                AttachPoint::Raw(tracepoint, _) => bpf_link_tracepoint(fd, Some(tracepoint)),
                _ => bpf_link_tracepoint(fd, None),
            }
        }
    };
    pins.pin_link(name, &link?)
}
