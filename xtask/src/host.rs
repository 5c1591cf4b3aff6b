//! Installs missing Debian packages.
//!
//! Each check looks for a program or file instead of asking dpkg, so tools that were installed by other means count.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::{environment, vm};

struct Package {
    package: &'static str,
    reason: &'static str,
    is_present: fn() -> bool,
}

const TO_BUILD: &[Package] = &[
    Package { package: "g++", reason: "provides the C++ library", is_present: || on_path("c++") },
    Package { package: "clang", reason: "compiles RocksDB", is_present: || on_path("clang++") },
    Package {
        package: "ccache",
        reason: "keeps RocksDB's objects, so that it is compiled once per machine",
        is_present: || on_path("ccache"),
    },
    Package {
        package: "libclang-dev",
        reason: "reads RocksDB's C header for its Rust bindings",
        is_present: has_libclang,
    },
    Package { package: "make", reason: "compiles libbpf", is_present: || on_path("make") },
    Package {
        package: "libjemalloc-dev",
        reason: "provides a prebuilt memory allocator",
        is_present: || jemalloc().exists(),
    },
    Package {
        package: "pkg-config",
        reason: "finds libbpf's dependencies",
        is_present: || on_path("pkg-config"),
    },
    Package {
        package: "libelf-dev",
        reason: "lets libbpf read objects",
        is_present: || Path::new("/usr/include/libelf.h").exists(),
    },
    Package {
        package: "zlib1g-dev",
        reason: "lets libbpf read compressed objects",
        is_present: || Path::new("/usr/include/zlib.h").exists(),
    },
    Package {
        package: "libseccomp-dev",
        reason: "compiles seccomp filters",
        is_present: || Path::new("/usr/include/seccomp.h").exists(),
    },
    Package {
        package: "protobuf-compiler",
        reason: "compiles the raft crate's messages",
        is_present: || on_path("protoc"),
    },
];

const TO_TEST: &[Package] = &[
    Package {
        package: "bind9-dnsutils",
        reason: "provides the DNS client dig",
        is_present: || on_path("dig"),
    },
    Package {
        package: "dnsmasq-base",
        reason: "answers forwarded DNS queries",
        is_present: || Path::new("/usr/sbin/dnsmasq").exists(),
    },
    Package {
        package: "python3-venv",
        reason: "runs pymesos, an independent Mesos client",
        is_present: || succeeds("python3", &["-c", "import venv, ensurepip"]),
    },
    Package {
        package: "systemd",
        reason: "starts the packaged daemons, in a container of its own",
        is_present: || Path::new("/lib/systemd/systemd").exists() && on_path("systemd-analyze"),
    },
    Package { package: "curl", reason: "calls the HTTP API", is_present: || on_path("curl") },
    Package {
        package: "chromium",
        reason: "tests cross-site requests",
        is_present: || on_path("chromium"),
    },
    Package {
        package: "iputils-ping",
        reason: "tests the networks of tasks",
        is_present: || on_path("ping"),
    },
    Package {
        package: "openssl",
        reason: "inspects TLS connections",
        is_present: || on_path("openssl"),
    },
    Package {
        package: "iproute2",
        reason: "sets up network namespaces",
        is_present: || on_path("ip"),
    },
    Package {
        package: "nftables",
        reason: "sets up the bridge network, and simulates one-way network partitions",
        is_present: || on_path("nft"),
    },
    Package {
        package: "containernetworking-plugins",
        reason: "provides the reference CNI plugins",
        is_present: || Path::new("/usr/lib/cni/bridge").exists(),
    },
    Package {
        package: "iptables",
        reason: "is called by the CNI plugins",
        is_present: || on_path("iptables"),
    },
    Package {
        package: "e2fsprogs",
        reason: "makes the small disks that tests fill and break",
        is_present: || on_path("mkfs.ext4"),
    },
    Package {
        package: "xfsprogs",
        reason: "creates XFS file systems for the tests of disk limits",
        is_present: || on_path("mkfs.xfs"),
    },
    Package {
        package: "util-linux-extra",
        reason: "shows which files are in the page cache",
        is_present: || on_path("fincore"),
    },
    Package {
        package: "btrfs-progs",
        reason: "makes the disk whose quota a test uses up",
        is_present: || on_path("mkfs.btrfs"),
    },
    Package {
        package: "docker-registry",
        reason: "serves the images that tests pull",
        is_present: || on_path("docker-registry"),
    },
    Package {
        package: "apache2-utils",
        reason: "writes the password file of the registry",
        is_present: || on_path("htpasswd"),
    },
    Package {
        package: "default-jdk-headless",
        reason: "compiles Java frameworks",
        is_present: || on_path("javac"),
    },
    Package {
        package: "zookeeper",
        reason: "tests master discovery",
        is_present: || Path::new("/usr/share/java/zookeeper.jar").exists() && on_path("java"),
    },
    Package {
        package: "python3-dev",
        reason: "compiles a dependency of pymesos",
        is_present: || succeeds("python3", &["-c", PYTHON_HEADER]),
    },
];

