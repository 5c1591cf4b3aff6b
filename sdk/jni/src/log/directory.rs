//! The directory in which libmesos would keep a replica. Here it only records the name of the log.

use std::io::{ErrorKind, Write};
use std::path::Path;

use mezzo_atomic_file::Draft;

use super::LogError;

const NAME_FILE: &str = "mezzo-log";

/// Returns the name of the log that was opened in `path` before, if any. Fails if `path` has the
/// data of libmesos.
pub(super) fn read_name(path: &Path) -> Result<Option<String>, LogError> {
    let failed = |error| LogError::Directory { path: path.to_owned(), error };
    std::fs::create_dir_all(path).map_err(failed)?;
    for entry in std::fs::read_dir(path).map_err(failed)? {
        if is_leveldb_file(&entry.map_err(failed)?.file_name().to_string_lossy()) {
            return Err(LogError::OriginalData(path.to_owned()));
        }
    }
    match std::fs::read_to_string(path.join(NAME_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(failed),
    }
}

pub(super) fn write_name(path: &Path, name: &str) -> Result<(), LogError> {
    let file = path.join(NAME_FILE);
    let written = Draft::beside(&file).and_then(|mut draft| {
        draft.write_all(name.as_bytes())?;
        draft.commit(&file)
    });
    written.map_err(|error| LogError::Directory { path: path.to_owned(), error })
}

fn is_leveldb_file(name: &str) -> bool {
    name == "CURRENT"
        || name.starts_with("MANIFEST-")
        || name.ends_with(".ldb")
        || name.ends_with(".sst")
}
