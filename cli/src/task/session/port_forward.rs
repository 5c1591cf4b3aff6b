//! `mezzo port-forward`. Each connection is a session of its own.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;

use futures::{TryStreamExt, stream};
use mezzo_sdk::OperatorError;
use mezzo_sdk::v1::agent::start_session::{Kind, PortForward};
use tokio::net::{TcpListener, TcpStream};

use super::{Target, streams};
use crate::arguments::Global;
use crate::output::failure::{Failure, warn};
use crate::output::print_text;
use crate::task::lookup::TaskArguments;

/// Maximum number of open connections, each of which takes a process in the task. Further
/// connections wait.
const CONNECTIONS_MAX: usize = 64;

#[derive(Debug, clap::Args)]
pub(crate) struct PortForwardArguments {
    #[command(flatten)]
    task: TaskArguments,

    /// TCP port on this machine, and port in the task. 80 means 80:80, and :80 chooses a free local
    /// port.
    #[arg(value_name = "LOCAL:REMOTE", required = true, value_parser = parse_ports)]
    ports: Vec<(u16, NonZeroU16)>,

    /// Address to listen on. Every client that reaches this address can use the task's ports.
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    address: IpAddr,
}

/// Forwards connections until the agent refuses a connection for good, for example because the task
/// has ended.
pub(crate) async fn port_forward(
    global: &Global,
    arguments: PortForwardArguments,
) -> Result<(), Failure> {
    let target = arguments.task.find(global).await?;
    let mut listeners = Vec::new();
    for (local, remote) in arguments.ports {
        let address = SocketAddr::new(arguments.address, local);
        let failure = move |error: std::io::Error| {
            Failure::from_error(format!("could not listen on {address}"), &error)
        };
        let listener = TcpListener::bind(address).await.map_err(failure)?;
        let bound = listener.local_addr().map_err(failure)?;
        let task = &target.task_id.value;
        print_text(&format!("forwarding {bound} to port {remote} of {task}\n"))?;

        let clients = stream::poll_fn(move |context| listener.poll_accept(context).map(Some));
        listeners.push(clients.map_ok(move |(client, _)| (client, remote)).map_err(failure));
    }

    stream::select_all(listeners)
        .try_for_each_concurrent(CONNECTIONS_MAX, |(client, port)| forward(&target, client, port))
        .await
}

async fn forward(target: &Target, mut client: TcpStream, port: NonZeroU16) -> Result<(), Failure> {
    // The option only lowers the latency.
    let _ = client.set_nodelay(true);
    let (requests, responses) = client.split();
    let result = match target.open(Kind::PortForward(PortForward { port: port.get().into() })).await
    {
        Ok(session) => streams::transfer(session, requests, responses).await,
        Err(error @ OperatorError::Refused { code: 400..500, .. }) => {
            let task = &target.task_id.value;
            return Err(Failure::from_error(format!("could not forward to task '{task}'"), &error));
        }
        Err(error) => Err(error.into()),
    };

    if let Err(failure) = result {
        warn(&failure.to_string());
    }
    Ok(())
}

fn parse_ports(text: &str) -> Result<(u16, NonZeroU16), &'static str> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { Some(0) } else { local.parse().ok() };
    local.zip(remote.parse().ok()).ok_or("use ports from 1 to 65535, for example 8080:80")
}
