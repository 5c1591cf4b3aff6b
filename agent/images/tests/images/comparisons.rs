//! An overlay of the unpacked layers must equal the tree that `umoci` unpacks (bug 10 in
//! `main.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use mezzo_agent_images::Image;
use tar::EntryType;

use crate::support::archive::*;
use crate::support::image::{Compression, TestImage};
use crate::support::mount::Mount;
use crate::support::tree::{assert_same, snapshot};
use crate::support::{Agent, Random, run};

/// Asserts that an overlay of `image` equals the tree that `umoci` unpacks from `reference`.
/// Returns the number of files.
fn compare(agent: &Agent, image: &Image, reference: &TestImage, context: &str) -> usize {
    let layout = reference.write_layout(&agent.path(&format!("{context}.layout")));
    let expected = agent.path(&format!("{context}.root"));
    let mut umoci = Command::new("umoci");
    run(umoci.args(["raw", "unpack", "--image", &layout["oci:".len()..]]).arg(&expected));
    let overlay = Mount::overlay(&agent.images.layers_dir(), image.layers());
    let actual = snapshot(&overlay.path());
    assert_same(&actual, &snapshot(&expected), context);
    actual.len()
}

#[tokio::test]
async fn generated_images_equal_the_result_of_umoci() {
    let agent = Agent::new();
    for seed in 0..30 {
        let mut generator = Generator::new(seed);
        let layers = Vec::from_iter((0..2 + seed % 7).map(|_| generator.layer()));
        let compression =
            [Compression::None, Compression::Gzip, Compression::Zstd][seed as usize % 3];
        let name = format!("seed-{seed}");
        let image = agent.load(&name, &TestImage::new(&layers, compression)).await.unwrap();
        // Older versions of umoci cannot read zstd.
        compare(&agent, &image, &TestImage::new(&layers, Compression::None), &name);
    }
}

/// Generates a random but valid stack of layers. A layer's archive may omit parent directories that
/// exist in lower layers.
struct Generator {
    random: Random,
    /// The file tree that results from all layers generated so far.
    tree: BTreeMap<PathBuf, EntryType>,
    /// The paths that the current layer wrote or linked to, and their parents.
    written: BTreeSet<PathBuf>,
    /// Paths in lower layers that the current layer refers to: targets of hard links, and
    /// directories with a whiteout. The current layer must not also hide these paths, because
    /// unpacking tools give different results in that case.
    referenced: Vec<PathBuf>,
}

impl Generator {
    fn new(seed: u64) -> Generator {
        Generator {
            random: Random(seed),
            tree: BTreeMap::new(),
            written: BTreeSet::new(),
            referenced: Vec::new(),
        }
    }

    fn layer(&mut self) -> Vec<u8> {
        self.written.clear();
        self.referenced.clear();
        archive(Vec::from_iter((0..60).filter_map(|_| self.entry())))
    }

    fn entry(&mut self) -> Option<Entry> {
        let parent = match self.pick(EntryType::Directory) {
            Some(directory) if self.random.below(6) > 0 => directory,
            _ => PathBuf::new(),
        };
        let long = "long".repeat(40);
        let name = self.random.pick(&["a", "b", "c", "d", "e", "f", "with space", "ü", &long])?;
        let path = parent.join(name);
        let text = path.to_str()?;

        let (kind, entry) = match self.random.below(16) {
            0..=1 => return self.whiteout(),
            2 => return self.opaque(&parent),
            3..=7 => (EntryType::Directory, self.with_xattrs(directory(text))),
            8 => (EntryType::Symlink, symlink(text, self.random.pick(&["/etc", "../a", &long])?)),
            9 => (EntryType::Fifo, entry(EntryType::Fifo, text)),
            10..=11 => {
                let target = self.pick(EntryType::Regular).filter(|t| !t.starts_with(&path))?;
                self.refer_to(&target, EntryType::Regular);
                self.write(&path, EntryType::Regular);
                return Some(hard_link(text, target.to_str()?));
            }
            _ => {
                let length = self.random.pick(&[0, 1, 511, 512, 513, 20_000])?;
                let mut file = file(text, self.random.bytes(length));
                if self.random.below(3) == 0 {
                    file = file.xattr("security.capability", CAPABILITY);
                }
                (EntryType::Regular, self.with_xattrs(file))
            }
        };
        self.write(&path, kind);

        let ids = [0, 1000, 65534, 3_000_000];
        let entry = entry.owner(self.random.pick(&ids)?, self.random.pick(&ids)?);
        let time = format!("{}.{}", self.random.below(1 << 30), self.random.below(1000));
        Some(entry.mode(self.random.below(0o10000) as u32).record("mtime", time))
    }

    fn whiteout(&mut self) -> Option<Entry> {
        let lower = Vec::from_iter(self.tree.keys().filter(|path| !self.written.contains(*path)));
        let path = self.random.pick(&lower)?.clone();
        self.tree.retain(|other, _| !other.starts_with(&path));
        let marker = path.with_file_name(format!(".wh.{}", path.file_name()?.display()));
        self.refer_to(path.parent()?, EntryType::Directory);
        Some(file(marker.to_str()?, ""))
    }

    fn opaque(&mut self, directory: &Path) -> Option<Entry> {
        if self.referenced.iter().any(|path| path.starts_with(directory) && path != directory) {
            return None;
        }
        self.refer_to(directory, EntryType::Directory);
        self.tree.retain(|path, _| !path.starts_with(directory) || self.written.contains(path));
        Some(file(directory.join(".wh..wh..opq").to_str()?, ""))
    }