const TUTORIAL: &[Package] = &[
    Package { package: "curl", reason: "calls the sample server", is_present: || on_path("curl") },
    Package { package: "jq", reason: "reads JSON in the samples", is_present: || on_path("jq") },
    Package {
        package: "python3",
        reason: "runs the sample server",
        is_present: || on_path("python3"),
    },
    Package {
        package: "iproute2",
        reason: "sets up network namespaces",
        is_present: || on_path("ip"),
    },
];

const TO_PACKAGE: &[Package] = &[
    Package {
        package: "dpkg-dev",
        reason: "computes the package's dependencies",
        is_present: || on_path("dpkg-shlibdeps"),
    },
    Package { package: "binutils", reason: "strips the binaries", is_present: || on_path("strip") },
];

const TO_BUILD_IMAGES: &[Package] = &[
    Package {
        package: "busybox-static",
        reason: "is the content of sample and test images",
        is_present: || succeeds("dpkg-query", &["--listfiles", "busybox-static"]),
    },
    Package { package: "umoci", reason: "builds images", is_present: || on_path("umoci") },
    Package { package: "skopeo", reason: "copies images", is_present: || on_path("skopeo") },
];

const PODMAN: &[Package] = &[
    Package {
        package: "podman",
        reason: "runs images for comparison",
        is_present: || on_path("podman"),
    },
    Package { package: "runc", reason: "runs Podman's containers", is_present: || on_path("runc") },
];

const WINE: &[Package] = &[
    Package {
        package: "gcc-mingw-w64-x86-64-win32",
        reason: "links programs for Windows",
        is_present: || on_path("x86_64-w64-mingw32-gcc"),
    },
    Package {
        package: "wine",
        reason: "runs the client for Windows",
        is_present: || on_path("wine"),
    },
    Package {
        package: "wine64",
        reason: "loads 64-bit programs",
        is_present: || on_path("wine64") || Path::new("/usr/lib/wine/wine64").exists(),
    },
];

/// Go is missing here, because Debian's version is too old for gRPC.
const SAMPLES: &[Package] = &[
    Package { package: "maven", reason: "builds Java and Scala", is_present: || on_path("mvn") },
    Package { package: "cmake", reason: "builds the C++ sample", is_present: || on_path("cmake") },
    Package {
        package: "protobuf-compiler-grpc",
        reason: "generates the C++ client",
        is_present: || on_path("grpc_cpp_plugin"),
    },
    Package {
        package: "libgrpc++-dev",
        reason: "provides gRPC for C++",
        is_present: || succeeds("pkg-config", &["grpc++"]),
    },
    Package {
        package: "libprotobuf-dev",
        reason: "provides protobuf for C++",
        is_present: || succeeds("pkg-config", &["protobuf"]),
    },
];

const TO_BENCH: &[Package] = &[
    Package { package: "curl", reason: "downloads jars", is_present: || on_path("curl") },
    Package {
        package: "default-jdk-headless",
        reason: "compiles Java frameworks",
        is_present: || on_path("javac"),
    },
    Package {
        package: "nftables",
        reason: "sets up the bridge network",
        is_present: || on_path("nft"),
    },
    Package {
        package: "iptables",
        reason: "maps Podman's ports",
        is_present: || on_path("iptables"),
    },
    Package {
        package: "docker-registry",
        reason: "serves images",
        is_present: || on_path("docker-registry"),
    },
    Package {
        package: "crun",
        reason: "is the baseline of the launch benchmarks",
        is_present: || on_path("crun"),
    },
    Package {
        package: "iproute2",
        reason: "sets up the network namespace of the rivals benchmark",
        is_present: || on_path("ip"),
    },
];

const LIBMESOS: &[Package] = &[
    Package {
        package: "libsvn1",
        reason: "provides libraries that Mesos links to",
        is_present: || library("libsvn_delta-1.so.1").exists(),
    },
    Package {
        package: "libsasl2-modules",
        reason: "provides the authentication mechanism that Mesos loads",
        is_present: || library("sasl2/libcrammd5.so").exists(),
    },
];

const GO: &[Package] = &[Package {
    package: "golang-go",
    reason: "builds the Go clients",
    is_present: || on_path("go"),
}];

