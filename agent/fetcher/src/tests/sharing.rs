//! Tests of shared directories.

use mezzo_agent_images::{CacheError, ImagesConfig};

use super::*;

const USER: FileAccess<'static> = FileAccess { uid: 1000, gid: 1000, groups: &[] };

fn open_store(fixture: &Fixture) -> Images {
    Images::new(ImagesConfig::new(fixture.directory.path().join("store")))
}

fn share(
    fixture: &Fixture,
    store: &Images,
    uris: &[Uri],
    (role, user): (&str, FileAccess<'_>),
) -> Result<PathBuf, CacheError<SharedError>> {
    let tenant = &Tenant { principal: "services".to_owned(), role: role.to_owned() };
    let request = SharedRequest { holder: role, uris, user, tenant };
    fixture.fetcher.fetch_shared(store, request, drop, &CancellationToken::new())
}

/// Serves an archive with the symbolic link `link`, followed by empty files with modes.
fn serve_archive(link_target: &str, files: &[(&str, u32)]) -> [Uri; 1] {
    let mut archive = tar::Builder::new(Vec::new());
    let header = |kind, mode| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(0);
        header
    };

    archive.append_link(&mut header(tar::EntryType::Symlink, 0o777), "link", link_target).unwrap();
    for &(path, mode) in files {
        archive.append_data(&mut header(tar::EntryType::Regular, mode), path, &b""[..]).unwrap();
    }
    let archive = archive.into_inner().unwrap();

    let server = serve(move |_, stream| respond(stream, "200 OK", "", &archive));
    [uri(&format!("{server}/tool.tar"))]
}

#[test]
fn directory_is_shared_only_within_a_role_and_user() {
    let fixture = Fixture::new();
    let store = open_store(&fixture);
    let uris = serve_archive(".", &[]);
    let first = share(&fixture, &store, &uris, ("shop", USER)).unwrap();
    assert_eq!(share(&fixture, &store, &uris, ("shop", USER)).unwrap(), first);
    for other in [("bank", USER), ("shop", FileAccess { uid: 1001, ..USER })] {
        assert_ne!(share(&fixture, &store, &uris, other).unwrap(), first);
    }
}

#[test]
fn task_can_read_all_files_but_owns_no_file() {
    let fixture = Fixture::new();
    let outside = fixture.source("outside", b"");
    fs::set_permissions(&outside, fs::Permissions::from_mode(0o600)).unwrap();
    let uris = serve_archive(&outside, &[("bin/open", 0o4777), ("private", 0o600)]);
    let directory = share(&fixture, &open_store(&fixture), &uris, ("shop", USER)).unwrap();
    for (path, mode) in [("bin", 0o755), ("bin/open", 0o755), ("private", 0o644), ("link", 0o600)] {
        let metadata = fs::metadata(directory.join(path)).unwrap();
        assert_eq!((metadata.uid(), metadata.mode() & 0o7777), (0, mode), "{path}");
    }
}

#[test]
fn refused_archives_leave_no_files() {
    let fixture = Fixture::with_limits(Limits { shared_bytes: 20_000, ..Limits::default() });
    let store = open_store(&fixture);
    for (files, message) in [
        (&[("a", 0o644), ("b", 0o644)][..], "limit of 20000 bytes"),
        (&[("link/a", 0o644)][..], "symbolic links"),
    ] {
        let error =
            share(&fixture, &store, &serve_archive(".", files), ("shop", USER)).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
        assert_eq!(fs::read_dir(fixture.directory.path().join("store/files")).unwrap().count(), 0);
    }
}

/// Serves a Debian package with the file `usr/bin/tool`, without its last `missing_bytes`.
fn serve_debian_package(missing_bytes: usize) -> [Uri; 1] {
    let mut data = tar::Builder::new(liblzma::write::XzEncoder::new(Vec::new(), 1));
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o755);
    header.set_size(4);
    data.append_data(&mut header, "./usr/bin/tool", &b"tool"[..]).unwrap();
    let data = data.into_inner().unwrap().finish().unwrap();

    let mut package = b"!<arch>\n".to_vec();
    for (name, content) in [
        ("debian-binary", &b"2.0\n"[..]),
        ("control.tar.xz", b"odd"),
        ("data.tar.xz", &data),
        ("_gpgorigin", b"signature"),
    ] {
        package.extend(format!("{name:48}{:<10}`\n", content.len()).bytes());
        package.extend(content);
        package.resize(package.len().next_multiple_of(2), b'\n');
    }
    package.truncate(package.len() - missing_bytes);

    let server = serve(move |_, stream| respond(stream, "200 OK", "", &package));
    [uri(&format!("{server}/tool_1.0_amd64.deb"))]
}

#[test]
fn debian_package_is_unpacked_only_into_a_shared_directory() {
    let fixture = Fixture::new();
    let store = open_store(&fixture);
    let uris = serve_debian_package(0);
    let directory = share(&fixture, &store, &uris, ("shop", USER)).unwrap();
    assert_eq!(fs::read(directory.join("usr/bin/tool")).unwrap(), b"tool");

    fixture.fetch(uris[0].clone()).unwrap();
    assert!(!fixture.sandbox().join("usr").exists());

    share(&fixture, &store, &serve_debian_package(150), ("shop", USER)).unwrap_err();
}
