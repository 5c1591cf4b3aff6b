//! Eviction of fetched files from the page cache.

use std::process::Command;

use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};

use super::*;
use crate::page_cache::{CACHED_BYTES_MAX, PENDING_MAX};

/// Returns a fixture in `/var/tmp`, because `/tmp` is often a tmpfs. Eviction does not work on a
/// tmpfs or an overlay.
fn fixture_on_disk() -> Fixture {
    let directory = TempDir::new_in("/var/tmp").unwrap();
    let file_system = statfs(directory.path()).unwrap().filesystem_type();
    let is_on_disk = ![TMPFS_MAGIC, OVERLAYFS_SUPER_MAGIC].contains(&file_system);
    assert!(is_on_disk, "this test needs /var/tmp on a disk");
    let fixture = Fixture { directory, fetcher: Fetcher::default() };
    fs::create_dir(fixture.sandbox()).unwrap();
    fixture
}

/// Returns the number of bytes that the files in the sandbox's top directory occupy in the page
/// cache.
fn cached_bytes(fixture: &Fixture) -> u64 {
    let files = fs::read_dir(fixture.sandbox()).unwrap().map(|entry| entry.unwrap().path());
    let output = Command::new("fincore")
        .args(["--bytes", "--noheadings", "--output=RES"])
        .args(files)
        .output()
        .expect("fincore should be installed");
    assert!(output.status.success(), "{output:?}");
    let sizes = String::from_utf8(output.stdout).unwrap();
    sizes.split_whitespace().map(|size| size.parse::<u64>().unwrap()).sum()
}

#[test]
fn archive_and_unpacked_files_are_evicted() {
    let fixture = fixture_on_disk();
    let content = vec![1; CACHED_BYTES_MAX as usize / PENDING_MAX];
    let mut archive = tar::Builder::new(Vec::new());
    for index in 0..5 * PENDING_MAX {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, index.to_string(), content.as_slice()).unwrap();
    }

    fixture.fetch(uri(&fixture.source("files.tar", &archive.into_inner().unwrap()))).unwrap();
    let cached = cached_bytes(&fixture);
    assert!(cached <= CACHED_BYTES_MAX, "{cached} bytes are cached");
}

#[test]
fn uris_of_one_fetch_share_the_cache_allowance() {
    let fixture = fixture_on_disk();
    let content = vec![1; CACHED_BYTES_MAX as usize];
    let uris = ["a", "b", "c"].map(|name| uri(&fixture.source(name, &content)));
    fixture
        .fetcher
        .fetch(&uris, &fixture.sandbox(), None, &Tenant::default(), &CancellationToken::new())
        .unwrap();
    let cached = cached_bytes(&fixture);
    assert!(cached <= CACHED_BYTES_MAX, "{cached} bytes are cached");
}
