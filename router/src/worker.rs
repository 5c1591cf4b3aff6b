//! The threads that serve connections. Each has its own runtime, so a request never wakes another
//! thread.

use std::net::TcpStream;
use std::rc::Rc;
use std::sync::atomic::AtomicU64;
use std::{io, thread};

use tokio::runtime::{Builder, Handle, LocalOptions};
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio_util::sync::CancellationToken;

use crate::admission::Slot;
use crate::batch::Batch;
use crate::pool::Pool;
use crate::router::Shared;
use crate::{Protocol, client};

/// A worker, as the other threads see it.
#[derive(Debug)]
pub(crate) struct WorkerThread {
    pub(crate) runtime: Handle,
    pub(crate) connections: AtomicU64,
    /// Bounded by the limit on connections.
    queue: mpsc::UnboundedSender<Accepted>,
}

/// A connection on its way to a worker.
pub(crate) struct Accepted {
    pub(crate) stream: TcpStream,
    pub(crate) protocol: Protocol,
    pub(crate) slot: Slot,
}

/// The state that the connections of one thread share.
pub(crate) struct Worker {
    pub(crate) pool: Pool,
    pub(crate) batch: Batch,
    /// A token per worker, because reading a token takes its lock.
    pub(crate) draining: CancellationToken,
}

impl WorkerThread {
    /// Starts a thread that runs until `stop` is cancelled.
    pub(crate) fn start(index: usize, stop: CancellationToken) -> io::Result<Self> {
        let (queue, connections) = mpsc::unbounded_channel();
        let (report, started) = std::sync::mpsc::channel();
        thread::Builder::new().name(format!("router-{index}")).spawn(move || {
            match Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
                Ok(runtime) => {
                    let _ = report.send(Ok(runtime.handle().clone()));
                    runtime.block_on(stop.run_until_cancelled(serve(connections)));
                }
                Err(error) => {
                    let _ = report.send(Err(error));
                }
            }
        })?;

        let runtime = started.recv().map_err(io::Error::other)??;
        Ok(WorkerThread { runtime, connections: AtomicU64::new(0), queue })
    }

    pub(crate) fn send(&self, accepted: Accepted) {
        // The queue closes only when the router stops, which closes all connections.
        let _ = self.queue.send(accepted);
    }
}

impl Worker {
    fn new(shared: &Shared) -> Self {
        Worker {
            pool: Pool::default(),
            batch: Batch::default(),
            draining: shared.draining.child_token(),
        }
    }
}

async fn serve(mut connections: mpsc::UnboundedReceiver<Accepted>) {
    let mut worker = None;
    while let Some(accepted) = connections.recv().await {
        let worker = worker.get_or_insert_with(|| Rc::new(Worker::new(&accepted.slot.shared)));
        spawn_local(client::serve(Rc::clone(worker), accepted));
    }
}
