//! Unpacking of tar and zip archives, including hostile and damaged archives.

use std::io::Cursor;

use super::*;

/// A tar archive from headers and contents; the headers' sizes and checksums are filled in.
struct TarBuilder(tar::Builder<Vec<u8>>);

impl TarBuilder {
    fn new() -> TarBuilder {
        TarBuilder(tar::Builder::new(Vec::new()))
    }

    fn entry(
        mut self,
        path: &str,
        kind: tar::EntryType,
        mode: u32,
        link: &str,
        content: &[u8],
    ) -> TarBuilder {
        let mut header = tar::Header::new_gnu();
        // Write the names directly, because `set_path` rejects the hostile paths that these tests
        // need.
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_mtime(1_000_000_000);
        header.set_size(content.len() as u64);
        header.set_cksum();

        self.0.append(&header, content).unwrap();
        self
    }

    fn file(self, path: &str, content: &[u8]) -> TarBuilder {
        self.entry(path, tar::EntryType::Regular, 0o644, "", content)
    }

    fn symlink(self, path: &str, target: &str) -> TarBuilder {
        self.entry(path, tar::EntryType::Symlink, 0o777, target, b"")
    }

    fn finish(self) -> Vec<u8> {
        self.0.into_inner().unwrap()
    }
}

pub(super) fn sample_tar() -> Vec<u8> {
    use tar::EntryType;
    TarBuilder::new()
        .entry("./", EntryType::Directory, 0o700, "", b"")
        .entry("dir/", EntryType::Directory, 0o500, "", b"")
        .entry("dir/run", EntryType::Regular, 0o4755, "", b"run")
        .file("made/on/the/way", b"way")
        .symlink("link", "dir")
        .file("link/through", b"through a link inside")
        .symlink("away", "/etc/passwd")
        .entry("hard", EntryType::Link, 0o644, "dir/run", b"")
        .finish()
}

fn assert_sample_unpacked(fixture: &Fixture) {
    assert_eq!(fixture.read("dir/run"), "run");
    assert_eq!(fixture.mode("dir/run"), 0o755, "setuid is not kept");
    assert_eq!(fixture.mode("dir"), 0o700, "the directory should be writable by its owner");
    assert_eq!(fixture.read("made/on/the/way"), "way");
    assert_eq!(fixture.read("dir/through"), "through a link inside");
    assert_eq!(fs::read_link(fixture.sandbox().join("away")).unwrap(), Path::new("/etc/passwd"));
    let inode = |name: &str| fs::metadata(fixture.sandbox().join(name)).unwrap().ino();
    assert_eq!(inode("hard"), inode("dir/run"));
    assert_eq!(fs::metadata(fixture.sandbox().join("dir/run")).unwrap().mtime(), 1_000_000_000);
}

#[test]
fn unpacks_tar_archives_however_compressed() {
    let tar = sample_tar();
    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };
    let bzip2 = |bytes: &[u8]| {
        let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };
    let xz = |bytes: &[u8]| {
        let mut encoder = liblzma::write::XzEncoder::new(Vec::new(), 6);
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };

    let archives = [
        ("a.tar", tar.clone()),
        ("a.tar.gz", gzip(&tar)),
        // Two concatenated gzip members, as `cat a.gz b.gz` produces.
        ("a.tgz", [gzip(&tar[..700]), gzip(&tar[700..])].concat()),
        ("a.tar.bz2", bzip2(&tar)),
        ("a.tbz2", bzip2(&tar)),
        ("a.tar.xz", xz(&tar)),
        ("a.txz", [xz(&tar[..512]), xz(&tar[512..])].concat()),
        ("a.tar.zst", zstd::encode_all(Cursor::new(&tar), 3).unwrap()),
        // Extensions that do not match the content.
        ("b.tar.gz", tar.clone()),
        ("b.tar", xz(&tar)),
        ("b.txz", gzip(&tar)),
    ];

    for (name, bytes) in archives {
        let fixture = Fixture::new();
        let source = fixture.source(name, &bytes);
        assert_eq!(fixture.fetch(uri(&source)).unwrap(), [PathBuf::from(name)], "{name}");
        assert_sample_unpacked(&fixture);
        assert_eq!(
            fs::read(fixture.sandbox().join(name)).unwrap(),
            bytes,
            "the archive should be kept"
        );

        // Unpack again over the existing files.
        fixture.fetch(uri(&source)).unwrap();
        assert_sample_unpacked(&fixture);

        // An archive is not unpacked if the URI disables that, or marks it as executable.
        let plain = Fixture::new();
        plain.fetch(Uri { extract: Some(false), ..uri(&source) }).unwrap();
        assert_eq!(fs::read_dir(plain.sandbox()).unwrap().count(), 1);
        let plain = Fixture::new();
        plain.fetch(Uri { executable: Some(true), ..uri(&source) }).unwrap();
        assert_eq!(fs::read_dir(plain.sandbox()).unwrap().count(), 1);
    }

    let fixture = Fixture::new();
    let source = fixture.source("log.txt.gz", &gzip(b"text"));
    fixture.fetch(uri(&source)).unwrap();
    assert_eq!(fixture.read("log.txt"), "text");
}

