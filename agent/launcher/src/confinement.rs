//! What keeps a container from what is not its own, where it shares the machine's files.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use mezzo_agent_container::Confinement;
use mezzo_agent_sys::{Forbidden, attach_mount, bound_capabilities, copy_mount, forbid};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;
use nix::unistd::{chdir, mkdir};

use crate::launch::text;

/// Of `/proc`, what belongs to the machine and not to a process. Root could change it without any capability. In `/proc/pressure`
/// all users can set triggers: a process with thousands of them takes minutes to end after SIGKILL.
const MACHINE: &[&CStr] = &[
    c"/proc/sys",
    c"/proc/sysrq-trigger",
    c"/proc/irq",
    c"/proc/bus",
    c"/proc/fs",
    c"/proc/pressure",
];

/// Beside the own sandbox, with nothing in it.
const EMPTY: &[u8] = b"/.empty";
const READABLE: Mode = Mode::from_bits_truncate(0o755);
const NONE: Option<&CStr> = None;

/// A validated [`Confinement`], with its paths as C strings.
#[derive(Debug)]
pub(crate) struct ConfinementPlan {
    capabilities: u64,
    read_only: Vec<CString>,
    hidden: Vec<CString>,
    volumes: Vec<CString>,
    sandboxes: CString,
    sandbox: CString,
}

impl ConfinementPlan {
    pub fn new(spec: &Confinement) -> Result<Self, String> {
        let path = |bytes: &Vec<u8>| match bytes.first() {
            Some(b'/') => text("a path of the confinement", bytes.clone()),
            _ => Err(format!("{:?} is no absolute path", String::from_utf8_lossy(bytes))),
        };
        if way_below(&spec.sandboxes, &spec.sandbox).is_none_or(<[u8]>::is_empty) {
            return Err("the sandbox is not among the sandboxes".to_owned());
        }
        let is_hidden =
            |volume: &Vec<u8>| spec.hidden.iter().any(|top| way_below(top, volume).is_some());
        if let Some(volume) = spec.volumes.iter().find(|volume| !is_hidden(volume)) {
            let volume = String::from_utf8_lossy(volume);
            return Err(format!("the volume {volume:?} is in no hidden directory"));
        }
        Ok(Self {
            capabilities: spec.capabilities,
            read_only: spec.read_only.iter().map(path).collect::<Result<_, _>>()?,
            hidden: spec.hidden.iter().map(path).collect::<Result<_, _>>()?,
            volumes: spec.volumes.iter().map(path).collect::<Result<_, _>>()?,
            sandboxes: path(&spec.sandboxes)?,
            sandbox: path(&spec.sandbox)?,
        })
    }

    /// In the container's mount namespace, whose working directory is the sandbox.
    pub fn apply(&self) -> io::Result<()> {
        for path in &self.read_only {
            pass_over_missing(forbid(path, Forbidden::Writing))?;
        }
        for path in MACHINE {
            pass_over_missing(bind(path, path).and_then(|()| forbid(path, Forbidden::Writing)))?;
        }
        self.cover()?;
        bound_capabilities(self.capabilities)
    }

    /// Covers all sandboxes and puts the own one back in its place; what is hidden is covered by a directory beside it, for each
    /// file system that is made costs a launch more than all that is mounted of it.
    fn cover(&self) -> io::Result<()> {
        let own = copy_directory(c".")?;
        let volumes = self.volumes.iter().map(|path| copy_directory(path));
        let volumes = volumes.collect::<io::Result<Vec<_>>>()?;
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        // As tmpfs, and made in half the time; nothing is written there that would need a limit.
        mount(Some(c"mezzo"), self.sandboxes.as_c_str(), Some(c"ramfs"), flags, NONE)?;
        let sandboxes = self.sandboxes.as_bytes();
        make_way(sandboxes, way_below(sandboxes, self.sandbox.as_bytes()).unwrap_or_default())?;
        let empty = [sandboxes, EMPTY].concat();
        mkdir(empty.as_slice(), READABLE)?;
        let covers = (0..).zip(&self.hidden).map(|(number, path)| self.make_cover(number, path));
        let covers = covers.collect::<io::Result<Vec<_>>>()?;
        forbid(&self.sandboxes, Forbidden::Writing)?;
        attach_mount(own.as_fd(), &self.sandbox)?;
        forbid(&self.sandbox, Forbidden::Privileges)?;
        chdir(self.sandbox.as_c_str())?;
        for (path, cover) in self.hidden.iter().zip(&covers) {
            // As little can be written there as in what it is mounted from.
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
            pass_over_missing(covered)?;
        }
        for (path, volume) in self.volumes.iter().zip(volumes) {
            attach_mount(volume.as_fd(), path)?;
            forbid(path, Forbidden::Privileges)?;
        }
        Ok(())
    }

    /// Makes the mount points of the volumes in a hidden directory, within a directory that will cover it. Returns `None` if it has
    /// no volumes of this container.
    fn make_cover(&self, number: usize, hidden: &CStr) -> io::Result<Option<Vec<u8>>> {
        let ways = self.volumes.iter();
        let mut ways =
            ways.filter_map(|path| way_below(hidden.to_bytes(), path.as_bytes())).peekable();
        if ways.peek().is_none() {
            return Ok(None);
        }
        let cover = format!("{}-{number}", String::from_utf8_lossy(EMPTY));
        let cover = [self.sandboxes.as_bytes(), cover.as_bytes()].concat();
        mkdir(cover.as_slice(), READABLE)?;
        ways.try_for_each(|way| make_way(&cover, way))?;
        Ok(Some(cover))
    }
}

/// Returns how `path` goes on behind the directory `top`: empty for `top` itself, `None` if it is elsewhere.
fn way_below<'a>(top: &[u8], path: &'a [u8]) -> Option<&'a [u8]> {
    path.strip_prefix(top).filter(|way| way.is_empty() || way.starts_with(b"/"))
}

/// Makes the directories on the way below `top`, which is there.
fn make_way(top: &[u8], way: &[u8]) -> io::Result<()> {
    let path = [top, way].concat();
    let ends = (top.len() + 1..path.len()).filter(|&end| path[end] == b'/');
    for end in ends.chain([path.len()]) {
        match mkdir(&path[..end], READABLE) {
            // On the way to another volume, too.
            Err(Errno::EEXIST) => {}
            made => made?,
        }
    }
    Ok(())
}

fn copy_directory(path: &CStr) -> io::Result<OwnedFd> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    copy_mount(open(path, flags, Mode::empty())?.as_fd())
}

fn bind(from: &CStr, to: &CStr) -> io::Result<()> {
    Ok(mount(Some(from), to, NONE, MsFlags::MS_BIND, NONE)?)
}

/// Kernels differ in what they have.
fn pass_over_missing(done: io::Result<()>) -> io::Result<()> {
    match done {
        Err(error) if error.raw_os_error() == Some(Errno::ENOENT as i32) => Ok(()),
        done => done,
    }
}
