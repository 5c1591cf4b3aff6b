//! A TCP proxy that can pause traffic without either side noticing.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    Open,
    /// No data is forwarded, but connections stay open.
    Stopped,
}

/// A TCP proxy on loopback that forwards to one server and can pause the traffic.
pub struct PausableProxy {
    pub address: SocketAddr,
    flow: watch::Sender<Flow>,
}

impl PausableProxy {
    pub async fn in_front_of(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port should be free");
        let address = listener.local_addr().expect("the socket should have an address");
        let (flow, flow_receiver) = watch::channel(Flow::Open);

        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let mut flow_receiver = flow_receiver.clone();
                tokio::spawn(async move {
                    // While the proxy is paused, wait before connecting a new client to the server.
                    if flow_receiver.wait_for(|flow| *flow == Flow::Open).await.is_err() {
                        return;
                    }

                    let Ok(server) = TcpStream::connect(server).await else { return };
                    let (from_client, to_client) = client.into_split();
                    let (from_server, to_server) = server.into_split();
                    tokio::select! {
                        () = forward(from_client, to_server, flow_receiver.clone()) => {}
                        () = forward(from_server, to_client, flow_receiver) => {}
                    }
                });
            }
        });
        PausableProxy { address, flow }
    }

    pub fn set(&self, flow: Flow) {
        self.flow.send_replace(flow);
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut flow: watch::Receiver<Flow>) {
    let mut buffer = vec![0; 16 << 10];
    loop {
        let Ok(count @ 1..) = from.read(&mut buffer).await else { return };
        if flow.wait_for(|flow| *flow == Flow::Open).await.is_err() {
            return;
        }
        if to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}
