//! Mounts that restrict a container's view of the host's file system.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use mezzo_agent_container::Confinement;
use mezzo_agent_sys::{MountRestriction, attach_mount, copy_mount, forbid};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;
use nix::unistd::{chdir, mkdir};

use crate::launch::c_string;
use crate::request_error::RequestError;
use crate::terminals::replace_host_terminals;

/// Host-wide parts of `/proc`, which are made read-only because root could change them without any
/// capability. The list includes `/proc/pressure`, where any user can set triggers: a process with
/// thousands of triggers takes minutes to exit after SIGKILL.
const HOST_WIDE_PROC_PATHS: &[&CStr] = &[
    c"/proc/sys",
    c"/proc/sysrq-trigger",
    c"/proc/irq",
    c"/proc/bus",
    c"/proc/fs",
    c"/proc/pressure",
];

/// An empty directory that is mounted over hidden directories.
const EMPTY_DIR: &[u8] = b"/.empty";
const DIRECTORY_MODE: Mode = Mode::from_bits_truncate(0o755);
const NONE: Option<&CStr> = None;

/// The validated paths of a [`Confinement`], as C strings.
#[derive(Debug)]
pub(crate) struct ConfinementPlan {
    read_only: Vec<CString>,
    hidden: Vec<CString>,
    volumes: Vec<CString>,
    sandboxes: CString,
    sandbox: CString,
}

impl ConfinementPlan {
    pub fn new(spec: &Confinement) -> Result<Self, RequestError> {
        let path = |bytes: &Vec<u8>| match bytes.first() {
            Some(b'/') => c_string("the confinement path", bytes.clone()),
            _ => Err(RequestError::RelativeConfinementPath(String::from_utf8_lossy(bytes).into())),
        };

        if path_below(&spec.sandboxes, &spec.sandbox).is_none_or(<[u8]>::is_empty) {
            return Err(RequestError::MisplacedSandbox);
        }
        let is_hidden =
            |volume: &Vec<u8>| spec.hidden.iter().any(|top| path_below(top, volume).is_some());
        if let Some(volume) = spec.volumes.iter().find(|volume| !is_hidden(volume)) {
            let volume = String::from_utf8_lossy(volume);
            return Err(RequestError::VolumeNotHidden(volume.into_owned()));
        }

        Ok(Self {
            read_only: spec.read_only.iter().map(path).collect::<Result<_, _>>()?,
            hidden: spec.hidden.iter().map(path).collect::<Result<_, _>>()?,
            volumes: spec.volumes.iter().map(path).collect::<Result<_, _>>()?,
            sandboxes: path(&spec.sandboxes)?,
            sandbox: path(&spec.sandbox)?,
        })
    }

    /// Applies the plan. Must run in the container's mount namespace, with the sandbox as working
    /// directory.
    pub fn apply(&self) -> io::Result<()> {
        for path in &self.read_only {
            ignore_missing(forbid(path, MountRestriction::Writing))?;
        }
        protect_proc()?;
        ignore_missing(replace_host_terminals().map_err(io::Error::from))?;
        self.hide_directories()
    }