#[test]
fn long_names_and_extended_headers_are_understood() {
    let long_path = format!("{}/file", "d".repeat(150));
    let mut gnu = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(2);
    header.set_mode(0o600);
    gnu.append_data(&mut header, &long_path, &b"ab"[..]).unwrap();
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_size(0);
    gnu.append_link(&mut header, "x", &long_path).unwrap();

    let mut pax = tar::Builder::new(Vec::new());
    pax.append_pax_extensions([("path", long_path.as_bytes()), ("mtime", b"1.5")]).unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_path("short").unwrap();
    header.set_size(2);
    header.set_mode(0o600);
    header.set_cksum();
    pax.append(&header, &b"ab"[..]).unwrap();

    for bytes in [gnu.into_inner().unwrap(), pax.into_inner().unwrap()] {
        let fixture = Fixture::new();
        let source = fixture.source("a.tar", &bytes);
        fixture.fetch(uri(&source)).unwrap();
        assert_eq!(fixture.read(&long_path), "ab");
        assert_eq!(fixture.mode(&long_path), 0o600);
    }
}

#[test]
fn hostile_archives_are_refused_and_nothing_outside_is_touched() {
    use tar::EntryType;
    let file = |path: &str| TarBuilder::new().file(path, b"evil").finish();
    let node = |kind| TarBuilder::new().entry("n", kind, 0o644, "", b"").finish();
    let cases = [
        (file("../evil"), "the archive's entry `../evil` has `..` in it"),
        (file("a/../../evil"), "the archive's entry `a/../../evil` has `..` in it"),
        (file("/tmp/evil"), "the archive's entry `/tmp/evil` is an absolute path"),
        (
            TarBuilder::new().symlink("out", "../outside").file("out/evil", b"evil").finish(),
            "`out` leads out of the sandbox through a symbolic link",
        ),
        (
            TarBuilder::new()
                .symlink("a", "b/..")
                .symlink("b", "..")
                .file("a/outside/evil", b"evil")
                .finish(),
            "`a/outside` leads out of the sandbox through a symbolic link",
        ),
        (
            TarBuilder::new().symlink("out", "/").file("out/tmp/evil", b"evil").finish(),
            "`out/tmp` leads out of the sandbox through a symbolic link",
        ),
        (
            TarBuilder::new()
                .symlink("out", "../outside")
                .entry("out/d", EntryType::Directory, 0o755, "", b"")
                .finish(),
            "`out` leads out of the sandbox through a symbolic link",
        ),
        (
            TarBuilder::new().entry("h", EntryType::Link, 0o644, "../secret", b"").finish(),
            "the archive's entry `../secret` has `..` in it",
        ),
        (
            TarBuilder::new()
                .symlink("out", "..")
                .entry("h", EntryType::Link, 0o644, "out/secret", b"")
                .finish(),
            "`out` leads out of the sandbox through a symbolic link",
        ),
        (node(EntryType::Char), "the archive's entry `n` is a device; devices are not unpacked"),
        (node(EntryType::Block), "the archive's entry `n` is a device; devices are not unpacked"),
        (
            TarBuilder::new()
                .entry("x", EntryType::XHeader, 0, "", b"21 GNU.sparse.size=9\n")
                .file("s", b"")
                .finish(),
            "the archive's entry `s` is a sparse file; pack it without --sparse",
        ),
        (node(EntryType::Fifo), "the archive's entry `n` is a pipe; pipes are not unpacked"),
        (
            TarBuilder::new().symlink("s", "").finish(),
            "the archive's entry `s` is a link without a target",
        ),
    ];

    for (bytes, message) in cases {
        let fixture = Fixture::new();
        let secret = fixture.source("secret", b"secret");
        let outside = fixture.directory.path().join("outside");
        fs::create_dir(&outside).unwrap();

        let source = fixture.source("a.tar", &bytes);
        assert_eq!(fixture.fetch_error(uri(&source)), message);
        assert!(fs::read_dir(&outside).unwrap().next().is_none(), "{message}");
        assert_eq!(fs::read(&secret).unwrap(), b"secret");
        assert_eq!(fs::metadata(&secret).unwrap().nlink(), 1);
        assert_eq!(fs::read_dir(fixture.directory.path()).unwrap().count(), 4);
    }
}

