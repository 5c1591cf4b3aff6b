//! Starts and stops QEMU and virtiofsd.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tempfile::TempDir;

use super::guest::Guest;
use super::{archive, quoted};
use crate::architecture::Architecture;
use crate::cargo;

/// Guest memory. It also holds the writable overlay and the cache of the host's files.
const MEMORY: &str = "3072M";
const PROCESSORS: &str = "2";
const KERNEL_PARAMETERS: &str =
    "panic=-1 quiet mitigations=off cgroup_no_v1=all sysctl.kernel.hung_task_timeout_secs=60";
/// Size of the guest's disk, a sparse file.
const DISK_BYTES: u64 = 8 << 30;
/// Paths of virtiofsd in the QEMU package and in the `virtiofsd` package.
const FILE_SERVERS: [&str; 2] = ["/usr/lib/qemu/virtiofsd", "/usr/libexec/virtiofsd"];
/// Time limit for virtiofsd to create its socket.
const SERVER_START_TIMEOUT: Duration = Duration::from_secs(20);
/// Time without a heartbeat after which the guest counts as frozen. `init.sh` sends a heartbeat
/// every ten seconds. The limit also covers a slow boot, and the kernel's report of a blocked
/// process.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Environment variables that are passed to the guest.
const PASSED_VARIABLES: [&str; 7] =
    ["PATH", "HOME", "CARGO_HOME", "RUSTUP_HOME", "RUST_LOG", "RUST_BACKTRACE", "LANG"];

/// A machine that was not started yet.
pub struct Machine {
    guest: Guest,
}

impl Machine {
    pub fn new(guest: Guest) -> Self {
        Machine { guest }
    }

    /// Boots the machine, runs a shell command in the current directory and powers off. Streams the
    /// command's output to stdout and returns its exit code.
    ///
    /// # Errors
    /// When the machine does not start, freezes, takes longer than `limit`, or stops without
    /// reporting an exit code. The error includes the last lines of the machine's console.
    pub fn run(&self, line: &str, limit: Duration) -> Result<u8> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            signal_hook::flag::register(signal, Arc::clone(&interrupted))
                .context("cannot watch for signals")?;
        }

        let parent_dir = cargo::root().join("target/vm");
        std::fs::create_dir_all(&parent_dir)
            .with_context(|| format!("cannot create {parent_dir:?}"))?;
        let work_dir = tempfile::Builder::new().prefix("run-").tempdir_in(&parent_dir);
        let work_dir = work_dir.context("cannot create a directory below target/vm")?;
        let path = work_dir.path();

        let initramfs = path.join("boot.cpio");
        std::fs::write(&initramfs, archive::build(&self.guest, &script(line)?)?)
            .with_context(|| format!("cannot write {initramfs:?}"))?;
        create_disk(&path.join("disk"))?;
        let _server = serve_files(path)?;

        let accelerator = Accelerator::probe(self.guest.architecture);
        eprintln!(
            "$ qemu-system-{} (Linux {}, {})",
            self.guest.architecture.linux_name(),
            self.guest.kernel.release,
            accelerator.description()
        );
        let mut qemu =
            KillOnDrop(self.qemu(&work_dir, &accelerator).spawn().context("cannot start QEMU")?);
        let stdout = qemu.0.stdout.take().context("QEMU's stdout is not piped")?;
        let copier = std::thread::spawn(move || copy(stdout));

        let wait_result = wait_for_exit(&mut qemu.0, &path.join("heartbeat"), limit, &interrupted);
        drop(qemu);
        // The thread ends when QEMU's pipe closes.
        let _ = copier.join();
        let status = wait_result.map_err(|error| {
            anyhow!("stopped the virtual machine: {error:#}{}", console_tail(path))
        })?;

        let code = std::fs::read_to_string(path.join("code")).unwrap_or_default();
        match code.trim().parse() {
            Ok(code) => Ok(code),
            Err(_) => {
                let cause = match status.signal() {
                    Some(signal) => format!("QEMU was ended by signal {signal}"),
                    None => "the virtual machine shut down".to_owned(),
                };
                bail!("{cause} before the command finished{}", console_tail(path))
            }
        }
    }

    fn qemu(&self, work_dir: &TempDir, accelerator: &Accelerator) -> Command {
        let path = |name: &str| work_dir.path().join(name).display().to_string();
        let architecture = self.guest.architecture;
        let (board, console) = match architecture {
            Architecture::Amd64 => ("q35", "ttyS0"),
            Architecture::Arm64 => ("virt", "ttyAMA0"),
        };

        let mut qemu = Command::new(format!("qemu-system-{}", architecture.linux_name()));
        qemu.args(["-machine", board, "-m", MEMORY, "-smp", PROCESSORS]);
        qemu.args(accelerator.arguments());
        qemu.args(["-display", "none", "-vga", "none", "-net", "none", "-no-reboot"]);
        qemu.args(["-monitor", "none"]);

        // virtiofsd needs shared access to the guest's memory.
        qemu.args([
            "-object",
            &format!("memory-backend-memfd,id=memory,size={MEMORY},share=on"),
            "-numa",
            "node,memdev=memory",
            "-chardev",
            &format!("socket,id=files,path={}", path("files.socket")),
            "-device",
            "vhost-user-fs-pci,chardev=files,tag=host",
        ]);
        qemu.args([
            "-drive",
            &format!("file={},if=none,id=disk,format=raw,cache=unsafe", path("disk")),
            "-device",
            "virtio-blk-pci,drive=disk",
        ]);

        qemu.args(["-serial", &format!("file:{}", path("console"))]);
        // The command's output goes to a pipe, and its exit code and the heartbeats to files.
        qemu.args([
            "-device",
            "virtio-serial-pci",
            "-chardev",
            "file,id=output,path=/dev/stdout",
            "-device",
            "virtserialport,chardev=output,name=output",
            "-chardev",
            &format!("file,id=code,path={}", path("code")),
            "-device",
            "virtserialport,chardev=code,name=code",
            "-chardev",
            &format!("file,id=heartbeat,path={}", path("heartbeat")),
            "-device",
            "virtserialport,chardev=heartbeat,name=heartbeat",
        ]);

        qemu.arg("-kernel").arg(&self.guest.kernel.image).args(["-initrd", &path("boot.cpio")]);
        qemu.args(["-append", &format!("console={console} {KERNEL_PARAMETERS}")]);
        qemu.stdin(Stdio::null()).stdout(Stdio::piped());
        qemu
    }
}

