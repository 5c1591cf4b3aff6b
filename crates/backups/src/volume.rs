//! The volumes that a step works on.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::storage::is_name;

/// A longer name is replaced by its hash, so that it fits into a file name with its index.
const PLAIN_NAME_BYTES_MAX: usize = 200;

/// A volume of a set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// The name in the project, or the path in the container for Marathon's volumes.
    pub name: String,
    /// The index of the replica, if each replica has its own volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
    /// Identifies the history of the data. A move keeps the lineage; a restore, an import and a
    /// replacement start a new lineage.
    pub lineage: String,
    /// True if a user has chosen the data, by a restore or by `mezzo app volumes keep`. Any other
    /// lineage may follow a loss: it began empty, or with local files that `apply` has imported.
    #[serde(default)]
    pub chosen: bool,
    /// The hard limit in MiB, if the volume has a fixed size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fixed_mb: Option<u64>,
}

impl Volume {
    /// The directory in which a step's task has its volumes.
    pub const PARENT: &str = "/volumes";

    /// Returns `data`, or `data[1]` for a replica's volume. Stored manifests depend on this form.
    pub fn label(&self) -> String {
        match self.index {
            Some(index) => format!("{}[{index}]", self.name),
            None => self.name.clone(),
        }
    }

    /// Returns the path at which a step's task must mount the volume.
    pub fn path(&self) -> String {
        format!("{}/{}", Volume::PARENT, self.directory())
    }

    /// Returns the name of the volume's directory, in a task and in a snapshot. Stored snapshots
    /// depend on this encoding.
    pub fn directory(&self) -> String {
        let name = if is_name(&self.name) && self.name.len() <= PLAIN_NAME_BYTES_MAX {
            self.name.clone()
        } else {
            let hash = Sha256::digest(self.name.as_bytes());
            let digits: String = hash[..16].iter().map(|byte| format!("{byte:02x}")).collect();
            format!("+{digits}")
        };

        match self.index {
            Some(index) => format!("{name}@{index}"),
            None => name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(name: &str, index: Option<u32>) -> String {
        Volume { name: name.to_owned(), index, ..Volume::default() }.path()
    }

    #[test]
    fn path_is_one_level_below_the_parent() {
        assert_eq!(path("db-data", None), "/volumes/db-data");
        assert_eq!(path("db-data", Some(2)), "/volumes/db-data@2");

        for name in ["..", "./data", "data@2", &"x".repeat(255)] {
            let hash = path(name, None).strip_prefix("/volumes/+").unwrap().to_owned();
            assert!(hash.len() == 32 && is_name(&hash), "{hash}");
        }
    }
}
