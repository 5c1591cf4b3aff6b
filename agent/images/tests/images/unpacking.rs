//! Tests of how the unpacker turns archive entries into the files of a layer.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use mezzo_agent_images::{UnpackLimits, unpack};
use tempfile::TempDir;

use crate::support::archive::*;
use crate::support::mount::Mount;
use crate::support::tree::{snapshot, xattrs};
use crate::support::{assert_fails, describe, run};

/// Layers in the directories 0, 1 and so on.
struct Stack {
    directory: TempDir,
    layers: Vec<PathBuf>,
}

impl Stack {
    fn unpack(archives: &[Vec<u8>], limits: UnpackLimits) -> Result<Stack, String> {
        let mut stack = Stack { directory: TempDir::new().unwrap(), layers: Vec::new() };
        for archive in archives {
            let target = stack.directory.path().join(stack.layers.len().to_string());
            fs::create_dir(&target).unwrap();
            unpack(&archive[..], &target, &stack.layers, limits).map_err(|e| describe(&e))?;
            stack.layers.push(target);
        }
        Ok(stack)
    }

    fn of(archives: &[Vec<u8>]) -> Stack {
        Stack::unpack(archives, UnpackLimits::default()).unwrap()
    }

    fn in_top_layer(&self, path: &str) -> PathBuf {
        self.layers.last().unwrap().join(path)
    }

    /// Lists the paths that an overlay shows.
    fn visible_paths(&self) -> Vec<String> {
        let layers = Vec::from_iter(0..self.layers.len() as u64);
        let overlay = Mount::overlay(self.directory.path(), &layers);
        snapshot(&overlay.path()).into_keys().map(|path| path.display().to_string()).collect()
    }
}

fn metadata(path: impl AsRef<Path>) -> fs::Metadata {
    fs::symlink_metadata(path).unwrap()
}

/// Bug 10 in `main.rs`: whiteouts must be unpacked correctly.
#[test]
fn whiteouts_hide_only_files_of_lower_layers() {
    let marker = |path| file(path, "");
    for (upper, expected) in [
        (vec![marker(".wh.d")], &["f"][..]),
        (vec![marker("d/.wh.old"), marker("d/.wh.absent"), marker("e/.wh.x")], &["d", "f"]),
        (vec![file("d/new", ""), marker("d/.wh..wh..opq")], &["d", "d/new", "f"]),
        (vec![marker("d/.wh.old"), marker("d/.wh..wh..opq")], &["d", "f"]),
        (vec![marker("d/.wh..wh..opq"), marker("d/.wh.old")], &["d", "f"]),
        (vec![marker(".wh.d"), file("d/new", "")], &["d", "d/new", "f"]),
        (vec![file("d/new", ""), marker(".wh.d")], &["d", "d/new", "f"]),
        (vec![marker(".wh.d"), marker("d/.wh.old")], &["f"]),
        (vec![file("d", ""), marker("d/.wh.old")], &["d", "f"]),
        (vec![file("d", ""), directory("d")], &["d", "f"]),
        (vec![file("d/new", ""), marker(".wh..wh..opq")], &["d", "d/new"]),
        (vec![marker("d/.wh.."), marker("d/.wh..."), marker(".wh.")], &["d", "d/old", "f"]),
    ] {
        let lower = archive([file("d/old", ""), file("f", "")]);
        assert_eq!(
            Stack::of(&[lower, archive(upper.clone())]).visible_paths(),
            expected,
            "{upper:?}"
        );
    }
}

