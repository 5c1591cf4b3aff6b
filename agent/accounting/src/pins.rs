//! The bpffs directory in which an agent pins its eBPF maps and links.
//!
//! The path is `<pins>/v<layout>/`, where the layout is the format version of the maps. Each map
//! has a file with the map's name, and each link has a file `link_<program>`.
//!
//! A restarted agent reuses identical programs, and replaces each changed program atomically. After
//! a change of the layout, it attaches the new programs before it removes the old programs. An
//! agent that leaves the cluster detaches its programs.
//!
//! `--ebpf=off` detaches the programs of an earlier run only while no container runs. A new
//! `--ebpf-capacity` needs new maps: reboot, or stop the agent and its tasks, and delete
//! `/sys/fs/bpf/mezzo`.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use mezzo_agent_ebpf_common::LAYOUT;
use mezzo_agent_sys::{BpfLink, bpf_link_info, bpf_open, bpf_pin};

use crate::error::OpenError;
use crate::feature::{AttachPoint, PROGRAMS};
use crate::host;

#[derive(Debug)]
pub(crate) struct Pins {
    /// This agent's bpffs directory. It has one subdirectory per layout (format version of the
    /// maps).
    parent: PathBuf,
    directory: PathBuf,
}

impl Pins {
    /// Builds the path of the pin directory below `parent`. Does not create the directory or check
    /// that it exists.
    pub fn at(parent: &Path) -> Self {
        Pins { parent: parent.to_owned(), directory: parent.join(format!("v{LAYOUT}")) }
    }

    /// Opens the pin directory below `parent`, and creates it if it is missing.
    pub fn open(parent: &Path) -> Result<Self, OpenError> {
        if !host::is_bpffs(parent) {
            return Err(OpenError::NoBpffs { path: parent.to_owned() });
        }
        let pins = Pins::at(parent);
        pins.create_directory()?;
        Ok(pins)
    }

    /// Returns the directory with the pins of the current layout (format version of the maps).
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn map(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Opens a program's pinned link. Returns `None` if it is missing or cannot be opened.
    pub fn link(&self, program: &str) -> Option<(OwnedFd, BpfLink)> {
        let link = bpf_open(&self.link_path(program)).ok()?;
        let info = bpf_link_info(link.as_fd()).ok()?;
        Some((link, info))
    }

    /// Pins a program's eBPF link. First unpins the earlier link, if any, which detaches the
    /// earlier program.
    pub fn pin_link(&self, program: &str, link: &OwnedFd) -> io::Result<()> {
        self.unpin_link(program)?;
        bpf_pin(link.as_fd(), &self.link_path(program))
    }

    /// Unpins a program's link, if any, which detaches the program.
    pub fn unpin_link(&self, program: &str) -> io::Result<()> {
        match fs::remove_file(self.link_path(program)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes all pinned maps and links of the current layout (format version of the maps).
    /// Removing a link detaches its program.
    pub fn clear(&self) -> Result<(), OpenError> {
        remove_directory(&self.directory)?;
        self.create_directory()
    }

    /// Creates the directory, accessible only to its owner.
    fn create_directory(&self) -> Result<(), OpenError> {
        let result = DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        result.map_err(pin_error("make", &self.directory))
    }

    /// Takes over the named maps of another layout, unless this layout has them already.
    pub fn inherit_maps(&self, names: &[&str]) -> Result<(), OpenError> {
        for layout in list(&self.parent)? {
            for name in names {
                let old = layout.join(name);
                let new = self.map(name);
                if old.exists() && !new.exists() {
                    fs::hard_link(&old, new).map_err(pin_error("link", &old))?;
                }
            }
        }
        Ok(())
    }

    /// Removes the pins left by agents that used another layout (format version of the maps).
    /// Returns whether there were any such pins.
    pub fn clear_other_layouts(&self) -> Result<bool, OpenError> {
        let mut removed_any = false;
        for path in list(&self.parent)? {
            if path != self.directory && path.is_dir() {
                remove_directory(&path)?;
                removed_any = true;
            }
        }
        Ok(removed_any)
    }

    /// Removes all pins of this agent.
    pub fn remove(&self) -> Result<(), OpenError> {
        self.clear_other_layouts()?;
        remove_directory(&self.directory)?;
        fs::remove_dir(&self.parent).map_err(pin_error("remove", &self.parent))
    }

    /// Removes another agent's pins if the cgroup that its programs were attached to has been
    /// deleted. Does nothing if that agent has no pinned cgroup links under this release's layout
    /// (format version of the maps).
    pub fn remove_orphan(parent: &Path) -> Result<(), OpenError> {
        let pins = Pins::at(parent);
        let cgroup_programs =
            PROGRAMS.iter().filter(|p| matches!(p.attach_point, AttachPoint::Cgroup(_)));
        let mut links = cgroup_programs.filter_map(|program| pins.link(program.name)).peekable();
        if links.peek().is_some() && links.all(|(_, info)| info.cgroup == 0) {
            pins.remove()
        } else {
            Ok(())
        }
    }

    pub fn link_path(&self, program: &str) -> PathBuf {
        self.directory.join(format!("link_{program}"))
    }
}

/// Removes a directory of pins, which has no subdirectories.
fn remove_directory(directory: &Path) -> Result<(), OpenError> {
    for path in list(directory)? {
        fs::remove_file(&path).map_err(pin_error("remove", &path))?;
    }
    fs::remove_dir(directory).map_err(pin_error("remove", directory))
}

fn list(directory: &Path) -> Result<Vec<PathBuf>, OpenError> {
    let entries = fs::read_dir(directory).map_err(pin_error("list", directory))?;
    entries.map(|entry| Ok(entry.map_err(pin_error("list", directory))?.path())).collect()
}

fn pin_error(action: &'static str, path: &Path) -> impl Fn(io::Error) -> OpenError {
    move |source| OpenError::Pin { action, path: path.to_owned(), source }
}