/// Packages for the virtual machine.
const MACHINE: &[Package] = &[
    Package {
        package: "qemu-system-x86",
        reason: "runs the virtual machine",
        is_present: || on_path("qemu-system-x86_64"),
    },
    Package {
        package: "qemu-system-common",
        reason: "shares the host's files with the virtual machine",
        is_present: || vm::file_server().is_some(),
    },
    Package {
        package: "xfsprogs",
        reason: "creates XFS file systems for the tests of disk limits",
        is_present: || on_path("mkfs.xfs"),
    },
    Package {
        package: "seabios",
        reason: "boots the virtual machine",
        is_present: || Path::new("/usr/share/seabios/bios-256k.bin").exists(),
    },
    Package {
        package: "busybox-static",
        reason: "runs the virtual machine's init script",
        is_present: || Path::new("/bin/busybox").exists(),
    },
    Package {
        package: "kmod",
        reason: "resolves kernel module dependencies",
        is_present: || Path::new("/sbin/modprobe").exists(),
    },
    Package {
        package: "e2fsprogs",
        reason: "formats the virtual machine's disk",
        is_present: || Path::new("/sbin/mkfs.ext4").exists(),
    },
];

/// Packages to install if no installed rustc has the standard library's sources.
const RUSTC_WITH_SOURCES: &[Package] = &[
    Package {
        package: "rustc-web",
        reason: "compiles eBPF programs",
        is_present: || Path::new("/usr/bin/rustc").exists(),
    },
    Package {
        package: "rust-web-src",
        reason: "is the library that eBPF programs are compiled with",
        is_present: || Path::new("/usr/lib/rustlib/src/rust/library/Cargo.lock").exists(),
    },
];

const LLVM: &[Package] = &[Package {
    package: "llvm-22-dev",
    reason: "is needed to build the eBPF linker",
    is_present: || Path::new("/usr/lib/llvm-22/bin/llvm-config").exists(),
}];

/// Python code that fails if Python's C header is not installed.
const PYTHON_HEADER: &str =
    "import os, sysconfig; open(os.path.join(sysconfig.get_paths()['include'], 'Python.h'))";

/// Installs the packages that a build needs, and writes the environment variables that all builds use.
///
/// # Errors
/// When a missing package cannot be installed. The error shows the command to run by hand.
pub fn prepare_to_build() -> Result<()> {
    prepare(TO_BUILD)?;
    environment::prepare()
}

/// Installs the packages needed to build, package and test Mezzo.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_to_test() -> Result<()> {
    prepare_to_build()?;
    prepare(TO_PACKAGE)?;
    prepare(TO_BUILD_IMAGES)?;
    prepare(TO_TEST)
}

/// Installs the packages needed to build and package Mezzo.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_to_package() -> Result<()> {
    prepare_to_build()?;
    prepare(TO_PACKAGE)
}

/// Installs the packages needed to build Mezzo and run the benchmarks.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_to_bench() -> Result<()> {
    prepare_to_build()?;
    prepare(TO_BUILD_IMAGES)?;
    prepare(PODMAN)?;
    prepare(LIBMESOS)?;
    prepare(TO_BENCH)
}

/// Installs the packages that Mesos' original driver and mesos-go need.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_drivers() -> Result<()> {
    prepare(LIBMESOS)?;
    prepare(GO)
}

/// Installs Podman.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_podman() -> Result<()> {
    prepare(PODMAN)
}

/// Installs the tools that build and run the client for Windows.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_wine() -> Result<()> {
    prepare(WINE)
}

/// Installs the tools that build the sample frameworks.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_samples() -> Result<()> {
    prepare(SAMPLES)
}

/// Installs the packages needed to build Mezzo and run the demo.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_to_demonstrate() -> Result<()> {
    prepare_to_build()?;
    prepare(TO_BUILD_IMAGES)
}

/// Installs the programs that the test of `docs/get-started.md` needs.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_tutorial() -> Result<()> {
    prepare(TO_BUILD_IMAGES)?;
    prepare(TUTORIAL)
}

/// Installs what the virtual machine needs.
///
/// # Errors
/// As [`prepare_to_build`], and on processors other than x86-64.
pub fn prepare_machine() -> Result<()> {
    if !cfg!(target_arch = "x86_64") {
        bail!("the virtual machine requires an x86-64 host");
    }
    prepare(MACHINE)
}

/// Installs a rustc that can compile eBPF programs.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_rustc_with_sources() -> Result<()> {
    prepare(RUSTC_WITH_SOURCES)
}

/// Installs the LLVM version that Debian's `rustc-web` uses.
///
/// # Errors
/// As [`prepare_to_build`].
pub fn prepare_llvm() -> Result<()> {
    prepare(LLVM)
}

/// Returns the path of Debian's static, position-independent jemalloc library. Compiling jemalloc instead would take
/// minutes.
pub fn jemalloc() -> PathBuf {
    library("libjemalloc_pic.a")
}

