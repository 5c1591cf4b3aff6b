//! Lists the files of the built-in packages for `src/packages.rs`.

use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=packages");

    let mut entries = Vec::new();
    for package in fs::read_dir("packages")? {
        let package = package?;
        for file in fs::read_dir(package.path())? {
            let file = file?;
            let text = fs::read_to_string(file.path())?;
            entries.push(format!("({:?}, {:?}, {text:?})", package.file_name(), file.file_name()));
        }
    }
    entries.sort();

    Ok(fs::write(
        Path::new(&env::var("OUT_DIR")?).join("packages.rs"),
        format!("&[{}]", entries.join(",\n")),
    )?)
}
