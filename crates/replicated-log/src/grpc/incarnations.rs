//! Detects two processes that use the same node id.
//!
//! This happens if a node's directory is copied and both copies are started; each would then vote
//! and acknowledge entries as the same member. At first a copy looks like a restart, so the newest
//! process wins. If the replaced process reconnects, it is evidently alive, and the newer process
//! is rejected for as long as the older stays connected.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::hello::HandshakeError;
use super::proto::Hello;

/// Maximum number of tracked node ids; far more than a group has members. The limit bounds memory
/// use, because a gRPC client can claim any node id in its handshake.
const NODES_MAX: usize = 64;

/// Tracks, for each node id, the process that is currently accepted as that node.
#[derive(Debug, Default)]
pub(super) struct Incarnations {
    nodes: Mutex<BTreeMap<u64, PeerIncarnation>>,
}

#[derive(Debug)]
struct PeerIncarnation {
    /// The random id of the process that is currently accepted as this node. Each incoming stream
    /// watches this value to learn when another process takes over the node id.
    current: watch::Sender<Bytes>,
    previous: Bytes,
    /// The id of another process that was connected under the same node id at the same time as the
    /// accepted process.
    rival: Option<Bytes>,
}

/// Proof that the sender of an incoming stream was accepted under the node id that it claims. The
/// permit also tells the stream when another process takes over that node id.
#[derive(Debug)]
pub(super) struct StreamPermit {
    incarnation: Bytes,
    current: Option<watch::Receiver<Bytes>>,
}

impl StreamPermit {
    /// Waits until another process takes over the node id from the process that opened this stream.
    pub async fn replaced(&mut self) {
        let is_replaced = match &mut self.current {
            // `wait_for` fails if the node id was removed from the table of tracked nodes. No other
            // process has taken over the node id in that case, so the stream stays open.
            Some(current) => {
                current.wait_for(|incarnation| *incarnation != self.incarnation).await.is_ok()
            }
            None => false,
        };
        if !is_replaced {
            std::future::pending::<()>().await;
        }
    }
}

impl Incarnations {
    /// Accepts a stream from the process that sent `hello`, unless that process is a duplicate of
    /// another live process with the same node id.
    pub fn admit(&self, hello: &Hello) -> Result<StreamPermit, HandshakeError> {
        let Hello { from, life, .. } = hello;
        let incarnation = life.clone();
        if life.is_empty() {
            return Ok(StreamPermit { incarnation, current: None });
        }

        let mut nodes = self.nodes.lock();
        if nodes.len() >= NODES_MAX {
            nodes.retain(|_, peer| peer.current.receiver_count() > 0);
        }
        if nodes.len() >= NODES_MAX && !nodes.contains_key(from) {
            return Ok(StreamPermit { incarnation, current: None });
        }

        let peer = nodes.entry(*from).or_insert_with(|| PeerIncarnation {
            current: watch::Sender::new(life.clone()),
            previous: Bytes::new(),
            rival: None,
        });
        let current = peer.current.borrow().clone();
        if current != *life {
            let is_connected = peer.current.receiver_count() > 0;
            if is_connected && peer.rival.as_ref() == Some(life) {
                return Err(HandshakeError::Duplicate { from: *from });
            }

            // A replaced process that returns is alive, so its replacement is a copy.
            peer.rival = (is_connected && peer.previous == *life).then(|| current.clone());
            peer.previous = current;
            peer.current.send_replace(incarnation.clone());
        }

        Ok(StreamPermit { incarnation, current: Some(peer.current.subscribe()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(from: u64, incarnation: u8) -> Hello {
        let life = Bytes::copy_from_slice(&[incarnation; 16]);
        Hello { from, life, ..Hello::default() }
    }

    #[tokio::test]
    async fn rejects_copy_while_original_is_connected() {
        let incarnations = Incarnations::default();
        let mut first =
            incarnations.admit(&hello(2, 1)).expect("the first process should be admitted");
        let mut copy = incarnations
            .admit(&hello(2, 2))
            .expect("the copy should be admitted as a possible restart");
        first.replaced().await;
        drop(first);

        let first =
            incarnations.admit(&hello(2, 1)).expect("the original process should reconnect");
        copy.replaced().await;
        drop(copy);

        let error = incarnations.admit(&hello(2, 2)).expect_err("a copy");
        assert!(matches!(error, HandshakeError::Duplicate { from: 2 }), "{error}");

        // While the copy of node 2 is rejected, node 3 can still connect. The copy is accepted once
        // the original process of node 2 has disconnected.
        incarnations.admit(&hello(3, 2)).expect("another node should be admitted");
        drop(first);
        incarnations.admit(&hello(2, 2)).expect("the only remaining process should be admitted");
    }

    #[test]
    fn accepts_repeated_restarts() {
        let incarnations = Incarnations::default();
        let mut open = Vec::new();
        for incarnation in 1..9 {
            // Keep the permits alive, to simulate restarts in which the streams of the node's
            // earlier processes are still open.
            open.push(
                incarnations
                    .admit(&hello(2, incarnation))
                    .expect("the newest process should be admitted"),
            );
        }
    }

    #[test]
    fn bounds_number_of_tracked_nodes() {
        let incarnations = Incarnations::default();
        for from in 0..1000 {
            drop(incarnations.admit(&hello(from, 1)).expect("the peer should be admitted"));
        }
        assert!(incarnations.nodes.lock().len() <= NODES_MAX);
    }
}
