//! Features that a request can require from the launcher.
//!
//! Agent and launcher may be of different versions. An old launcher ignores a field that it does not know, and would start
//! a container without the protection that the field asks for. So each request names the features that it cannot do
//! without, and a launcher refuses a request with a feature that it does not support. A new field needs a new feature here
//! if ignoring the field would be wrong.

use std::fmt;

use mezzo_agent_container::{Mount, MountSource, ProcessSpec};

use crate::secrets::{IMAGE_FILE_MODE, PRIVATE_FILE_MODE};

/// Error text for an unknown request type. A launcher that predates [`Features`] returns it for every launch of a newer
/// agent. Agents compare this text, so it must not change.
pub(crate) const UNKNOWN_REQUEST: &str = "the request asks for nothing that this launcher knows";

/// A set of features: bit N stands for the Nth name in [`NAMES`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Features(pub u64);

/// Feature names in the order of their bits. Add new names only at the end.
const NAMES: [&str; 18] = [
    "confinement",
    "secret files",
    "system call filters",
    "running commands with the settings of a container's launch",
    "a /dev/shm for each container",
    "showing a container its own volumes inside hidden directories",
    "tasks without privilege escalation",
    "applying a cgroup limit just before the command starts",
    "pausing a container before its command starts",
    "images and volumes",
    "resource limits and ambient capabilities",
    "terminals",
    "anonymous volumes, tmpfs options and links in images",
    "stop signals and commands that are process 1",
    "container networks",
    "interactive commands",
    "streaming the output of a container",
    "modes of files",
];

impl Features {
    pub const CONFINEMENT: Features = Features(1 << 0);
    pub const SECRETS: Features = Features(1 << 1);
    pub const SYSTEM_CALLS: Features = Features(1 << 2);
    pub const CONTEXT: Features = Features(1 << 3);
    pub const SHARED_MEMORY: Features = Features(1 << 4);
    pub const VOLUMES: Features = Features(1 << 5);
    pub const NO_NEW_PRIVILEGES: Features = Features(1 << 6);
    pub const LATE_LIMIT: Features = Features(1 << 7);
    pub const PAUSE: Features = Features(1 << 8);
    /// Root file systems, mounts, user and network namespaces, and the size of `/dev/shm`.
    pub const IMAGES: Features = Features(1 << 9);
    pub const LIMITS: Features = Features(1 << 10);
    pub const TERMINAL: Features = Features(1 << 11);
    pub const MOUNT_OPTIONS: Features = Features(1 << 12);
    pub const INIT_OPTIONS: Features = Features(1 << 13);
    pub const NETWORKS: Features = Features(1 << 14);
    pub const SESSIONS: Features = Features(1 << 15);
    pub const OUTPUT_PACKETS: Features = Features(1 << 16);
    pub const FILE_MODES: Features = Features(1 << 17);

    pub fn required_by(spec: &ProcessSpec) -> Features {
        let has_options = |mount: &Mount| match mount.source {
            Some(MountSource::Tmpfs(_)) => {
                mount.read_only || mount.tmpfs_no_exec || !mount.tmpfs_options.is_empty()
            }
            Some(MountSource::RootfsPath(_)) => true,
            _ => false,
        };
        // An old launcher makes every file private, as the tasks that predate modes expect.
        let is_default_mode = |mode: &u32| matches!(*mode, PRIVATE_FILE_MODE | IMAGE_FILE_MODE);
        let confinement = spec.confinement.as_ref();
        Features::of([
            (Features::CONFINEMENT, confinement.is_some()),
            (Features::SECRETS, !spec.secrets.is_empty()),
            (Features::FILE_MODES, !spec.secret_modes.iter().all(is_default_mode)),
            (Features::SYSTEM_CALLS, !spec.system_calls.is_empty()),
            (Features::SHARED_MEMORY, spec.ipc_namespace && spec.mount_namespace),
            (
                Features::VOLUMES,
                confinement.is_some_and(|confinement| !confinement.volumes.is_empty()),
            ),
            (Features::NO_NEW_PRIVILEGES, spec.no_new_privileges()),
            (Features::LATE_LIMIT, !spec.late_limit.is_empty()),
            (Features::PAUSE, spec.pause),
            (Features::IMAGES, spec.rootfs.is_some() || !spec.mounts.is_empty()),
            (Features::IMAGES, spec.user_namespace || spec.network_namespace || spec.shm_bytes > 0),
            (Features::MOUNT_OPTIONS, spec.mounts.iter().any(has_options)),
            (Features::MOUNT_OPTIONS, spec.rootfs.iter().any(|root| !root.links.is_empty())),
            (Features::NETWORKS, spec.join_network),
            (Features::TERMINAL, spec.terminal),
            (Features::SESSIONS, spec.input || spec.join_pid_namespace),
            (Features::OUTPUT_PACKETS, spec.output_packets),
            (Features::INIT_OPTIONS, spec.stop_signal.is_some() || spec.nested_pid_namespace),
            (Features::LIMITS, !spec.rlimits.is_empty() || spec.ambient_capabilities != 0),
        ])
    }

