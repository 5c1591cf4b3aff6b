//! The freezer of cgroup v2, which hybrid machines have too.
//!
//! The freezer of v1 is not used: its processes cannot be killed, and each launch would have to
//! join one more hierarchy.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use tokio::io::Interest;

use super::container::is_removed;
use super::{CgroupError, ContainerCgroup, files};

/// The freezer of one container. It also freezes child cgroups and processes that join later, and
/// is independent of the freezer of the parent cgroup. A removed cgroup counts as frozen.
#[derive(Clone, Debug)]
pub(crate) struct Freezer {
    dir: PathBuf,
}

impl Freezer {
    /// Returns `None` if cgroup v2 is not mounted.
    pub(crate) fn of(cgroup: &ContainerCgroup) -> Option<Self> {
        Some(Freezer { dir: cgroup.unified()?.to_owned() })
    }

    /// Returns the file that thaws the cgroup when it receives "0".
    pub(crate) fn control_file(&self) -> PathBuf {
        self.dir.join("cgroup.freeze")
    }

    /// Begins to freeze the processes. Each process first completes its current write.
    pub(crate) fn freeze(&self) -> Result<(), CgroupError> {
        let path = self.control_file();
        match files::write_io(&path, "1") {
            Err(error) if !is_removed(&error) => {
                Err(CgroupError::Write { path, value: "1".to_owned(), source: error.into() })
            }
            _ => Ok(()),
        }
    }

    /// Waits until all processes are frozen. A process that hangs in the kernel delays that.
    pub(crate) async fn wait_until_frozen(&self) -> Result<(), CgroupError> {
        let path = self.dir.join("cgroup.events");
        let wait = async {
            let mut events = files::watch(File::open(&path)?, Interest::PRIORITY)?;
            while files::keyed_value(&files::reread(events.get_mut())?, "frozen") == 0 {
                events.ready(Interest::PRIORITY).await?.clear_ready();
            }
            io::Result::Ok(())
        };

        match wait.await {
            Err(source) if !is_removed(&source) => Err(CgroupError::Watch { path, source }),
            _ => Ok(()),
        }
    }

    /// Returns whether the cgroup was thawed since [`freeze`](Self::freeze), or may have been.
    pub(crate) fn is_thawed(&self) -> bool {
        match files::read_io(&self.control_file()) {
            Ok(state) => state.trim() != "1",
            Err(error) => !is_removed(&error),
        }
    }
}
