//! Divides the open file limit between connections and the daemon's own files.

use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

static LIMITS_AT_START: OnceLock<(u64, u64)> = OnceLock::new();

/// Raises the soft limit of open files to the hard limit, if possible. Returns the limit in effect, or the
/// POSIX minimum if the limit cannot be read.
pub fn raise_open_files() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return OPEN_FILES_MIN };
    LIMITS_AT_START.get_or_init(|| (soft, hard));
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

/// Returns the soft and hard limits from before [`raise_open_files`]. Child processes should get these, because
/// programs that use select(2) break with a soft limit above 1024.
pub fn open_files_at_start() -> Option<(u64, u64)> {
    LIMITS_AT_START.get().copied()
}

/// The minimum open file limit that POSIX guarantees.
const OPEN_FILES_MIN: u64 = 20;
/// Upper bound of the connection limit.
const CONNECTIONS_MAX: u64 = 65_536;
/// Lower bound of the connection limit.
const CONNECTIONS_MIN: u64 = 8;

/// The share of a daemon's open file limit that connections may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// Connections may use three quarters of the file descriptors. The rest is kept for the daemon's embedded database.
    ThreeQuarters,
    /// Connections may use half of the file descriptors. The rest is kept for the daemon's embedded database and for
    /// running containers.
    Half,
}

/// Returns the connection limit for a given open file limit. The remaining descriptors are reserved, so that
/// the daemon can still open files during a connection flood.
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
    fn the_limit_is_raised_and_the_old_one_remembered() {
        let before = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!(raise_open_files(), before.1);
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap(), (before.1, before.1));
        raise_open_files();
        assert_eq!(open_files_at_start(), Some(before));
    }
}
