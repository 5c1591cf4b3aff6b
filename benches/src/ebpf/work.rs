//! The workloads. Each runs in a child process inside the task's cgroup.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::{Context, Result, bail};
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;

use super::process_cpu_ns;

const PAYLOAD: [u8; 64] = [0; 64];

pub struct WorkloadProcess {
    child: Child,
    commands: Option<ChildStdin>,
    replies: BufReader<ChildStdout>,
}

impl WorkloadProcess {
    /// Starts the workload `name` (`datagrams`, `switches` or `requests`) in `cgroup`.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn start(name: &str, cgroup: &Path) -> Result<WorkloadProcess> {
        let executable =
            std::env::current_exe().context("cannot find the path of this executable")?;
        let mut shell = Command::new("sh");
        shell
            .args(["-c", "echo $$ > \"$0/cgroup.procs\" && exec \"$@\""])
            .arg(cgroup)
            .arg(executable);
        shell.args(["ebpf-work", name]).stdin(Stdio::piped()).stdout(Stdio::piped());

        let mut child = shell.spawn().with_context(|| format!("cannot start `{name}`"))?;
        let replies = child.stdout.take().context("the workload has no stdout")?;
        let commands = child.stdin.take();
        Ok(WorkloadProcess { child, commands, replies: BufReader::new(replies) })
    }

    /// Runs `events` iterations of the workload and returns the CPU time per iteration, in
    /// nanoseconds.
    ///
    /// # Errors
    /// The workload failed.
    pub fn cpu_ns_per_event(&mut self, events: u32) -> Result<f64> {
        let commands = self.commands.as_mut().context("the workload has ended")?;
        writeln!(commands, "{events}").context("cannot write to the workload process")?;
        let mut line = String::new();
        self.replies.read_line(&mut line).context("cannot read from the workload process")?;
        line.trim().parse().with_context(|| format!("the workload failed with output {line:?}"))
    }
}

impl Drop for WorkloadProcess {
    fn drop(&mut self) {
        // Closing stdin makes the child exit.
        self.commands = None;
        let _ = self.child.wait();
    }
}

/// The child's main loop. Each line on stdin gives a number of iterations of the workload to run.
/// The child answers each line with the CPU time per iteration.
///
/// # Errors
/// The name is unknown, or a system call fails.
pub fn serve(name: &str) -> Result<()> {
    let mut processors = CpuSet::new();
    processors.set(0).context("cannot add CPU 0 to the affinity mask")?;
    sched_setaffinity(Pid::from_raw(0), &processors).context("cannot set the CPU affinity")?;

    let mut event: Box<dyn FnMut() -> Result<()>> = match name {
        "datagrams" => datagrams()?,
        "switches" => switches()?,
        "requests" => requests()?,
        _ => bail!("unknown workload `{name}`"),
    };

    for line in std::io::stdin().lock().lines() {
        let count: u32 = line?.trim().parse().context("invalid event count")?;
        let before = process_cpu_ns()?;
        for _ in 0..count {
            event()?;
        }
        println!("{}", (process_cpu_ns()? - before) / f64::from(count));
        std::io::stdout().flush()?;
    }
    Ok(())
}

/// Returns a workload function. Each call sends and receives one UDP datagram over loopback.
fn datagrams() -> Result<Box<dyn FnMut() -> Result<()>>> {
    let sender = UdpSocket::bind("127.0.0.1:0")?;
    let receiver = UdpSocket::bind("127.0.0.1:0")?;
    sender.connect(receiver.local_addr()?)?;
    let mut buffer = [0; PAYLOAD.len()];
    Ok(Box::new(move || {
        sender.send(&PAYLOAD)?;
        receiver.recv(&mut buffer)?;
        Ok(())
    }))
}

/// Returns a workload function. Each call sends a byte to another thread on the same CPU and waits
/// for the reply, which takes two context switches.
fn switches() -> Result<Box<dyn FnMut() -> Result<()>>> {
    let (mut client, mut server) = UnixStream::pair()?;
    std::thread::spawn(move || {
        let mut byte = [0; 1];
        while server.read_exact(&mut byte).and_then(|()| server.write_all(&byte)).is_ok() {}
    });
    let mut byte = [0; 1];
    Ok(Box::new(move || {
        client.write_all(&byte)?;
        client.read_exact(&mut byte)?;
        Ok(())
    }))
}

/// Size of a request and of its response, in bytes.
const REQUEST_BYTES: usize = 512;
const RESPONSE_BYTES: usize = 4096;
/// Number of values to sort per request, which takes about 100 us.
const NUMBERS: usize = 4096;
/// Every `WRITE_EACH`th request writes to a file; every `SPAWN_EACH`th starts a process.
const WRITE_EACH: u32 = 8;
const SPAWN_EACH: u32 = 64;

/// Returns a workload function. Each call sends a TCP request to another thread. That thread
/// computes a response, and sometimes writes a file or starts a process.
fn requests() -> Result<Box<dyn FnMut() -> Result<()>>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    for end in [&client, &server] {
        end.set_nodelay(true)?;
    }

    std::thread::spawn(move || serve_requests(server));
    let mut response = [0; RESPONSE_BYTES];
    Ok(Box::new(move || {
        client.write_all(&[0; REQUEST_BYTES])?;
        client.read_exact(&mut response)?;
        Ok(())
    }))
}

/// Serves requests until the client disconnects.
fn serve_requests(mut server: TcpStream) -> Result<()> {
    let mut file = tempfile::tempfile().context("cannot create a temporary file")?;
    let mut request = [0; REQUEST_BYTES];
    let mut state = 1u64;
    for number in 1.. {
        server.read_exact(&mut request)?;

        let mut numbers = Vec::from_iter((0..NUMBERS).map(|_| {
            // Generate pseudo-random numbers to sort, with Knuth's linear congruential generator.
            // Their quality does not matter.
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            state >> 33
        }));
        numbers.sort_unstable();
        let mut reply = [0; RESPONSE_BYTES];
        for (byte, number) in reply.iter_mut().zip(&numbers) {
            *byte = number.to_le_bytes()[0];
        }

        if number % WRITE_EACH == 0 {
            file.write_all(&reply)?;
        }
        if number % SPAWN_EACH == 0 {
            Command::new("true").status().context("cannot start `true`")?;
        }

        server.write_all(&reply)?;
    }
    Ok(())
}
