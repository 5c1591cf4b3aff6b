//! Fuzzes the unpacker of image layers. Run it as root: otherwise the unpacker cannot set file
//! owners, and stops at the first entry of each archive.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use mezzo_agent_images::{UnpackLimits, unpack};

const LIMITS: UnpackLimits =
    UnpackLimits { entries_max: 100, bytes_max: 1 << 20, allow_devices: false };

/// Shell script that creates a directory tree with many kinds of tar entries, including symlinks
/// that point outside the tree.
const TREE: &str = r#"
    mkdir -p a/b; echo one >a/b/file; ln a/b/file hard; mkfifo pipe; touch a/.wh.gone a/b/.wh..wh..opq
    ln -s ../outside out; ln -s .. up; ln -s /a/b absolute; touch "$(printf %0120d 0)"
    truncate -s 64K sparse; echo end >>sparse"#;

/// Checks that unpacking an archive changes nothing outside the layer's directory. The archive is
/// unpacked twice, as a lower and an upper layer, to check that the lower layer's links and
/// directories offer no way out either.
pub(super) fn archive(data: &[u8]) {
    let archive = with_valid_checksums(data);
    let root = tempfile::tempdir().expect("a temporary directory should be created");
    let [outside, lower, upper] = ["outside", "0", "1"].map(|name| root.path().join(name));
    for directory in [&outside, &lower, &upper] {
        fs::create_dir(directory).expect("the directory should be created");
    }
    let secret = outside.join("secret");
    fs::write(&secret, "secret").expect("the file should be written");

    let host_state = || [root.path(), &outside, &secret].map(state);
    let before = host_state();
    let _ = unpack(&archive[..], &lower, &[], LIMITS);
    let lower_before = state(&lower);
    let _ = unpack(&archive[..], &upper, std::slice::from_ref(&lower), LIMITS);
    assert_eq!((host_state(), state(&lower)), (before, lower_before));
}

/// Returns the attributes of a file that show whether it was changed or linked.
fn state(path: &Path) -> (i64, i64, u64, u64, u32, u32) {
    let metadata = fs::symlink_metadata(path).expect("the file should still exist");
    (
        metadata.ctime(),
        metadata.ctime_nsec(),
        metadata.nlink(),
        metadata.size(),
        metadata.uid(),
        metadata.mode(),
    )
}

/// Corrects the header checksums, so that the unpacker does not reject every mutated header.
fn with_valid_checksums(data: &[u8]) -> Vec<u8> {
    let mut archive = data.to_vec();
    for block in archive
        .as_chunks_mut::<512>()
        .0
        .iter_mut()
        .filter(|block| block[257..].starts_with(b"ustar"))
    {
        let mut header = tar::Header::from_byte_slice(block).clone();
        header.set_cksum();
        block.copy_from_slice(header.as_bytes());
    }
    archive
}

/// Returns archives of [`TREE`] in several formats of GNU tar. One archive also has entries whose
/// paths go through the symlinks, in an attempt to write outside the layer.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let formats = [
        "--format=gnu",
        "--format=gnu --transform='s,^a,out,;s,^hard,up/outside/secret,'",
        "--format=posix --sparse-version=0.0",
        "--format=posix --sparse-version=0.1",
        "--format=posix --sparse-version=1.0 --pax-option=SCHILY.xattr.user.name:=value",
    ];

    let seed = |format| {
        let tree = tempfile::tempdir().expect("a temporary directory should be created");
        let script = format!(
            "{TREE}; tar -c -b1 --sparse --sort=name {format} out up absolute a hard pipe 0* sparse"
        );
        let tar = Command::new("sh").args(["-ec", &script]).current_dir(tree.path()).output();
        let tar = tar.expect("sh should run");
        assert!(tar.status.success(), "{}", String::from_utf8_lossy(&tar.stderr));
        tar.stdout
    };
    formats.map(seed).into()
}
