//! Advice for a user who has named no cluster, and whose machine has no master at the default
//! address.

use std::env;
use std::path::{Path, PathBuf};

/// The directory that the packaged systemd units read.
pub(crate) const DEFAULT_CONFIG_DIR: &str = "/etc/mezzo";

/// Returns the next step that fits this machine.
pub(crate) fn advice() -> &'static str {
    let configured = env::var_os("MEZZO_CONFIG_DIR").map(PathBuf::from);
    advice_for(configured.as_deref().unwrap_or(Path::new(DEFAULT_CONFIG_DIR)))
}

fn advice_for(config_dir: &Path) -> &'static str {
    let has_daemon = |name: &str| config_dir.join(format!("{name}.env")).exists();

    if has_daemon("master") {
        "this machine is a master: run this command as root, or log in with `mezzo login`; \
         `mezzo doctor` checks that the master runs"
    } else if has_daemon("agent") || has_daemon("router") {
        "this machine has joined a cluster, but is not a master: run this command as root on a \
         master, or log in with the `mezzo login` command that `mezzo users add` prints there"
    } else {
        "to use a cluster, run the `mezzo login` command from its administrator, or pass --master \
         HOST:PORT; to start a local cluster on Linux, run `mezzo dev`"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advises_mezzo_dev_only_outside_a_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let advice_with = |file: &str| {
            std::fs::write(directory.path().join(file), "").unwrap();
            let advice = advice_for(directory.path());
            assert!(advice.contains("`mezzo login`"), "{advice}");
            (advice.contains("`mezzo dev`"), advice.contains("as root on a master"))
        };

        assert_eq!(advice_with("other"), (true, false));
        assert_eq!(advice_with("agent.env"), (false, true));
        assert_eq!(advice_with("master.env"), (false, false));
    }
}
