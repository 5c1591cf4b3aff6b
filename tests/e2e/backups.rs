//! The suite `backups`: backups, restores and moves of volumes, with restic and SeaweedFS.
