//! Finds out whether the machine of a lease's holder has failed, so that a standby need not wait
//! for the expiry.
//!
//! Only the masters' own addresses are probed. No firewall hides them from the leader, and a
//! framework cannot point the probes at another server.

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared, join_all};
use mezzo_discovery::{Address, MASTER_PORT};
use parking_lot::Mutex;
use tokio::net::lookup_host;

use crate::cluster::addresses::Masters;
use crate::probe::{Verdict, probe};

type Probe = BoxFuture<'static, bool>;

/// The running probes, by the master's address. Calls share them, so their number does not depend
/// on the callers.
#[derive(Debug, Clone, Default)]
pub(crate) struct HolderProbes(Arc<Mutex<HashMap<String, WeakShared<Probe>>>>);

impl HolderProbes {
    /// Returns whether `holder`, a `host:port`, is on a master's machine that does not answer.
    pub(super) async fn is_machine_lost(&self, masters: &Masters, holder: &str) -> bool {
        let master =
            masters.all().into_values().find(|master| is_same_host(&master.address, holder));
        match master {
            Some(master) => self.join_or_start(master.address).await,
            None => false,
        }
    }

    fn join_or_start(&self, master: String) -> Shared<Probe> {
        let mut probes = self.0.lock();
        if let Some(running) = probes.get(&master).and_then(WeakShared::upgrade) {
            return running;
        }
        let started = is_dead(master.clone()).boxed().shared();
        probes.extend(started.downgrade().map(|probe| (master, probe)));
        started
    }
}

fn is_same_host(master: &str, holder: &str) -> bool {
    match (Address::parse(master, MASTER_PORT), Address::parse(holder, MASTER_PORT)) {
        (Ok(master), Ok(holder)) => master.host().eq_ignore_ascii_case(holder.host()),
        _ => false,
    }
}

async fn is_dead(master: String) -> bool {
    let Ok(addresses) = lookup_host(master).await else { return false };
    let verdicts = join_all(addresses.map(probe)).await;
    !verdicts.is_empty() && verdicts.iter().all(|verdict| *verdict == Verdict::Dead)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holder_must_have_the_host_of_a_master() {
        assert!(is_same_host("m1:5050", "M1:8080"));
        assert!(is_same_host("[fd00::1]:5050", "[fd00::1]:8080"));
        assert!(!is_same_host("10.0.0.1:5050", "10.0.0.10:5050"));
        assert!(!is_same_host("m1:5050", ""));
    }
}