    /// Returns the set of the features that are paired with `true`.
    pub fn of<const N: usize>(required: [(Features, bool); N]) -> Features {
        let required = required.into_iter().filter(|(_, is_required)| *is_required);
        Features(required.fold(0, |set, (feature, _)| set | feature.0))
    }

    /// The features of this set that this version does not support.
    pub fn unsupported(self) -> Features {
        Features(self.0 & !((1 << NAMES.len()) - 1))
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for bit in (0..u64::BITS as usize).filter(|bit| self.0 >> bit & 1 == 1) {
            f.write_str(separator)?;
            match NAMES.get(bit) {
                Some(name) => f.write_str(name)?,
                None => write!(f, "feature {bit}")?,
            }
            separator = ", ";
        }
        Ok(())
    }
}

/// The part of a request that an older launcher does not support. The agent words the error, because that launcher does
/// not know the names of the features that it lacks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unsupported {
    Features(Features),
    Request,
}

impl Unsupported {
    /// Decodes a refusal. Returns `None` if the refusal has another cause.
    pub fn of(message: &str, features: Features) -> Option<Self> {
        if !features.is_empty() {
            return Some(Self::Features(features));
        }
        (message == UNKNOWN_REQUEST).then_some(Self::Request)
    }
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missing: &dyn fmt::Display = match self {
            Self::Features(features) => features,
            Self::Request => &"requests of this agent",
        };
        write!(
            f,
            "the running mezzo-launcher is too old: it does not support {missing}; restart the \
             agent to upgrade it, and see the agent's log if that fails"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_supported_and_unsupported_features() {
        let next = Features(1 << NAMES.len());
        let set =
            Features::of([(Features::SECRETS, true), (Features::CONFINEMENT, false), (next, true)]);
        assert_eq!(set.to_string(), format!("secret files, feature {}", NAMES.len()));
        assert_eq!(set.unsupported(), next);
        assert!(Features::SECRETS.unsupported().is_empty());
    }

    #[test]
    fn old_launcher_may_start_files_with_default_modes() {
        let needs_feature = |mode| {
            let spec = ProcessSpec { secret_modes: vec![mode], ..ProcessSpec::default() };
            Features::required_by(&spec).0 & Features::FILE_MODES.0 != 0
        };
        assert_eq!([0o400, 0o444, 0o555].map(needs_feature), [false, false, true]);
    }

    #[test]
    fn explains_refusals_of_old_launchers_only() {
        let explain =
            |message: &str, features| Unsupported::of(message, features).unwrap().to_string();
        assert_eq!(Unsupported::of("no such container", Features::default()), None);
        let old = explain(UNKNOWN_REQUEST, Features::default());
        assert!(old.contains("does not support requests of this agent; restart"), "{old}");
        let missing = explain("", Features::SECRETS);
        assert!(missing.contains("does not support secret files; restart"), "{missing}");
    }
}