/// Bug 10 in `main.rs`: parent directories must be unpacked correctly.
#[test]
fn omitted_parents_keep_the_attributes_of_lower_layers() {
    let tmp = directory("tmp").mode(0o1777).owner(5, 6).xattr("user.a", "b");
    let stack = Stack::of(&[
        archive([directory("./").mode(0o711), tmp, file("tmp/a", "")]),
        archive([file("other", "")]),
        archive([file("tmp/b/c", ""), file("tmp/d", "")]),
    ]);
    let tmp = metadata(stack.in_top_layer("tmp"));
    assert_eq!((tmp.mode(), tmp.uid(), tmp.gid(), tmp.mtime()), (0o41777, 5, 6, MODIFIED));
    assert_eq!(xattrs(&stack.in_top_layer("tmp"))["user.a"], b"b");
    assert_eq!(metadata(stack.in_top_layer("tmp/b")).mode(), 0o40755);
    assert_eq!(metadata(stack.in_top_layer("")).mode(), 0o40711);
}

/// Bug 10 in `main.rs`: hard links must be unpacked correctly.
#[test]
fn hard_link_to_a_lower_layer_copies_its_target() {
    let program = file("bin/a", "code").mode(0o4755).owner(5, 6);
    let lower = archive([program.xattr("security.capability", CAPABILITY)]);
    let stack = Stack::of(&[lower.clone(), archive([hard_link("b", "bin/a")])]);
    let link = metadata(stack.in_top_layer("b"));
    assert_eq!((link.ino(), link.mode()), (metadata(stack.in_top_layer("bin/a")).ino(), 0o104755));
    assert_eq!(xattrs(&stack.in_top_layer("b"))["security.capability"], CAPABILITY);
    assert_eq!(fs::read(stack.in_top_layer("b")).unwrap(), b"code");
    assert_eq!(metadata(stack.layers[0].join("bin/a")).nlink(), 1);

    let deleted = [lower, archive([file(".wh.bin", "")]), archive([hard_link("b", "bin/a")])];
    assert_fails(Stack::unpack(&deleted, UnpackLimits::default()).map(drop), "missing file");
}

#[test]
fn follows_links_of_the_same_layer_but_hides_those_of_lower_layers() {
    let lower = archive([symlink("lib", "/usr/lib"), file("lib/a", "")]);
    let stack = Stack::of(&[lower, archive([file("lib/b", "")])]);
    assert_eq!(stack.visible_paths(), ["lib", "lib/b", "usr", "usr/lib", "usr/lib/a"]);
}

#[test]
fn last_entry_of_a_path_wins() {
    let stack = Stack::of(&[archive([
        file("a/b/c", ""),
        file("a", "first"),
        hard_link("link", "a"),
        file("a", "second"),
        directory("d").xattr("user.old", "1"),
        directory("d").mode(0o700),
    ])]);

    assert_eq!(fs::read(stack.in_top_layer("a")).unwrap(), b"second");
    assert_eq!(fs::read(stack.in_top_layer("link")).unwrap(), b"first");
    assert_eq!(
        (metadata(stack.in_top_layer("d")).mode(), xattrs(&stack.in_top_layer("d")).len()),
        (0o40700, 0)
    );
}

#[test]
fn files_do_not_inherit_the_default_acl_of_their_directory() {
    let entry = |tag: u8, id: u32| [[tag, 0, 7, 0], id.to_le_bytes()].concat();
    let entries = [entry(1, !0), entry(2, 5), entry(4, !0), entry(16, !0), entry(32, !0)];
    let acl = [vec![2, 0, 0, 0], entries.concat()].concat();
    let shared = directory("d").xattr("system.posix_acl_default", acl);
    let stack = Stack::of(&[archive([shared, file("d/f", "")])]);
    assert_eq!(
        (xattrs(&stack.in_top_layer("d")).len(), xattrs(&stack.in_top_layer("d/f")).len()),
        (1, 0)
    );
}

/// Bug 9 in `main.rs`: a layer must not affect anything outside its root.
#[test]
fn drops_xattrs_that_affect_the_host() {
    let hostile = |entry: Entry| {
        let names =
            ["trusted.overlay.redirect", "trusted.overlay.metacopy", "trusted.overlay.opaque"];
        let names = names.into_iter().chain(["user.overlay.redirect", "security.selinux"]);
        names.fold(entry, |entry, name| entry.xattr(name, "y"))
    };

    let stack =
        Stack::of(&[archive([directory("d"), file("f", ""), symlink("l", "f")].map(hostile))]);
    for path in ["d", "f", "l"] {
        assert_eq!(xattrs(&stack.in_top_layer(path)).len(), 0, "{path}");
    }
}