#[test]
fn a_link_in_the_place_of_a_file_or_directory_is_replaced() {
    let fixture = Fixture::new();
    let secret = fixture.source("secret", b"secret");
    fs::create_dir(fixture.directory.path().join("outside")).unwrap();
    let bytes = TarBuilder::new()
        .symlink("f", "../secret")
        .file("f", b"mine")
        .symlink("d", "../secret")
        .entry("d", tar::EntryType::Directory, 0o755, "", b"")
        .finish();

    fixture.fetch(uri(&fixture.source("a.tar", &bytes))).unwrap();
    assert_eq!(
        (fixture.read("f").as_str(), fs::read(&secret).unwrap().as_slice()),
        ("mine", &b"secret"[..])
    );
    assert!(fs::symlink_metadata(fixture.sandbox().join("d")).unwrap().is_dir());
}

#[test]
fn decompression_bombs_are_stopped_at_the_limits() {
    let limits = Limits { unpacked_bytes: 1 << 20, entries: 10, ..Limits::default() };
    let too_large = "the archive unpacks to more than the limit of 1048576 bytes";
    let zeros = vec![0; 2 << 20];
    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };

    let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for name in ["a", "b", "c"] {
        zip.start_file(name, zip::write::SimpleFileOptions::default()).unwrap();
        zip.write_all(&zeros[..500 << 10]).unwrap();
    }
    let zip = zip.finish().unwrap().into_inner();

    let many_entries = (0..11)
        .fold(TarBuilder::new(), |builder, index| builder.file(&index.to_string(), b""))
        .finish();

    // Announces a file name of two gigabytes without supplying it.
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::GNULongName);
    header.set_size(2 << 30);
    header.set_cksum();

    // Build two archives of global PAX headers, which describe no file: one has 20 such headers in
    // a row, and the other has a header that announces two gigabytes.
    let mut global = tar::Header::new_ustar();
    global.set_entry_type(tar::EntryType::XGlobalHeader);
    global.set_size(0);
    global.set_cksum();
    let headers = global.as_bytes().repeat(20);
    global.set_size(2 << 30);
    global.set_cksum();
    let global = global.as_bytes().to_vec();

    let cases = [
        ("a.tgz", gzip(&TarBuilder::new().file("z", &zeros).finish()), too_large),
        ("a.gz", gzip(&zeros), too_large),
        ("a.zip", zip, too_large),
        ("b.tar", many_entries, "the archive has more than the limit of 10 entries"),
        (
            "c.tar",
            header.as_bytes().to_vec(),
            "the archive cannot be read: the extension headers of an entry are larger than 1 MiB",
        ),
        (
            "d.tar",
            global,
            "the archive cannot be read: the extension headers of an entry are larger than 1 MiB",
        ),
        (
            "e.tar",
            headers,
            "the archive cannot be read: an entry has too many PAX or GNU extension headers",
        ),
    ];

    for (name, bytes, message) in cases {
        let fixture = Fixture::with_limits(limits);
        assert_eq!(fixture.fetch_error(uri(&fixture.source(name, &bytes))), message, "{name}");
    }
}

#[test]
fn damaged_archives_are_refused() {
    let tar = sample_tar();
    let mut flipped = tar.clone();
    flipped[512 + 3] ^= 1;
    let cases = [
        (
            "a.tar",
            b"no archive at all".to_vec(),
            "the archive cannot be read: it ends in the middle of an entry",
        ),
        ("b.tar", flipped, "the archive cannot be read: a tar header does not match its checksum"),
        (
            "c.tar",
            tar[..3 * 512 + 1].to_vec(),
            "the archive cannot be read: it ends in the middle of an entry",
        ),
        ("d.tar", Vec::new(), "the archive cannot be read: the file is empty or not a tar archive"),
    ];
    for (name, bytes, message) in cases {
        let fixture = Fixture::new();
        assert_eq!(fixture.fetch_error(uri(&fixture.source(name, &bytes))), message, "{name}");
    }

    let magic_numbers: [(&str, &[u8]); 5] = [
        ("e.tgz", &[0x1f, 0x8b]),
        ("f.zip", b"PK"),
        ("g.tar.xz", &[0xfd, b'7', b'z', b'X', b'Z', 0]),
        ("h.tar.bz2", b"BZh"),
        ("i.tar.zst", &[0x28, 0xb5, 0x2f, 0xfd]),
    ];
    for (name, magic) in magic_numbers {
        let fixture = Fixture::new();
        let message = fixture.fetch_error(uri(&fixture.source(name, &[magic, &tar].concat())));
        assert!(message.starts_with("the archive cannot be read: "), "{name}: {message}");
    }
}

