//! The layers that steps have made. Each is a directory with its files and a record, and needs no
//! other layer to stay, so that any unused layer can give way.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::digest::{Digest, DigestWriter};
use crate::files::Changes;
use crate::layer::{Layer, Origin};
use crate::links::Links;

pub const STEPS_DIR: &str = "steps";
const KEYS_DIR: &str = "step-keys";
const FILES_DIR: &str = "files";
const RECORD_FILE: &str = "record.json";

#[derive(Serialize, Deserialize)]
struct Record {
    diff: Digest,
    bytes: u64,
    created: String,
    omitted: BTreeSet<OsString>,
}

pub struct Steps {
    directory: PathBuf,
    /// Lead from the key of each step to its latest layer.
    pub keys: Links,
}

impl Steps {
    pub fn new(cache_dir: &Path) -> Steps {
        Steps { directory: cache_dir.join(STEPS_DIR), keys: Links::new(cache_dir.join(KEYS_DIR)) }
    }

    pub fn path(&self, id: Digest) -> PathBuf {
        self.directory.join(id.hex())
    }

    pub fn read(&self, id: Digest) -> io::Result<Layer> {
        let path = self.path(id);
        let Record { diff, bytes, created, omitted } =
            serde_json::from_slice(&fs::read(path.join(RECORD_FILE))?)?;
        let origin = Origin::Step { created, omitted };
        Ok(Layer { id, diff, bytes, files: path.join(FILES_DIR), origin })
    }

    /// Skips the layers that other builds remove meanwhile.
    pub fn all(&self) -> io::Result<Vec<Layer>> {
        let mut layers = Vec::new();
        for entry in fs::read_dir(&self.directory).into_iter().flatten() {
            let name = entry?.file_name();
            let id = name.to_string_lossy().parse().map_err(io::Error::other)?;
            match self.read(id) {
                Err(_) if !self.path(id).exists() => {}
                layer => layers.push(layer?),
            }
        }
        Ok(layers)
    }

    /// Makes a draft the result of `key`. If an equal layer exists, that layer stays.
    pub fn add(&self, key: Digest, id: Digest, draft: &Draft) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        match fs::rename(&draft.0, self.path(id)) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {
                fs::remove_dir_all(&draft.0)?;
            }
            renamed => renamed?,
        }
        self.keys.set(key, &self.path(id))
    }
}

/// The directory of a layer that a step still writes to.
pub struct Draft(PathBuf);

impl Draft {
    pub fn create(workspace: &Path) -> io::Result<Draft> {
        let draft = Draft(tempfile::tempdir_in(workspace)?.keep());
        fs::create_dir(draft.files())?;
        Ok(draft)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn files(&self) -> PathBuf {
        self.0.join(FILES_DIR)
    }

    /// Writes the record for the `changes` in [`files`](Self::files), and returns the layer's id.
    pub fn seal(
        &self,
        parent: Option<Digest>,
        changes: &Changes,
        omitted: BTreeSet<OsString>,
    ) -> io::Result<Digest> {
        let mut archive = DigestWriter::new(io::sink());
        changes.write_archive(&omitted, &mut archive)?;
        let bytes = archive.bytes();
        let (_, diff) = archive.finish();

        // Texts of equal length sort by their time.
        let created = format!("{:.9}", Timestamp::now());
        let record = serde_json::to_vec(&Record { diff, bytes, created, omitted })?;
        fs::write(self.0.join(RECORD_FILE), record)?;
        Ok(Digest::of(&serde_json::to_vec(&(parent, diff, changes.root_owner()))?))
    }
}