/// QEMU's method of running guest code.
enum Accelerator {
    /// Hardware virtualization.
    Kvm,
    /// Emulation (TCG), ten to fifty times slower.
    Emulation,
    /// Emulation of arm64 on x86-64.
    Arm64Emulation,
}

impl Accelerator {
    /// Selects KVM only if `/dev/kvm` opens and `kvm_intel` or `kvm_amd` is loaded. Opening
    /// `/dev/kvm` is not enough: if this host is itself a virtual machine, the device may open, but
    /// a stock guest kernel may hang under it.
    fn probe(guest: Architecture) -> Self {
        if guest == Architecture::Arm64 {
            return Accelerator::Arm64Emulation;
        }

        let has_driver = ["kvm_intel", "kvm_amd"]
            .iter()
            .any(|name| Path::new("/sys/module").join(name).exists());
        let opens = || File::options().read(true).write(true).open("/dev/kvm").is_ok();
        if has_driver && opens() { Accelerator::Kvm } else { Accelerator::Emulation }
    }

    fn description(&self) -> &'static str {
        match self {
            Accelerator::Kvm => "KVM",
            Accelerator::Emulation => "emulated, because KVM is not usable",
            Accelerator::Arm64Emulation => "emulated",
        }
    }

    fn arguments(&self) -> [&'static str; 4] {
        match self {
            Accelerator::Kvm => ["-accel", "kvm", "-cpu", "host"],
            // With a thread for each CPU, QEMU 7.2 can keep the translation of a breakpoint that
            // the kernel has already removed from its code. The guest then loops forever. The
            // kernel patches its code with such breakpoints whenever it switches a static key, for
            // example for the first CPU limit.
            Accelerator::Emulation => {
                ["-accel", "tcg,thread=single,tb-size=512", "-cpu", "max,la57=off"]
            }
            // A common processor of servers. The model `max` has pointer authentication, which is
            // slow to emulate.
            Accelerator::Arm64Emulation => ["-accel", "tcg,tb-size=512", "-cpu", "neoverse-n1"],
        }
    }
}

