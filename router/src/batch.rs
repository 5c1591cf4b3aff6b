//! Postpones small writes until the worker has run the tasks that are ready.
//!
//! Parsing many messages and then sending them all takes less CPU time than alternating between the
//! two: the code stays in the CPU's caches, and a peer wakes once for several messages. No write
//! waits for a timer or for further input.

use std::cell::RefCell;
use std::rc::Rc;

use tokio::task::{spawn_local, unconstrained};

use crate::socket::Socket;

/// The sockets that have a postponed write.
#[derive(Clone, Default)]
pub(crate) struct Batch(Rc<RefCell<Vec<Socket>>>);

/// Sends when it is dropped, so that a runtime that shuts down releases the sockets too.
struct Sending(Batch);

impl Batch {
    pub(crate) fn add(&self, socket: Socket) {
        self.0.borrow_mut().push(socket);
        if self.0.borrow().len() == 1 {
            let sending = Sending(self.clone());
            spawn_local(unconstrained(async move { drop(sending) }));
        }
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        let Batch(sockets) = &self.0;
        for socket in sockets.borrow_mut().drain(..) {
            socket.send_postponed();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test(flavor = "local")]
    async fn writer_takes_over_when_a_postponed_write_blocks() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut socket = Socket::plain(listener.accept().await.unwrap().0);
        socket.set_batch(Some(Batch::default()));
        yield_now().await;

        let mut sent = Vec::new();
        while socket.is_flushed() {
            let message = sent.len().to_be_bytes().repeat(499);
            socket.write_all(&message).await.unwrap();
            sent.extend(message);
            yield_now().await;
        }

        let mut received = Vec::new();
        tokio::try_join!(socket.shutdown(), peer.read_to_end(&mut received)).unwrap();
        assert!(received == sent);
    }
}
