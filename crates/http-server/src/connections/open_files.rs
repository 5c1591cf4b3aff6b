//! Divides the open file limit between connections and the daemon's own files.
//!
//! A daemon first raises its soft limit to the hard limit (`LimitNOFILE` in systemd). Its child
//! processes get the original limit.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Raises the soft limit of open files to the hard limit, if possible. Returns the limit in effect,
/// or the POSIX minimum if the limit cannot be read.
pub fn raise_open_files() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return OPEN_FILES_MIN };
    if soft >= hard {
        return soft;
    }
    match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(error) => {
            tracing::warn!(soft, hard, %error, "could not raise the limit of open files");
            soft
        }
    }
}

/// The minimum open file limit that POSIX guarantees.
const OPEN_FILES_MIN: u64 = 20;
/// Upper bound of a daemon's connection limit, which is otherwise three quarters of a master's open
/// file limit, and half of an agent's.
const CONNECTIONS_MAX: u64 = 65_536;
/// Lower bound of the connection limit.
const CONNECTIONS_MIN: u64 = 8;

/// The share of a daemon's open file limit that connections may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// Connections may use three quarters of the file descriptors. The rest is kept for the
    /// daemon's embedded database.
    ThreeQuarters,
    /// Connections may use half of the file descriptors. The rest is kept for the daemon's embedded
    /// database and for running containers.
    Half,
}

/// Returns the connection limit for a given open file limit. The remaining descriptors are
/// reserved, so that the daemon can still open files during a connection flood.
pub fn connection_limit_for(open_files: u64, share: Share) -> usize {
    let connections = match share {
        Share::ThreeQuarters => open_files / 4 * 3,
        Share::Half => open_files / 2,
    };
    usize::try_from(connections.clamp(CONNECTIONS_MIN, CONNECTIONS_MAX)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserves_descriptors_for_daemon() {
        for open_files in [64, 1024, 20_000, 1_048_576] {
            for share in [Share::ThreeQuarters, Share::Half] {
                let connections = connection_limit_for(open_files, share) as u64;
                assert!((CONNECTIONS_MIN..=CONNECTIONS_MAX).contains(&connections));
                assert!(connections <= open_files * 3 / 4, "{open_files}");
            }
        }
        assert_eq!(connection_limit_for(20_000, Share::Half), 10_000);
    }

    #[test]
    fn raises_soft_limit_to_hard_limit() {
        let before = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!(raise_open_files(), before.1);
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap(), (before.1, before.1));
    }
}