    fn with_xattrs(&mut self, mut entry: Entry) -> Entry {
        for _ in 0..self.random.below(3) {
            entry = entry.xattr(&format!("user.{}", self.random.below(4)), self.random.bytes(40));
        }
        entry
    }

    fn pick(&mut self, kind: EntryType) -> Option<PathBuf> {
        let paths = self.tree.iter().filter(|(_, other)| **other == kind).map(|(path, _)| path);
        self.random.pick(&Vec::from_iter(paths)).cloned()
    }

    fn refer_to(&mut self, path: &Path, kind: EntryType) {
        self.referenced.push(path.to_owned());
        self.write(path, kind);
    }

    fn write(&mut self, path: &Path, kind: EntryType) {
        if kind != EntryType::Directory {
            self.tree.retain(|other, _| !other.starts_with(path));
        }
        if path.file_name().is_some() {
            self.tree.insert(path.to_owned(), kind);
        }
        self.written.extend(path.ancestors().map(Path::to_owned));
    }
}

/// Returns installed Debian packages, smallest first. `format` is a `dpkg-query` format string; a
/// package is included if `wanted` accepts the text that `format` yields for it.
fn packages(format: &str, wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let format =
        format!("${{db:Status-Status}} ${{Installed-Size}} ${{binary:Package}} {format}\n");
    let list = String::from_utf8(run(Command::new("dpkg-query").args(["-Wf", &format]))).unwrap();
    let packages = list.lines().filter_map(|line| match Vec::from_iter(line.split(' '))[..] {
        ["installed", size, name, value] if wanted(value) => {
            Some((size.parse::<u64>().ok()?, name))
        }
        _ => None,
    });
    BTreeSet::from_iter(packages).into_iter().map(|(_, name)| name.to_owned()).collect()
}

/// Returns a tar archive, made by GNU tar, of the installed files of these Debian packages. Omits
/// the files under `locale/`.
fn package_layer(agent: &Agent, packages: &[String], format: &str) -> Vec<u8> {
    let list = run(Command::new("dpkg-query").arg("--listfiles").args(packages));
    let list = String::from_utf8(list).unwrap();
    let is_wanted = |path: &&str| !path.contains("/locale/") && fs::symlink_metadata(path).is_ok();
    let paths = list.lines().filter(|path| path.starts_with('/')).filter(is_wanted);
    // tar would store a repeated path as a hard link to itself.
    let paths = BTreeSet::from_iter(paths).into_iter();
    let list = agent.write("list", String::from_iter(paths.map(|path| format!(".{path}\n"))));
    let mut tar = Command::new("tar");
    run(tar
        .args([format, "--no-recursion", "--verbatim-files-from", "-cf-", "-C/", "-T"])
        .arg(list))
}

#[tokio::test]
async fn debian_system_equals_the_result_of_umoci() {
    let agent = Agent::new();
    let essential = packages("${Essential}", |value| value == "yes");
    let libc = packages("${Package}", |name| name == "libc6");
    let layers = [libc, essential].map(|packages| package_layer(&agent, &packages, "--format=gnu"));
    let debian = TestImage::new(&layers, Compression::None);
    let image = agent.load("system", &debian).await.unwrap();
    assert!(compare(&agent, &image, &debian, "system") > 1000);
}

#[tokio::test]
async fn debian_python_equals_the_result_of_umoci() {
    let agent = Agent::new();
    let is_python = |name: &str| {
        name.contains("python3") && (name.ends_with("-minimal") || name.ends_with("-stdlib"))
    };
    let python = packages("${Package}", is_python);
    let layers = python.chunks(1).map(|package| package_layer(&agent, package, "--xattrs"));
    let debian = TestImage::new(&Vec::from_iter(layers), Compression::Gzip);
    let image = agent.load("python", &debian).await.unwrap();
    assert!(compare(&agent, &image, &debian, "python") > 500);
}

#[tokio::test]
async fn debian_image_of_110_layers_equals_the_result_of_umoci() {
    let agent = Agent::new();
    let smallest = &packages("${Package}", |_| true)[..110];
    let layers = smallest.chunks(1).map(|package| package_layer(&agent, package, "--format=posix"));
    let debian = TestImage::new(&Vec::from_iter(layers), Compression::Gzip);
    let image = agent.load("deep", &debian).await.unwrap();
    assert!(compare(&agent, &image, &debian, "deep") > 110);
}

/// The test machine has only amd64 packages, so the arm64 image is built from `base-files`, whose
/// files do not depend on the architecture.
#[tokio::test]
async fn both_architectures_of_a_debian_index_equal_the_result_of_umoci() {
    let agent = Agent::new();
    let build = |package: &str, architecture: &str| {
        let layer = package_layer(&agent, &[package.to_owned()], "--format=gnu");
        TestImage::new(&[layer], Compression::Gzip)
            .configure(|config| config["architecture"] = architecture.into())
    };
    let amd64 = build("busybox-static", "amd64");
    let arm64 = build("base-files", "arm64");
    let index = TestImage::index(&[&arm64, &amd64]);

    for (architecture, expected) in [("amd64", &amd64), ("arm64", &arm64)] {
        let agent = Agent::with_config(|config| config.architecture = architecture.to_owned());
        let image = agent.load("index", &index).await.unwrap();
        assert_eq!(image.digest(), index.digest());
        compare(&agent, &image, expected, architecture);
    }
}
