//! `mezzo agent dns-stand-in`, the process that a stopping agent leaves behind for its tasks.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use mezzo_agent::DnsStandIn;
use nix::sys::prctl::set_name;
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tokio::time::timeout;

use crate::output::failure::Failure;
use crate::output::print_text;

/// Time in which the process must take over the sockets.
const START_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(super) struct StandIn {
    /// The agent's runtime directory.
    runtime_dir: PathBuf,
    /// DNS servers for names outside the cluster.
    resolvers: Vec<SocketAddr>,
}

impl StandIn {
    pub(super) fn of(agent: &mezzo_agent::Flags) -> Self {
        Self { runtime_dir: agent.runtime_dir.clone(), resolvers: agent.dns_resolvers.clone() }
    }

    /// Starts the process if tasks may need it. Waits until the process has the sockets, so that it
    /// cannot take them from the next agent.
    pub(super) async fn spawn(&self) -> io::Result<()> {
        if !DnsStandIn::is_needed(&self.runtime_dir) {
            return Ok(());
        }

        // An upgrade may have replaced the program's file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("mezzo").args(["agent", "dns-stand-in"]).arg(&self.runtime_dir);
        command.args(self.resolvers.iter().map(SocketAddr::to_string));
        command.env_clear().process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn()?;

        let mut stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        match timeout(START_TIMEOUT, stdout.read_u8()).await {
            Ok(ready) => ready.map(drop),
            Err(elapsed) => {
                child.kill().await?;
                Err(elapsed.into())
            }
        }
    }

    pub(super) async fn run(self) -> Result<(), Failure> {
        // Otherwise `top` and systemd's messages call this process `exe`.
        set_name(c"mezzo-dns").ok();

        let server = DnsStandIn::take_over(&self.runtime_dir, self.resolvers)
            .map_err(|error| Failure::from_error("could not take over the DNS sockets", &error))?;
        print_text("ready\n")?;
        server.serve().await;
        Ok(())
    }
}
