//! The current access control lists (ACLs).

use std::sync::Arc;

use mezzo_authorization::{Acls, Users};
use tokio::sync::watch;

/// ACLs that may be replaced at any time. Cheap to clone; each clone tracks changes separately.
#[derive(Debug, Clone)]
pub struct CurrentAcls(watch::Receiver<Arc<Acls>>);

/// The default ACLs allow everything.
impl Default for CurrentAcls {
    fn default() -> Self {
        Self::from(Arc::default())
    }
}

impl PartialEq for CurrentAcls {
    fn eq(&self, other: &Self) -> bool {
        self.snapshot() == other.snapshot()
    }
}

impl Eq for CurrentAcls {}

/// Creates ACLs that never change.
impl From<Arc<Acls>> for CurrentAcls {
    fn from(acls: Arc<Acls>) -> Self {
        Self(watch::channel(acls).1)
    }
}

impl From<watch::Receiver<Arc<Acls>>> for CurrentAcls {
    fn from(receiver: watch::Receiver<Arc<Acls>>) -> Self {
        Self(receiver)
    }
}

impl CurrentAcls {
    /// Returns ACLs that follow both these ACLs and the grants of `users`. Requires a tokio
    /// runtime.
    #[must_use]
    pub fn with_users(mut self, mut users: watch::Receiver<Arc<Users>>) -> Self {
        let combined = self.snapshot().with_users(Arc::clone(&users.borrow_and_update()));
        let (sender, receiver) = watch::channel(Arc::new(combined));

        tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = self.changed() => {}
                    Ok(()) = users.changed() => {}
                    () = sender.closed() => return,
                }
                let combined = self.snapshot().with_users(Arc::clone(&users.borrow()));
                sender.send_replace(Arc::new(combined));
            }
        });
        Self(receiver)
    }

    pub fn snapshot(&self) -> Arc<Acls> {
        Arc::clone(&self.0.borrow())
    }

    /// Returns the ACLs if they changed since the last call.
    pub fn take_changed(&mut self) -> Option<Arc<Acls>> {
        // An error means that the sender is gone, so the ACLs cannot change.
        let is_new = self.0.has_changed().unwrap_or(false);
        if is_new { Some(Arc::clone(&self.0.borrow_and_update())) } else { None }
    }

    /// Waits until the ACLs change. Never returns if they are fixed.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
