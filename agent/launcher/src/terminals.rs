//! Private pseudo-terminals for a container.
//!
//! In the host's `/dev/pts`, a task could open the terminals of all processes of its user. It could
//! also use up the terminals that the kernel reserves for logins on the host
//! (`kernel.pty.reserve`).

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{DEVPTS_SUPER_MAGIC, statfs};

/// The group `tty` of all common distributions.
const TTY_GROUP: u32 = 5;

const NONE: Option<&str> = None;

/// Mounts an empty `/dev/pts`. `root` is the host id of root in the container.
pub(crate) fn mount_terminals(root: u32) -> Result<(), Errno> {
    let options = format!("newinstance,ptmxmode=666,mode=620,gid={}", root + TTY_GROUP);
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
    mount(Some("devpts"), "/dev/pts", Some("devpts"), flags, Some(options.as_str()))
}

/// Replaces the host's terminals in a container that keeps the host's `/dev`.
pub(crate) fn replace_host_terminals() -> Result<(), Errno> {
    mount_terminals(0)?;
    // Usually `/dev/ptmx` is a device node, which creates its terminals in the adjacent `pts`. LXC
    // instead bind-mounts `/dev/pts/ptmx` there, and that file would keep creating terminals in the
    // host's `/dev/pts`.
    if statfs("/dev/ptmx")?.filesystem_type() == DEVPTS_SUPER_MAGIC {
        mount(Some("/dev/pts/ptmx"), "/dev/ptmx", NONE, MsFlags::MS_BIND, NONE)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::path::Path;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[test]
    fn bind_mounted_ptmx_creates_private_terminals() {
        let in_own_mount_namespace = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace");
            mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE).expect("private");
            mount_terminals(0).expect("the host's terminals");
            mount(Some("/dev/pts/ptmx"), "/dev/ptmx", NONE, MsFlags::MS_BIND, NONE).expect("bound");
            let _host_terminal = File::open("/dev/ptmx").expect("a terminal");

            replace_host_terminals().expect("the container's terminals");
            let _terminal = File::open("/dev/ptmx").expect("a terminal");
            assert!(Path::new("/dev/pts/0").exists() && !Path::new("/dev/pts/1").exists());
        });
        in_own_mount_namespace.join().expect("the test's thread");
    }
}