#[test]
fn unpacks_zip_archives_and_refuses_hostile_ones() {
    let options = zip::write::SimpleFileOptions::default;
    let pack = |entries: &[(&str, u32, &str)]| {
        let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
        for (name, mode, content) in entries {
            match mode & 0o170000 {
                0o120000 => zip.add_symlink(*name, *content, options()).unwrap(),
                _ if name.ends_with('/') => {
                    zip.add_directory(*name, options().unix_permissions(*mode)).unwrap();
                }
                _ => {
                    zip.start_file(*name, options().unix_permissions(*mode)).unwrap();
                    zip.write_all(content.as_bytes()).unwrap();
                }
            }
        }
        zip.finish().unwrap().into_inner()
    };

    let fixture = Fixture::new();
    let good = [
        ("d/", 0o755, ""),
        ("d/run", 0o4755, "run"),
        ("e/f", 0o600, "f"),
        ("l", 0o120777, "d/run"),
    ];
    fixture.fetch(uri(&fixture.source("a.zip", &pack(&good)))).unwrap();
    assert_eq!((fixture.read("d/run").as_str(), fixture.mode("d/run")), ("run", 0o755));
    assert_eq!((fixture.read("e/f").as_str(), fixture.mode("e/f")), ("f", 0o600));
    assert_eq!(fixture.read("l"), "run");

    type ZipEntry<'a> = (&'a str, u32, &'a str);
    let hostile: [(&[ZipEntry<'_>], &str); 3] = [
        (&[("../evil", 0o644, "x")], "the archive's entry `../evil` has `..` in it"),
        (&[("/evil", 0o644, "x")], "the archive's entry `/evil` is an absolute path"),
        (
            &[("out", 0o120777, ".."), ("out/evil", 0o644, "x")],
            "`out` leads out of the sandbox through a symbolic link",
        ),
    ];
    for (entries, message) in hostile {
        let fixture = Fixture::new();
        assert_eq!(fixture.fetch_error(uri(&fixture.source("b.zip", &pack(entries)))), message);
        assert!(!fixture.directory.path().join("evil").exists());
    }
}

#[test]
fn docker_config_comes_only_from_small_regular_files() {
    const PATH: &str = "./.docker/config.json";
    let fixture = Fixture::new();
    let find = |uris: &[Uri]| {
        fixture.fetcher.docker_config(uris, None, &Tenant::default(), &CancellationToken::new())
    };

    let archive = |name, tar: TarBuilder| uri(&fixture.source(name, &tar.finish()));
    let plain = fixture.source("plain", b"plain");
    let login = archive("login.tar", TarBuilder::new().file("a", b"a").file(PATH, b"login"));
    let link = archive("link.tar", TarBuilder::new().symlink(PATH, &plain));
    let large = archive("large.tar", TarBuilder::new().file(PATH, &vec![1; 2 << 20]));
    let renamed = Uri { output_file: Some(PATH.to_owned()), ..uri(&plain) };

    let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
    zip.start_file(PATH, zip::write::SimpleFileOptions::default()).unwrap();
    zip.write_all(b"zipped").unwrap();
    let zipped = uri(&fixture.source("login.zip", &zip.finish().unwrap().into_inner()));

    assert_eq!(find(&[zipped]).unwrap().unwrap(), b"zipped");
    assert_eq!(find(&[login.clone(), large.clone()]).unwrap().unwrap(), b"login");
    assert_eq!(find(&[login.clone(), renamed]).unwrap().unwrap(), b"plain");
    assert_eq!(find(&[link, Uri { extract: Some(false), ..login }]).unwrap(), None);
    assert!(matches!(find(&[large]).unwrap_err().fault, FetchFault::TooLarge { .. }));
}
