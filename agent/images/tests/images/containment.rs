//! No archive may read or change anything outside its layer (bug 9 in `main.rs`).

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mezzo_agent_images::{UnpackLimits, unpack};
use proptest::prelude::*;
use tar::EntryType;
use tempfile::TempDir;

use crate::support::archive::*;
use crate::support::image::digest;
use crate::support::names;
use crate::support::tree::snapshot;

const SECRET: &str = "the content of a file on the host";

/// Placeholder in the paths of test archives. It is replaced with the absolute path of the
/// directory `outside`, which the unpacker must not touch.
const OUTSIDE: &str = "OUTSIDE";

const LIMITS: UnpackLimits =
    UnpackLimits { entries_max: 1000, bytes_max: 16 << 20, allow_devices: true };

/// The kind of an entry, its path and its link target.
type Recipe = (u8, String, String);

/// A directory with `outside/secret` next to the layers.
struct Host(TempDir);

impl Host {
    fn new() -> Host {
        let host = Host(TempDir::new().unwrap());
        fs::create_dir(host.outside()).unwrap();
        fs::write(host.outside().join("secret"), SECRET).unwrap();
        host
    }

    fn outside(&self) -> PathBuf {
        self.0.path().join("outside")
    }

    fn archive(&self, recipes: &[Recipe]) -> Vec<u8> {
        let expand = |path: &str| path.replace(OUTSIDE, self.outside().to_str().unwrap());
        archive(recipes.iter().map(|(kind, path, target)| {
            let path = &expand(path);
            let target = &expand(target);
            let entry = match kind {
                0 => file(path, "new"),
                1 => directory(path),
                2 => hard_link(path, target),
                3 => entry(EntryType::Fifo, path),
                4 => file(&format!("{path}/.wh.secret"), ""),
                5 => file(&format!("{path}/.wh..wh..opq"), ""),
                _ => symlink(path, target),
            };
            entry.mode(0o4777).owner(7, 7).xattr("user.new", "1")
        }))
    }

    /// Unpacks the archives as a stack of layers, and continues even if a layer fails to unpack.
    /// Asserts that unpacking a layer changes nothing outside the layer's directory, and does not
    /// copy the secret file into the layer.
    fn assert_contained(&self, archives: &[Vec<u8>]) {
        let mut lower = Vec::new();
        for archive in archives {
            let target = self.0.path().join(lower.len().to_string());
            fs::create_dir(&target).unwrap();
            let before = self.snapshot_outside(&target);
            let _ = unpack(&archive[..], &target, &lower, LIMITS);
            assert_eq!(self.snapshot_outside(&target), before);
            let leaks = |description: &String| description.contains(&digest(SECRET));
            assert!(!snapshot(&target).values().any(leaks), "the layer contains the secret");
            lower.push(target);
        }
    }

    /// Returns a description of every file outside the directory `target`, including its link count
    /// and ctime.
    fn snapshot_outside(&self, target: &Path) -> Vec<String> {
        let root = self.0.path();
        let files = snapshot(root).into_iter().map(|(path, text)| (root.join(path), text));
        let files = files.chain([(root.to_owned(), names(root).join(" "))]);
        let describe = |(path, text): (PathBuf, String)| {
            let file = fs::symlink_metadata(&path).unwrap();
            format!("{path:?} {text} {} {} {}", file.nlink(), file.ctime(), file.ctime_nsec())
        };
        files.filter(|(path, _)| !path.starts_with(target)).map(describe).collect()
    }
}

fn paths() -> impl Strategy<Value = String> {
    let known = ["a", "b", "a/b", "a/secret", "a/outside", "..", "../outside", "../0/a", OUTSIDE];
    let names = ["a", "b", "..", ".", "", "outside", "secret", ".wh.a", ".wh...", OUTSIDE];
    prop_oneof![
        2 => prop::sample::select(known.to_vec()).prop_map(str::to_owned),
        1 => prop::collection::vec(prop::sample::select(names.to_vec()), 1..5).prop_map(|p| p.join("/")),
    ]
}

fn layer() -> impl Strategy<Value = Vec<Recipe>> {
    prop::collection::vec((0..9_u8, paths(), paths()), 1..7)
}

#[test]
fn links_to_host_paths_resolve_inside_the_layer() {
    for target in ["..", "../outside", OUTSIDE, "OUTSIDE/secret"] {
        for path in ["a", "a/secret", "a/outside/secret"] {
            for kind in 0..7 {
                let host = Host::new();
                let link = (6, "a".to_owned(), target.to_owned());
                let attack = (kind, if kind == 2 { "b" } else { path }.to_owned(), path.to_owned());
                let both = [link.clone(), attack.clone()];
                let lower = [link];
                let upper = [attack];
                host.assert_contained(&[&lower[..], &upper, &both].map(|l| host.archive(l)));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn hostile_entries_stay_inside_their_layer(layers in prop::collection::vec(layer(), 1..4)) {
        let host = Host::new();
        host.assert_contained(&Vec::from_iter(layers.iter().map(|layer| host.archive(layer))));
    }

    #[test]
    fn corrupted_archives_stay_inside_their_layer(
        layer in layer(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let host = Host::new();
        let mut archive = host.archive(&layer);
        let nonzero_positions =
            Vec::from_iter((0..archive.len()).filter(|position| archive[*position] != 0));
        for (position, byte) in changes {
            archive[*position.get(&nonzero_positions)] = byte;
        }

        // Correct the header checksums, so that the corrupted headers get past the checksum test
        // and reach the unpacker.
        for block in
            archive.as_chunks_mut::<512>().0.iter_mut().filter(|block| block[257..].starts_with(b"ustar"))
        {
            let mut header = tar::Header::from_byte_slice(block).clone();
            header.set_cksum();
            block.copy_from_slice(header.as_bytes());
        }

        host.assert_contained(&[archive]);
    }
}
