//! The Debian packages that the commands need, by purpose.

use std::path::{Path, PathBuf};

use crate::host::{self, succeeds};
use crate::vm;

/// A Debian package.
#[derive(Clone, Copy)]
pub struct Package {
    pub name: &'static str,
    /// Completes the sentence "The package …".
    pub purpose: &'static str,
    probe: Probe,
}

/// A way to detect a package without asking dpkg, so that tools that were installed by other means
/// count.
#[derive(Clone, Copy)]
enum Probe {
    Program(&'static str),
    File(&'static str),
    Function(fn() -> bool),
}

impl Package {
    /// Returns whether the package or an equivalent is installed.
    pub fn is_present(&self) -> bool {
        match self.probe {
            Probe::Program(program) => host::on_path(program),
            Probe::File(path) => Path::new(path).exists(),
            Probe::Function(is_present) => is_present(),
        }
    }
}

const fn program(name: &'static str, program: &'static str, purpose: &'static str) -> Package {
    Package { name, purpose, probe: Probe::Program(program) }
}

const fn file(name: &'static str, path: &'static str, purpose: &'static str) -> Package {
    Package { name, purpose, probe: Probe::File(path) }
}

const fn custom(name: &'static str, is_present: fn() -> bool, purpose: &'static str) -> Package {
    Package { name, purpose, probe: Probe::Function(is_present) }
}

pub const WEB_SERVER: Package = program("busybox-static", "busybox", "provides a web server");
const BUSYBOX: Package = custom(
    "busybox-static",
    has_static_busybox,
    "runs in images, and replaces the package busybox",
);
pub const CURL: Package = program("curl", "curl", "calls HTTP servers");
pub const PYTHON: Package = program("python3", "python3", "runs sample servers and scripts");
pub const OPENSSL: Package = program("openssl", "openssl", "inspects TLS connections");
pub const FINCORE: Package =
    program("util-linux-extra", "fincore", "shows which files are in the page cache");
pub const ZOOKEEPER: Package =
    file("libzookeeper-java", "/usr/share/java/zookeeper.jar", "tests master discovery");
pub const JAVA: Package = program("default-jre-headless", "java", "runs ZooKeeper");
const PYTHON_VENV: Package =
    custom("python3-venv", || runs_in_python("import venv, ensurepip"), "installs Python packages");
const PEBBLE: Package = program("pebble", "pebble", "is a certificate authority for tests of ACME");
const IPROUTE: Package = program("iproute2", "ip", "sets up network namespaces");
const IPERF: Package = program("iperf3", "iperf3", "sends traffic between tasks");
const IPTABLES: Package = program("iptables", "iptables", "maps ports for CNI plugins and Podman");
const JDK: Package = program("default-jdk-headless", "javac", "compiles Java frameworks");
const NFTABLES: Package = program("nftables", "nft", "publishes the ports of tasks");
const DIG: Package = program("bind9-dnsutils", "dig", "provides the DNS client dig");
const JQ: Package = program("jq", "jq", "reads JSON in samples and in the scripts of packages");
const MINGW: Package =
    program("gcc-mingw-w64-x86-64-win32", "x86_64-w64-mingw32-gcc", "links programs for Windows");
const EXT4: Package = program("e2fsprogs", "mkfs.ext4", "formats disks with ext4");
const TERMTOSVG: Package = program("termtosvg", "termtosvg", "records a terminal");

/// Packages without which Mezzo does not compile.
pub const BUILD: &[Package] = &[
    program("g++", "c++", "provides the C++ library"),
    custom("libclang-dev", has_libclang, "reads RocksDB's C header for its Rust bindings"),
    program("make", "make", "compiles libbpf"),
    program("pkg-config", "pkg-config", "finds libbpf's dependencies"),
    file("libelf-dev", "/usr/include/libelf.h", "lets libbpf read objects"),
    file("zlib1g-dev", "/usr/include/zlib.h", "lets libbpf read compressed objects"),
    file("libseccomp-dev", "/usr/include/seccomp.h", "compiles seccomp filters"),
    program("protobuf-compiler", "protoc", "compiles the raft crate's messages"),
];

/// Packages that only shorten the build.
pub const FASTER_BUILD: &[Package] = &[
    program("clang", "clang++", "compiles RocksDB faster than g++"),
    program("ccache", "ccache", "keeps RocksDB's objects for other clones"),
    custom("libjemalloc-dev", || jemalloc().exists(), "provides a prebuilt memory allocator"),
];

/// Packages for the examples of the README.
pub const EXAMPLES: &[Package] = &[
    CURL,
    PYTHON,
    NFTABLES,
    file("ca-certificates", "/etc/ssl/certs/ca-certificates.crt", "verifies image registries"),
];

/// Packages that build and serve images.
pub const IMAGES: &[Package] = &[
    BUSYBOX,
    program("umoci", "umoci", "builds images"),
    program("skopeo", "skopeo", "copies images"),
    program("docker-registry", "docker-registry", "serves images"),
];

/// Packages for `cargo xtask test`, besides [`EXAMPLES`] and [`IMAGES`].
pub const TESTS: &[Package] = &[
    IPROUTE,
    IPTABLES,
    EXT4,
    ZOOKEEPER,
    JAVA,
    FINCORE,
    OPENSSL,
    DIG,
    JQ,
    program("rclone", "rclone", "is the plugin in the tests of external volumes"),
    program("rsyslog", "rsyslogd", "is the collector in the tests of log shipping"),
    file("rsyslog-openssl", "/var/lib/dpkg/info/rsyslog-openssl.list", "lets rsyslog accept TLS"),
    program("fuse3", "fusermount", "mounts rclone's volumes"),
    program("ufw", "ufw", "is the firewall in the tests of networks"),
    program("dnsmasq-base", "dnsmasq", "answers forwarded DNS queries"),
    program("musl-tools", "musl-gcc", "compiles a DNS client with musl"),
    program("procps", "pgrep", "finds processes in containers"),
    program("iputils-ping", "ping", "tests the networks of tasks"),
    file("containernetworking-plugins", "/usr/lib/cni/bridge", "provides CNI plugins"),
    program("xfsprogs", "mkfs.xfs", "formats disks with XFS"),
    program("btrfs-progs", "mkfs.btrfs", "formats disks with btrfs"),
    program("apache2-utils", "htpasswd", "writes the password file of the registry"),
];

/// Packages for clients in Python and Java.
pub const CLIENTS: &[Package] = &[
    JDK,
    PEBBLE,
    PYTHON_VENV,
    custom("python3-dev", || runs_in_python(PYTHON_HEADER), "compiles a dependency of pymesos"),
];

/// Packages for the applications of the suite `compose`.
pub const COMPOSE: &[Package] = &[PEBBLE, PYTHON_VENV];

/// Packages for the images of the suites `shop` and `first-week`.
pub const SHOP: &[Package] = &[PYTHON_VENV];

/// Packages for the recording of the suite `first-week`.
pub const RECORDING: &[Package] = &[TERMTOSVG];

/// Packages for the client of the suite and the benchmark `postgres`.
pub const POSTGRES: &[Package] = &[PYTHON_VENV];

/// Packages for the suite `network`.
pub const NETWORK: &[Package] = &[JDK, IPERF];

/// Packages for the suite `builds`.
pub const BUILDS: &[Package] = &[
    PEBBLE,
    program("runc", "runc", "runs the steps of BuildKit"),
    program("bzip2", "bzip2", "compresses an archive for ADD"),
    program("xz-utils", "xz", "compresses an archive for ADD"),
    program("zstd", "zstd", "compresses an archive for ADD"),
];

/// Packages for the suite `router`.
pub const ROUTER: &[Package] = &[
    PEBBLE,
    program("caddy", "caddy", "gets its own certificate behind the router"),
    program("haproxy", "haproxy", "ends TLS in front of the router"),
    program("nghttp2-client", "nghttp", "sends requests with HTTP/2"),
    program("testssl.sh", "testssl", "looks for weaknesses of TLS servers"),
];

pub const BROWSER: &[Package] = &[program("chromium", "chromium", "shows the web interface")];

/// Packages for the commands in the documentation, besides [`EXAMPLES`] and [`IMAGES`].
pub const GUIDES: &[Package] = &[IPROUTE, JQ];

pub const PACKAGING: &[Package] = &[
    program("dpkg-dev", "dpkg-shlibdeps", "computes the package's dependencies"),
    program("binutils", "strip", "strips the binaries"),
];

/// Packages that build for arm64 on x86-64.
pub const CROSS_BUILD: &[Package] = &[
    program("g++-aarch64-linux-gnu", "aarch64-linux-gnu-g++", "compiles and links for arm64"),
    program("clang", "clang++", "compiles RocksDB for arm64"),
    program("qemu-user", "qemu-aarch64", "lets mezzo for arm64 print its shell completions"),
];

pub const PGO: &[Package] = &[IPROUTE];

pub const WINDOWS_PACKAGING: &[Package] =
    &[MINGW, program("zip", "zip", "packs the client for Windows")];

pub const SYSTEMD: &[Package] =
    &[program("systemd", "systemd-analyze", "starts the packaged daemons in a container")];

pub const MUSL: &[Package] =
    &[program("musl-tools", "musl-gcc", "builds a task that looks names up with musl")];

pub const VALGRIND: &[Package] =
    &[program("valgrind", "valgrind", "counts the instructions of the cores")];

pub const DEBOOTSTRAP: &[Package] = &[
    program("debootstrap", "debootstrap", "creates a Debian root file system"),
    program("git", "git", "clones the repository"),
];

pub const PODMAN: &[Package] = &[
    program("podman", "podman", "runs images for comparison"),
    program("runc", "runc", "runs Podman's containers"),
];

pub const WINE: &[Package] = &[
    MINGW,
    program("wine", "wine", "runs the client for Windows"),
    custom("wine64", has_wine64, "loads 64-bit programs"),
];

/// Go is missing here, because Debian's version is too old for gRPC.
pub const SAMPLES: &[Package] = &[
    program("maven", "mvn", "builds Java and Scala"),
    program("cmake", "cmake", "builds the C++ sample"),
    program("protobuf-compiler-grpc", "grpc_cpp_plugin", "generates the C++ client"),
    custom("libgrpc++-dev", || succeeds("pkg-config", &["grpc++"]), "provides gRPC for C++"),
    custom("libprotobuf-dev", || succeeds("pkg-config", &["protobuf"]), "provides C++ protobuf"),
];

pub const BENCHMARKS: &[Package] = &[
    JDK,
    IPROUTE,
    IPTABLES,
    DIG,
    IPERF,
    program("crun", "crun", "is the baseline of the launch benchmarks"),
];

pub const ALERTING: &[Package] = &[
    program("prometheus", "prometheus", "is the baseline of notifications"),
    program("prometheus-alertmanager", "prometheus-alertmanager", "sends the alerts of Prometheus"),
];

/// Packages for the benchmark `backups`.
pub const ARCHIVING: &[Package] = &[program("rclone", "rclone", "is the baseline of backups")];

/// Packages for the benchmark `gangs`.
pub const SLURM: &[Package] = &[
    program("slurmctld", "slurmctld", "schedules the jobs of Slurm, the baseline of gangs"),
    program("slurmd", "slurmd", "runs the jobs of Slurm"),
    program("slurm-client", "sbatch", "submits jobs to Slurm"),
];

pub const DOCKER: &[Package] = &[program("docker.io", "dockerd", "runs containers for comparison")];

pub const SQLITE: &[Package] = &[program("sqlite3", "sqlite3", "writes databases into volumes")];

pub const LIBMESOS: &[Package] = &[
    custom("libsvn1", || library("libsvn_delta-1.so.1").exists(), "is linked to Mesos"),
    custom("libsasl2-modules", || library("sasl2/libcrammd5.so").exists(), "is loaded by Mesos"),
];

pub const GO: &[Package] = &[program("golang-go", "go", "builds the Go clients")];

/// Packages for the virtual machines of both architectures.
pub const VIRTUAL_MACHINE: &[Package] = &[
    EXT4,
    custom("qemu-system-common", || vm::file_server().is_some(), "shares the host's files"),
    program("kmod", "modprobe", "resolves kernel module dependencies"),
];

pub const AMD64_MACHINE: &[Package] = &[
    BUSYBOX,
    program("qemu-system-x86", "qemu-system-x86_64", "runs the virtual machine"),
    file("seabios", "/usr/share/seabios/bios-256k.bin", "boots the virtual machine"),
];

pub const ARM64_MACHINE: &[Package] =
    &[program("qemu-system-arm", "qemu-system-aarch64", "emulates a machine with arm64")];

/// Packages to install if no installed rustc has the standard library's sources.
pub const RUSTC_WITH_SOURCES: &[Package] = &[
    file("rustc-web", "/usr/bin/rustc", "compiles eBPF programs"),
    file("rust-web-src", "/usr/lib/rustlib/src/rust/library/Cargo.lock", "has Rust's sources"),
];

/// The LLVM version that Debian's `rustc-web` uses.
pub const LLVM: &[Package] =
    &[file("llvm-22-dev", "/usr/lib/llvm-22/bin/llvm-config", "builds the eBPF linker")];

/// Python code that fails if Python's C header is not installed.
const PYTHON_HEADER: &str =
    "import os, sysconfig; open(os.path.join(sysconfig.get_paths()['include'], 'Python.h'))";

/// Returns the path of Debian's static, position-independent jemalloc library. Compiling jemalloc
/// instead would take minutes.
pub fn jemalloc() -> PathBuf {
    library("libjemalloc_pic.a")
}

/// Returns the path of a file in Debian's library directory.
fn library(name: &str) -> PathBuf {
    format!("/usr/lib/{}-linux-gnu/{name}", std::env::consts::ARCH).into()
}

/// Asks Debian's Python, which runs the clients that need an older Python than the SDK.
fn runs_in_python(code: &str) -> bool {
    succeeds("/usr/bin/python3", &["-c", code])
}

/// The package `busybox` has a program at the same path, which cannot run in an image without
/// libraries.
fn has_static_busybox() -> bool {
    Path::new("/bin/busybox").exists() && !succeeds("ldd", &["/bin/busybox"])
}

fn has_wine64() -> bool {
    host::on_path("wine64") || Path::new("/usr/lib/wine/wine64").exists()
}

/// Searches the main locations that clang-sys uses: `LIBCLANG_PATH`, Debian's LLVM directories and
/// the library path.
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

/// Matches the C library, such as `libclang.so` or `libclang-14.so.1`. bindgen cannot use the C++
/// library `libclang-cpp.so.14`, which other tools install.
fn is_libclang(name: &str) -> bool {
    let versioned = name.starts_with("libclang-") && !name.starts_with("libclang-cpp");
    name.starts_with("libclang.so") || (versioned && name.contains(".so"))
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