/// Waits for QEMU to end by itself, as long as the file `heartbeat` keeps growing.
fn wait_for_exit(
    qemu: &mut Child,
    heartbeat: &Path,
    limit: Duration,
    interrupted: &AtomicBool,
) -> Result<ExitStatus> {
    let start = Instant::now();
    let mut heartbeat_bytes = 0;
    let mut last_heartbeat = start;
    loop {
        if let Some(status) = qemu.try_wait().context("cannot wait for QEMU")? {
            return Ok(status);
        }
        if interrupted.load(Ordering::Relaxed) {
            bail!("interrupted");
        }
        if start.elapsed() > limit {
            bail!("timed out after {} s", limit.as_secs());
        }

        let bytes = heartbeat.metadata().map_or(0, |metadata| metadata.len());
        if bytes > heartbeat_bytes {
            heartbeat_bytes = bytes;
            last_heartbeat = Instant::now();
        } else if last_heartbeat.elapsed() > HEARTBEAT_TIMEOUT {
            bail!(
                "no heartbeat for {} s, so its kernel, QEMU or virtiofsd has frozen (see docs/develop/testing.md)",
                HEARTBEAT_TIMEOUT.as_secs()
            );
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Copies QEMU's output to stdout without buffering.
fn copy(mut from: ChildStdout) -> std::io::Result<()> {
    let mut buffer = [0; 8192];
    loop {
        let length = from.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        let mut to = std::io::stdout().lock();
        to.write_all(&buffer[..length])?;
        to.flush()?;
    }
}

/// A child process that is killed on drop.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the shell script that runs `line` in the virtual machine.
fn script(line: &str) -> Result<String> {
    let mut script = String::new();
    let mezzo_variables = std::env::vars().filter(|(name, _)| name.starts_with("MEZZO_"));
    let passed_variables = PASSED_VARIABLES
        .iter()
        .filter_map(|name| Some((String::from(*name), std::env::var(name).ok()?)));
    for (name, value) in passed_variables.chain(mezzo_variables) {
        writeln!(script, "export {name}={}", quoted(&value))?;
    }
    // Unlike an installed system, unpacked packages have programs both inside and outside `/usr`.
    writeln!(script, "export PATH=$PATH:/usr/sbin:/usr/bin:/sbin:/bin")?;
    writeln!(script, "export TMPDIR=/run/disk")?;

    let directory = std::env::current_dir().context("cannot determine the current directory")?;
    writeln!(script, "cd {} || exit 1", quoted(&directory.display().to_string()))?;
    writeln!(script, "{line}")?;
    Ok(script)
}

fn create_disk(path: &Path) -> Result<()> {
    let file = File::create(path).with_context(|| format!("cannot create {path:?}"))?;
    file.set_len(DISK_BYTES).with_context(|| format!("cannot create {path:?}"))?;
    let mut format = Command::new("/sbin/mkfs.ext4");
    format.args(["-q", "-E", "lazy_itable_init=1,lazy_journal_init=1"]).arg(path);
    cargo::read(format).map(drop)
}

/// Returns the path of virtiofsd, if it is installed.
pub fn file_server() -> Option<&'static str> {
    FILE_SERVERS.into_iter().find(|path| Path::new(path).exists())
}

/// Starts virtiofsd, which shares the host's `/` with the guest through a socket.
fn serve_files(work_dir: &Path) -> Result<KillOnDrop> {
    let program =
        file_server().context("virtiofsd not found; install Debian's qemu-system-common")?;
    let socket = work_dir.join("files.socket");
    let log = work_dir.join("files.log");
    let output = File::create(&log).with_context(|| format!("cannot create {log:?}"))?;

    let mut server = Command::new(program);
    server.arg(format!("--socket-path={}", socket.display()));
    for option in ["source=/", "sandbox=chroot", "cache=always", "no_posix_lock"] {
        server.args(["-o", option]);
    }
    server.stdin(Stdio::null()).stdout(Stdio::null()).stderr(output);
    let mut server = KillOnDrop(server.spawn().with_context(|| format!("cannot start {program}"))?);

    let start = Instant::now();
    while !socket.exists() {
        let exit_status = server.0.try_wait().context("cannot wait for virtiofsd")?;
        if exit_status.is_some() || start.elapsed() > SERVER_START_TIMEOUT {
            let log_text = std::fs::read_to_string(&log).unwrap_or_default();
            bail!("virtiofsd did not start: {}", log_text.trim());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(server)
}

/// Returns the last lines of the guest's console, for an error message.
fn console_tail(work_dir: &Path) -> String {
    let bytes = std::fs::read(work_dir.join("console")).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines = Vec::from_iter(text.lines());
    if lines.is_empty() {
        return "; its console is empty".to_owned();
    }

    let mut message = String::from("; its console ends with:");
    for line in &lines[lines.len().saturating_sub(30)..] {
        message.push_str("\n  ");
        message.push_str(line.trim_end());
    }
    message
}
