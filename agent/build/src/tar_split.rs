//! Restores the archive of a layer, byte for byte.
//!
//! Buildah keeps a layer as a directory, and a file in the format of tar-split: compressed lines of
//! JSON with all bytes of the archive except the contents of its files.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use flate2::read::MultiGzDecoder;
use serde::Deserialize;

/// The `type` of an entry whose payload is headers or padding. Any other entry stands for a file.
const SEGMENT: u8 = 2;

#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "type")]
    kind: u8,
    #[serde(default)]
    name: String,
    /// Replaces a name that is not UTF-8, in Base64.
    name_raw: Option<String>,
    #[serde(default)]
    size: u64,
    payload: Option<String>,
}

impl Entry {
    fn path(&self) -> io::Result<PathBuf> {
        let path = match &self.name_raw {
            Some(name) => PathBuf::from(OsString::from_vec(decode(name)?)),
            None => PathBuf::from(&self.name),
        };
        Ok(path.strip_prefix("/").unwrap_or(&path).to_owned())
    }
}

/// Writes the archive that `index` describes. The caller must check its digest.
pub fn assemble(index: &Path, directory: &Path, output: &mut impl Write) -> io::Result<()> {
    for entry in entries(index)? {
        let entry = entry?;
        if entry.kind == SEGMENT {
            output.write_all(&decode(&entry.payload.unwrap_or_default())?)?;
        } else if entry.size > 0 {
            let file = File::open(directory.join(entry.path()?))?;
            io::copy(&mut file.take(entry.size), output)?;
        }
    }
    Ok(())
}

/// Returns the path of each entry of the archive, without a leading `/` or `./`.
pub fn paths(index: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in entries(index)? {
        let entry = entry?;
        if entry.kind != SEGMENT {
            paths.push(entry.path()?.components().filter(|it| *it != Component::CurDir).collect());
        }
    }
    Ok(paths)
}

fn entries(index: &Path) -> io::Result<impl Iterator<Item = io::Result<Entry>>> {
    let lines = BufReader::new(MultiGzDecoder::new(File::open(index)?)).lines();
    Ok(lines.map(|line| Ok(serde_json::from_str(&line?)?)))
}

fn decode(text: &str) -> io::Result<Vec<u8>> {
    BASE64_STANDARD.decode(text).map_err(io::Error::other)
}