/// Returns the path of a file in Debian's library directory.
fn library(name: &str) -> PathBuf {
    format!("/usr/lib/{}-linux-gnu/{name}", std::env::consts::ARCH).into()
}

fn prepare(required: &[Package]) -> Result<()> {
    let missing = Vec::from_iter(required.iter().filter(|package| !(package.is_present)()));
    if missing.is_empty() {
        return Ok(());
    }
    for package in &missing {
        println!("missing: {} ({})", package.package, package.reason);
    }
    let packages = Vec::from_iter(missing.iter().map(|package| package.package));
    let manual_command = format!("apt-get install {}", packages.join(" "));
    if !on_path("apt-get") {
        bail!("apt-get not found; run your system's equivalent of `{manual_command}`");
    }
    // Update the package lists first: they may be outdated, and a fresh image often has no lists.
    apt(&["update"]).with_context(|| {
        format!("cannot install the missing packages; try `{manual_command}` as root")
    })?;
    let mut install = vec!["install", "--yes", "--no-install-recommends"];
    install.extend(&packages);
    apt(&install).with_context(|| {
        format!("cannot install the missing packages; try `{manual_command}` as root")
    })?;
    if let Some(still_missing) = missing.iter().find(|package| !(package.is_present)()) {
        bail!("installed {}, but its files are still missing", still_missing.package);
    }
    Ok(())
}

fn apt(arguments: &[&str]) -> Result<()> {
    let mut command = if nix::unistd::geteuid().is_root() {
        Command::new("apt-get")
    } else {
        let mut sudo = Command::new("sudo");
        sudo.args(["--non-interactive", "apt-get"]);
        sudo
    };
    // Another installation may hold apt's lock.
    command.args(["-o", "DPkg::Lock::Timeout=600"]);
    command.args(arguments).arg("--quiet").env("DEBIAN_FRONTEND", "noninteractive");
    crate::cargo::run(command)
}

/// Returns whether `PATH` has the program.
pub fn on_path(program: &str) -> bool {
    find(program).is_some()
}

/// Returns the path of a program on `PATH`.
pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// Returns the path of a program. If the program is not on `PATH`, unpacks its Debian package in the target directory.
/// Unlike an installation, unpacking starts no service and needs no root.
///
/// # Errors
/// When the package cannot be downloaded, or lacks the program.
pub fn find_or_unpack(program: &str, package: &str) -> Result<PathBuf> {
    if let Some(path) = find(program) {
        return Ok(path);
    }
    let directory = crate::cargo::binaries()?.join(package);
    let path = directory.join("usr/bin").join(program);
    if !path.exists() {
        std::fs::create_dir_all(&directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        // Keep apt from switching to its unprivileged user `_apt`, which cannot write below `target`.
        let script = format!(
            "apt-get --quiet -o APT::Sandbox::User=root download {package} && dpkg-deb --extract {package}_*.deb ."
        );
        let mut unpack = Command::new("sh");
        unpack.current_dir(&directory).args(["-c", &script]);
        crate::cargo::run(unpack).with_context(|| {
            format!("cannot unpack {package}; run `apt-get update`, or put {program} on the PATH")
        })?;
    }
    if !path.exists() {
        bail!("the package {package} lacks {program}; put {program} on the PATH");
    }
    Ok(path)
}

/// Searches the main locations that clang-sys uses: `LIBCLANG_PATH`, Debian's LLVM directories and the library path.
fn has_libclang() -> bool {
    if let Some(directory) = std::env::var_os("LIBCLANG_PATH") {
        return holds_libclang(&PathBuf::from(directory));
    }
    let in_llvm = || {
        let entries = std::fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        entries.map(|entry| entry.path().join("lib")).any(|directory| holds_libclang(&directory))
    };
    let libraries = ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64"];
    libraries.iter().any(|directory| holds_libclang(Path::new(directory))) || in_llvm()
}

fn holds_libclang(directory: &Path) -> bool {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name()).any(|name| is_libclang(&name.to_string_lossy()))
}

/// Matches the C library, such as `libclang.so` or `libclang-14.so.1`. bindgen cannot use the C++ library
/// `libclang-cpp.so.14`, which other tools install.
fn is_libclang(name: &str) -> bool {
    let versioned = name.starts_with("libclang-") && !name.starts_with("libclang-cpp");
    name.starts_with("libclang.so") || (versioned && name.contains(".so"))
}

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::is_libclang;

    #[test]
    fn matches_only_the_c_library_of_clang() {
        for name in ["libclang.so", "libclang.so.1", "libclang-14.so", "libclang-14.so.13"] {
            assert!(is_libclang(name), "{name}");
        }
        for name in ["libclang-cpp.so", "libclang-cpp.so.14", "libclang-14.a", "libLLVM-14.so"] {
            assert!(!is_libclang(name), "{name}");
        }
    }
}
