//! All that a container can observe of an image, except for times.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;
use tar::Entry;

/// The longest content that a difference quotes.
const QUOTED_BYTES_MAX: usize = 2000;
const WHITEOUT: &str = ".wh.";
const OPAQUE: &str = ".wh..wh..opq";

/// A description of each file by its path, and of each setting by its name.
pub(super) struct Contents(BTreeMap<String, String>);

/// A file in the layers so far. Hard links have the same number.
#[derive(Clone)]
struct Inode {
    layer: usize,
    number: usize,
    description: String,
}

impl Contents {
    /// Reads an image from a directory in which the name of each blob contains its hash.
    pub(super) fn read(blobs: &Path, manifest: &str) -> Result<Contents> {
        let open = |digest: &str| -> Result<File> {
            let hash = digest.trim_start_matches("sha256:");
            let mut paths = fs::read_dir(blobs)?.flatten().map(|entry| entry.path());
            let path = paths.find(|path| path.to_string_lossy().contains(hash));
            Ok(File::open(path.with_context(|| format!("{blobs:?} lacks {digest}"))?)?)
        };
        let follow = |descriptor: &Value| open(descriptor["digest"].as_str().unwrap_or_default());
        let manifest: Value = serde_json::from_reader(open(manifest)?)?;

        let mut files = BTreeMap::new();
        for (index, layer) in manifest["layers"].as_array().into_iter().flatten().enumerate() {
            apply_layer(&mut files, index, zstd::Decoder::new(follow(layer)?)?)?;
        }

        let mut contents = BTreeMap::new();
        let mut first_names = BTreeMap::new();
        for (path, inode) in &files {
            let first = first_names.entry((inode.layer, inode.number)).or_insert(path);
            let link = if *first == path { String::new() } else { format!(", as {first:?}") };
            contents.insert(path.display().to_string(), format!("{}{link}", inode.description));
        }

        let image: Value = serde_json::from_reader(follow(&manifest["config"])?)?;
        for name in ["architecture", "os", "author", "config"] {
            add_setting(&mut contents, name, &image[name]);
        }
        // It matters only on Windows.
        contents.remove("config.ArgsEscaped");
        Ok(Contents(contents))
    }

    pub(super) fn differences(&self, expected: &Contents) -> Vec<String> {
        let names = BTreeSet::from_iter(self.0.keys().chain(expected.0.keys()));
        let differences = names.into_iter().filter_map(|name| {
            let [own, other] = [self, expected].map(|all| all.0.get(name).map_or("none", |it| it));
            (own != other).then(|| format!("{name}\n  Mezzo:    {own}\n  BuildKit: {other}"))
        });
        differences.collect()
    }
}

fn apply_layer(files: &mut BTreeMap<PathBuf, Inode>, layer: usize, tar: impl Read) -> Result<()> {
    for (number, entry) in tar::Archive::new(tar).entries()?.enumerate() {
        let mut entry = entry?;
        let path = absolute(&entry.path()?);
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut remove = |top: &Path, keeps_top: bool| {
            files.retain(|path, inode| {
                !path.starts_with(top) || inode.layer == layer || (keeps_top && path == top)
            });
        };

        if name == OPAQUE {
            remove(path.parent().context("no parent")?, true);
        } else if let Some(deleted) = name.strip_prefix(WHITEOUT) {
            remove(&path.with_file_name(deleted), false);
        } else if entry.header().entry_type().is_hard_link() {
            let target = absolute(&entry.link_name()?.context("no target")?);
            files.insert(path, files.get(&target).context("no such target")?.clone());
        } else if !name.is_empty() {
            if !entry.header().entry_type().is_dir() {
                remove(&path, false);
            }
            files.insert(path, Inode { layer, number, description: describe(&mut entry)? });
        }
    }
    Ok(())
}

fn absolute(path: &Path) -> PathBuf {
    Path::new("/").join(path).components().collect()
}

fn describe(entry: &mut Entry<'_, impl Read>) -> Result<String> {
    let header = entry.header();
    let kind = header.entry_type();
    let mut text =
        format!("{kind:?} {}:{} {:o}", header.uid()?, header.gid()?, header.mode()? & 0o7777);

    for extension in entry.pax_extensions()?.into_iter().flatten().flatten() {
        if extension.key()?.starts_with("SCHILY.xattr.security") {
            text += &format!(" {}={:?}", extension.key()?, extension.value_bytes());
        }
    }

    let mut content = entry.link_name_bytes().unwrap_or_default().into_owned();
    entry.read_to_end(&mut content)?;
    if content.len() > QUOTED_BYTES_MAX {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        return Ok(format!("{text} with the hash {}", hasher.finish()));
    }
    Ok(format!("{text} \"{}\"", content.escape_ascii()))
}

/// Skips the values that mean the same as a missing value.
fn add_setting(contents: &mut BTreeMap<String, String>, name: &str, value: &Value) {
    let is_group = ["config", "config.Healthcheck"].contains(&name);
    match value {
        Value::Object(fields) if is_group => {
            for (field, value) in fields {
                add_setting(contents, &format!("{name}.{field}"), value);
            }
        }
        _ if ["null", "0", "\"\"", "[]", "{}"].contains(&value.to_string().as_str()) => {}
        _ => {
            let mut value = value.clone();
            value.sort_all_objects();
            contents.insert(name.to_owned(), value.to_string());
        }
    }
}
