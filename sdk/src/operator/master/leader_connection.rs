//! A channel to one master, and the watch for that master's successor.

use std::future::pending;

use mezzo_access::AuthChannel;
use mezzo_discovery::{Address, Term};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::detection::Detector;
use crate::endpoint::Target;
use crate::error::ConnectError;

/// A connection to a master that may be the leader.
#[derive(Debug)]
pub(super) struct LeaderConnection {
    pub(super) target: Target,
    pub(super) channel: AuthChannel,
    /// `None` until the master has answered as the leader.
    watch: Mutex<Option<TermWatch>>,
}

#[derive(Debug)]
struct TermWatch {
    term: Term,
    /// The long poll ends when the last receiver is dropped.
    successor: watch::Receiver<Option<Address>>,
}

impl LeaderConnection {
    pub(super) async fn open(target: Target) -> Result<Self, ConnectError> {
        Ok(Self { channel: target.connect().await?, target, watch: Mutex::default() })
    }

    /// Starts the long poll for the end of `term`. Returns false if the term was already known.
    pub(super) fn watch_term(&self, detector: &Detector, term: Term) -> bool {
        let mut current = self.watch.lock();
        if current.as_ref().is_some_and(|current| current.term == term) {
            return false;
        }

        let (sender, successor) = watch::channel(None);
        *current = Some(TermWatch { term: term.clone(), successor });

        let detector = detector.clone();
        let leader = self.target.address.clone();
        tokio::spawn(async move {
            tokio::select! {
                successor = detector.wait_for_successor(&leader, &term) => {
                    sender.send_replace(Some(successor));
                }
                () = sender.closed() => {}
            }
        });
        true
    }

    /// Returns the new leader, if this master is known to be replaced.
    pub(super) fn successor(&self) -> Option<Address> {
        self.receiver()?.borrow().clone()
    }

    /// Waits until this master is known to be replaced. Cancel-safe.
    pub(super) async fn replaced(&self) {
        let Some(mut successor) = self.receiver() else { return pending().await };
        if successor.wait_for(Option::is_some).await.is_err() {
            pending::<()>().await;
        }
    }

    fn receiver(&self) -> Option<watch::Receiver<Option<Address>>> {
        let watch = self.watch.lock();
        watch.as_ref().map(|watch| watch.successor.clone())
    }
}