    /// Hides all sandboxes by mounting a ramfs over their top directory, then mounts the
    /// container's own sandbox at its path again. The other directories to hide are covered with
    /// bind mounts from the same ramfs, which is cheaper than creating more file systems.
    fn hide_directories(&self) -> io::Result<()> {
        // Copy the volumes' mounts while their paths are still visible.
        let volumes = self.volumes.iter().map(|path| copy_directory_mount(path));
        let volumes = volumes.collect::<io::Result<Vec<_>>>()?;

        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        // ramfs is created twice as fast as tmpfs, and nothing written here needs a size limit.
        mount(Some(c"mezzo"), self.sandboxes.as_c_str(), Some(c"ramfs"), flags, NONE)?;
        let sandboxes = self.sandboxes.as_bytes();
        create_dirs(sandboxes, path_below(sandboxes, self.sandbox.as_bytes()).unwrap_or_default())?;
        let empty = [sandboxes, EMPTY_DIR].concat();
        mkdir(empty.as_slice(), DIRECTORY_MODE)?;
        let covers = (0..).zip(&self.hidden).map(|(number, path)| self.make_cover(number, path));
        let covers = covers.collect::<io::Result<Vec<_>>>()?;
        forbid(&self.sandboxes, MountRestriction::Writing)?;

        // The working directory is still the covered sandbox. A detached copy would cost a
        // temporary mount namespace.
        mount(Some(c"."), self.sandbox.as_c_str(), NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?;
        chdir(self.sandbox.as_c_str())?;
        forbid(c".", MountRestriction::Privileges)?;

        for (path, cover) in self.hidden.iter().zip(&covers) {
            // Hide the path by bind-mounting a directory of the ramfs over it. The bind mount
            // inherits the read-only flag of the ramfs mount.
            let covered = match mount(
                Some(cover.as_deref().unwrap_or(&empty)),
                path.as_c_str(),
                NONE,
                MsFlags::MS_BIND,
                NONE,
            ) {
                Err(Errno::ENOTDIR) => bind(c"/dev/null", path),
                covered => covered.map_err(io::Error::from),
            };
            ignore_missing(covered)?;
        }

        for (path, volume) in self.volumes.iter().zip(volumes) {
            attach_mount(volume.as_fd(), path)?;
            forbid(path, MountRestriction::Privileges)?;
        }
        Ok(())
    }

    /// Creates the directory that will be mounted over `hidden` to hide it. The directory holds
    /// only mount points for the container's volumes below `hidden`. Returns `None` if there is no
    /// such volume.
    fn make_cover(&self, number: usize, hidden: &CStr) -> io::Result<Option<Vec<u8>>> {
        let suffixes = self.volumes.iter();
        let mut suffixes =
            suffixes.filter_map(|path| path_below(hidden.to_bytes(), path.as_bytes())).peekable();
        if suffixes.peek().is_none() {
            return Ok(None);
        }

        let cover = format!("{}-{number}", String::from_utf8_lossy(EMPTY_DIR));
        let cover = [self.sandboxes.as_bytes(), cover.as_bytes()].concat();
        mkdir(cover.as_slice(), DIRECTORY_MODE)?;
        for suffix in suffixes {
            create_dirs(&cover, suffix)?;
        }
        Ok(Some(cover))
    }
}

/// Makes the host-wide parts of `/proc` read-only.
pub(crate) fn protect_proc() -> io::Result<()> {
    for path in HOST_WIDE_PROC_PATHS {
        ignore_missing(bind(path, path).and_then(|()| forbid(path, MountRestriction::Writing)))?;
    }
    Ok(())
}

/// Returns the suffix of `path` after `top`: empty for `top` itself, `None` for a path outside of
/// `top`.
fn path_below<'a>(top: &[u8], path: &'a [u8]) -> Option<&'a [u8]> {
    path.strip_prefix(top).filter(|suffix| suffix.is_empty() || suffix.starts_with(b"/"))
}

/// Creates the directory whose path is `top` followed by `suffix`, and its missing parents. `top`
/// must exist.
fn create_dirs(top: &[u8], suffix: &[u8]) -> io::Result<()> {
    let path = [top, suffix].concat();
    let ends = (top.len() + 1..path.len()).filter(|&end| path[end] == b'/');
    for end in ends.chain([path.len()]) {
        match mkdir(&path[..end], DIRECTORY_MODE) {
            // Volumes may share parent directories.
            Err(Errno::EEXIST) => {}
            result => result?,
        }
    }
    Ok(())
}

fn copy_directory_mount(path: &CStr) -> io::Result<OwnedFd> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    copy_mount(open(path, flags, Mode::empty())?.as_fd())
}

fn bind(from: &CStr, to: &CStr) -> io::Result<()> {
    Ok(mount(Some(from), to, NONE, MsFlags::MS_BIND, NONE)?)
}

/// Ignores `ENOENT`: the available paths depend on the kernel.
fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.raw_os_error() == Some(Errno::ENOENT as i32) => Ok(()),
        result => result,
    }
}
