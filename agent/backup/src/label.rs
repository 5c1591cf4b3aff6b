//! The tags that tell the purpose of one of restic's snapshots.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mezzo_backups::{
    ErrorKind, Manifest, Repository, SavedVolume, Snapshot, SnapshotId, StepError, Volume,
};
use mezzo_format::{Format, ReadError};
use serde::{Deserialize, Serialize};

/// Begins the tag with the label as JSON. Base64 hides the commas, at which restic splits tags.
const PREFIX: &str = "mezzo=";
/// Begins the tag with the number of the label's format.
const FORMAT_PREFIX: &str = "format=";
const FORMAT: Format = Format::new(&[]);

/// The purpose of a snapshot. All later versions must be able to read this format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Label {
    /// A copy of volumes whose writers were running, or its base.
    Live { id: SnapshotId, volumes: Vec<Volume> },
    /// A copy of volumes during a pause, which may have ended too early.
    Paused { id: SnapshotId, volumes: Vec<SavedVolume> },
    /// The proof that a pause has held. The only file of this snapshot has the definitions.
    Commit(Box<Commit>),
    /// An entry of the catalog.
    Repository(Repository),
}

/// A backup that users can restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Commit {
    pub snapshot: Snapshot,
    /// Number of earlier commits with the same id. A move may pause its set more than once.
    pub revision: u32,
    /// restic's id of the paused copy.
    pub data_id: String,
    /// restic's id of the parent for the next backup, or a prefix of that id.
    pub base_id: Option<String>,
    /// `None` if Mezzo 0.3 has made the commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<Manifest>,
}

impl Label {
    /// Returns `None` for a snapshot that another program has made.
    ///
    /// # Errors
    /// The label has an unknown format.
    pub fn from_tags(tags: &[String]) -> Option<Result<Label, ReadError>> {
        let find = |prefix: &str| tags.iter().find_map(|tag| tag.strip_prefix(prefix));
        let json = URL_SAFE_NO_PAD.decode(find(PREFIX)?).unwrap_or_default();
        Some(Label::parse(&json, find(FORMAT_PREFIX).and_then(|number| number.parse().ok())))
    }

    fn parse(json: &[u8], format: Option<u64>) -> Result<Label, ReadError> {
        let mut label = serde_json::from_slice(json)?;
        FORMAT.migrate(format, &mut label)?;
        Ok(serde_json::from_value(label)?)
    }

    /// Returns the label, after tags for people who use restic by hand.
    pub fn to_tags(&self) -> Result<Vec<String>, StepError> {
        let (kind, name) = match self {
            Label::Live { id, .. } => ("live", id.as_str()),
            Label::Paused { id, .. } => ("paused", id.as_str()),
            Label::Commit(commit) => ("commit", commit.snapshot.id.as_str()),
            Label::Repository(repository) => ("repository", repository.as_str()),
        };
        let json = serde_json::to_vec(self).map_err(|error| ErrorKind::Other.because(error))?;

        let encoded = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(json));
        let format = format!("{FORMAT_PREFIX}{}", FORMAT.newest());
        Ok(vec![kind.to_owned(), name.to_owned(), format, encoded])
    }
}

impl Commit {
    pub fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.snapshot.volumes.iter().map(|saved| &saved.volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Buckets outlive clusters, so this text must stay readable.
    const STORED_COMMIT: &str = r#"{"commit":{"snapshot":{"id":"1f","origin":{"timeMs":5,
        "kind":"scheduled","role":"shop","apps":["/shop/db"]},"volumes":[{"volume":{"name":"data",
        "index":1,"lineage":"l","fixedMb":64},"bytes":4096,"files":1}],"addedBytes":7},
        "revision":0,"dataId":"ab","baseId":"cd"}}"#;

    #[test]
    fn reads_a_stored_commit() {
        let tag = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(STORED_COMMIT));

        let label = Label::from_tags(&[tag]).unwrap().unwrap();

        let tags = label.to_tags().unwrap();
        assert_eq!(tags[..2], ["commit", "1f"]);
        assert_eq!(Label::from_tags(&tags).unwrap().unwrap(), label);

        let newer = [vec!["format=1000".to_owned()], tags].concat();
        assert!(matches!(Label::from_tags(&newer), Some(Err(ReadError::Newer(_)))));
    }
}
