//! Starts a group of log nodes as processes, and sends benchmark commands to the leader.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result, bail};

/// Timeout for an election, and for a response in addition to the command's own duration.
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Group {
    nodes: Vec<(Child, Option<ChildStdin>)>,
    /// Output lines of all nodes, each with the node's index.
    output_lines: mpsc::Receiver<(usize, String)>,
    leader: usize,
}

impl Group {
    /// Starts `size` nodes with separate stores in `dir`, and waits for a leader.
    ///
    /// # Errors
    /// A process cannot be started, or no leader is elected.
    pub fn start(dir: &Path, size: usize) -> Result<Group> {
        let executable =
            std::env::current_exe().context("cannot find the path of this executable")?;

        let listeners = (0..size).map(|_| TcpListener::bind("127.0.0.1:0"));
        let listeners = listeners
            .collect::<Result<Vec<_>, _>>()
            .context("cannot bind a port for a log node")?;
        let addresses = listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string()));
        let addresses = addresses.collect::<Result<Vec<_>>>()?;
        // Release the ports for the nodes to bind.
        drop(listeners);

        let (sender, output_lines) = mpsc::channel();
        let mut nodes = Vec::new();
        for index in 0..size {
            let number = index + 1;
            let mut command = Command::new(&executable);
            command
                .arg("log-node")
                .arg(number.to_string())
                .arg(dir.join(format!("node-{size}-{number}")));
            command.args(&addresses).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut child = command.spawn().context("cannot start a log node")?;
            let output = child.stdout.take().context("the stdout of a log node is not piped")?;
            let commands = child.stdin.take();

            let sender = sender.clone();
            std::thread::spawn(move || {
                for line in BufReader::new(output).lines().map_while(Result::ok) {
                    if sender.send((index, line)).is_err() {
                        return;
                    }
                }
            });
            nodes.push((child, commands));
        }

        let mut group = Group { nodes, output_lines, leader: 0 };
        let (leader, line) =
            group.output_lines.recv_timeout(TIMEOUT).context("no leader was elected")?;
        if line != "leads" {
            bail!("unexpected output {line:?} from a node before the election");
        }
        group.leader = leader;
        Ok(group)
    }

    /// Proposes `count` entries of `bytes` bytes sequentially, and returns their commit latencies.
    ///
    /// # Errors
    /// The leader fails or changes.
    pub fn commit_latencies(&mut self, count: usize, bytes: usize) -> Result<Vec<Duration>> {
        let reply = self.send_command(&format!("one {count} {bytes}"), Duration::ZERO)?;
        let latencies = reply.split(' ').map(|took| Ok(Duration::from_nanos(took.parse()?)));
        latencies.collect()
    }

    /// Keeps `window` entries in flight for `time`, and returns the commits per second.
    ///
    /// # Errors
    /// The leader fails or changes.
    pub fn commit_rate(&mut self, window: usize, bytes: usize, time: Duration) -> Result<f64> {
        self.rate(&format!("many {window} {bytes} {}", time.as_millis()), time)
    }

    /// Like `commit_rate`, but each entry holds the task placements of one ACCEPT.
    ///
    /// # Errors
    /// The leader fails or changes.
    pub fn placement_rate(&mut self, window: usize, time: Duration) -> Result<f64> {
        self.rate(&format!("place {window} {}", time.as_millis()), time)
    }

    fn rate(&mut self, command: &str, time: Duration) -> Result<f64> {
        let answer = self.send_command(command, time)?;
        let (entries, ns) = answer.split_once(' ').context("cannot parse the leader's result")?;
        Ok(entries.parse::<f64>()? / (ns.parse::<f64>()? / 1e9))
    }

    fn send_command(&mut self, command: &str, time: Duration) -> Result<String> {
        let (_, commands) = &mut self.nodes[self.leader];
        let commands = commands.as_mut().context("the leader has ended")?;
        writeln!(commands, "{command}").context("cannot write to the leader")?;
        let answer = self.output_lines.recv_timeout(TIMEOUT + time);
        match answer.context("the leader does not answer")? {
            (index, line) if index == self.leader && line != "leads" => Ok(line),
            (index, line) => bail!("the leader changed: node {} printed {line:?}", index + 1),
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for (child, commands) in &mut self.nodes {
            // Closing stdin makes the child exit.
            *commands = None;
            let _ = child.wait();
        }
    }
}
