//! Compresses the committed files of `web/dist`, and lists them for `src/files.rs`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::{env, fs};

use flate2::Compression;
use flate2::write::GzEncoder;

const DIST: &str = "../../web/dist";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={DIST}");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut list = String::new();
    for (number, path) in files_below(Path::new(DIST))?.iter().enumerate() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&fs::read(path)?)?;
        fs::write(out.join(format!("{number}.gz")), encoder.finish()?)?;
        list += &format!("({:?}, include_bytes!(\"{number}.gz\")),\n", path.strip_prefix(DIST)?);
    }
    Ok(fs::write(out.join("files.rs"), format!("&[{list}]"))?)
}

fn files_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        files.extend(if path.is_dir() { files_below(&path)? } else { vec![path] });
    }
    files.sort();
    Ok(files)
}
