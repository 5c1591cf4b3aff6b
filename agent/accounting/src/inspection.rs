//! Examines a host without changing it: the features that it supports, and the programs that are
//! attached.

use std::collections::BTreeSet;
use std::path::Path;
use std::{io, panic, thread};

use libbpf_rs::Link;
use libbpf_rs::query::LinkTypeInfo;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::accounting::{Options, statuses};
use crate::error::OpenError;
use crate::feature::{Feature, PROGRAMS, ReuseOutcome, State};
use crate::host::{self, Root, TaskId};
use crate::load::LoadedObject;
use crate::pins::Pins;

/// A mount point that every kernel with eBPF has.
const BPFFS: &str = "/sys/fs/bpf";

/// Returns the features that an agent would get below the cgroup v2 `tree`. The kernel verifies
/// every program, but no program is attached. Blocks for about half a second.
///
/// # Errors
/// Fails if eBPF cannot be used at all.
pub fn probe_features(tree: &Path) -> Result<State, OpenError> {
    host::require_capabilities()?;
    let root = Root::open_any(tree)?;
    let Options { pins, object, kernel_types, .. } = Options::new(tree, BPFFS);

    let probe = || {
        mount_private_bpffs(&pins).map_err(|source| OpenError::Pin {
            action: "mount",
            path: pins.clone(),
            source,
        })?;
        let mut loaded = LoadedObject::load(&object, &root, &Pins::open(&pins)?, &kernel_types, 1)?;
        let failures = PROGRAMS
            .iter()
            .filter_map(|program| Some((program.name, loaded.verify(program).err()?)));
        Ok(State { reuse: ReuseOutcome::Fresh, features: statuses(&failures.collect()) })
    };

    thread::scope(|scope| scope.spawn(probe).join())
        .unwrap_or_else(|payload| panic::resume_unwind(payload))
}

/// Mounts a bpffs that only this thread sees. Its pins disappear with the thread, even if the
/// process is killed.
fn mount_private_bpffs(directory: &Path) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)?;
    host::mount_bpffs(directory)
}

/// The names of the programs that an agent should have loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Programs {
    pub attached: BTreeSet<&'static str>,
    pub missing: BTreeSet<&'static str>,
}

impl Programs {
    /// Asks the kernel about the programs of all `supported` features. `root` and `pins` are those
    /// of [`Options`].
    ///
    /// # Errors
    /// Fails if the cgroup `root` does not exist.
    pub fn inspect(root: &Path, pins: &Path, supported: &State) -> io::Result<Self> {
        let TaskId(root) = TaskId::of(root)?;
        let pins = Pins::at(pins);
        let is_attached = |program: &&str| {
            let link = Link::open(pins.link_path(program)).and_then(|link| link.info());
            link.is_ok_and(|link| match link.info {
                // A link that was detached stays pinned, but has no cgroup.
                LinkTypeInfo::Cgroup(link) => link.cgroup_id == root,
                _ => true,
            })
        };

        let features = Feature::ALL.into_iter().filter(|feature| supported.is_on(*feature));
        let (attached, missing) =
            features.flat_map(Feature::programs).copied().partition(is_attached);
        Ok(Programs { attached, missing })
    }
}