#[test]
fn creates_devices_only_if_allowed() {
    let layers = [archive([device("null", 1, 3), device("whiteout", 0, 0)])];
    assert_eq!(Stack::of(&layers).visible_paths(), [""; 0]);
    let limits = UnpackLimits { allow_devices: true, ..UnpackLimits::default() };
    let stack = Stack::unpack(&layers, limits).unwrap();
    assert!(metadata(stack.in_top_layer("null")).file_type().is_char_device());
    assert!(!stack.in_top_layer("whiteout").exists());
}

#[test]
fn unpacks_sparse_files_in_all_formats_of_gnu_tar() {
    let source = TempDir::new().unwrap();
    let name = "n".repeat(120);
    let sparse = File::create(source.path().join(&name)).unwrap();
    // With this many extents, the old GNU sparse format needs continuation blocks.
    for extent in 1..40 {
        sparse.write_all_at(&[extent; 100], u64::from(extent) << 16).unwrap();
    }
    sparse.set_len(4 << 20).unwrap();
    fs::write(source.path().join("next"), "next").unwrap();

    let posix = |version| ["--format=posix", version];
    let versions = ["--sparse-version=0.0", "--sparse-version=0.1", "--sparse-version=1.0"];
    for format in versions.map(posix).into_iter().chain([["--format=gnu", "--sparse"]]) {
        let mut tar = Command::new("tar");
        tar.current_dir(&source).args(format).args(["--sparse", "-cf", "-", &name, "next"]);
        let stack = Stack::of(&[run(&mut tar)]);

        let is_equal = fs::read(stack.in_top_layer(&name)).unwrap()
            == fs::read(source.path().join(&name)).unwrap();
        assert!(is_equal, "{format:?}");
        assert!(metadata(stack.in_top_layer(&name)).blocks() < 1024, "{format:?} lost the holes");
        assert_eq!(fs::read(stack.in_top_layer("next")).unwrap(), b"next");
    }
}

#[test]
fn refuses_damaged_and_oversized_layers() {
    let limits = UnpackLimits { entries_max: 10, bytes_max: 1 << 20, allow_devices: false };
    let sparse = |map| file("f", "ab").record("GNU.sparse.size", "9").record("GNU.sparse.map", map);

    for (layer, expected) in [
        (archive(vec![file("f", ""); 11]), "more than 10 entries"),
        (archive([file(&"d/".repeat(20), "")]), "more than 10 entries"),
        (archive([file("f", vec![0; 2 << 20])]), "more than 1048576 bytes"),
        (archive([file(&"d/".repeat(129), "")]), "more than 128 components"),
        (archive([file(&"n".repeat(2 << 20), "")]), "larger than 1 MiB"),
        (archive([file(&"n".repeat(600 << 10), "")])[..601 << 10].repeat(2), "larger than 1 MiB"),
        (archive([file("f", "").owner(1 << 32, 0)]), "uid or gid above the maximum"),
        (archive([file("f", "").owner(0, u32::MAX.into())]), "uid or gid above the maximum"),
        (archive([symlink("..", "/")]), "would replace the root directory"),
        (archive([symlink("a", "a"), file("a/b", "")]), "Too many levels of symbolic links"),
        (archive([file("a", ""), file("a/b", "")]), "parent that is not a directory"),
        (archive([sparse("8,2")]), "sparse file is invalid or too large"),
        (archive([sparse("4,1,0,1")]), "sparse file is invalid or too large"),
        (archive([file("f", [1; 5000])])[..3000].to_vec(), "ends in the middle"),
        (vec![b'x'; 1024], "checksum"),
    ] {
        assert_fails(Stack::unpack(&[layer], limits).map(drop), expected);
    }
}
