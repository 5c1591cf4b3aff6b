//! The host names and addresses of the masters, which routes must not take.

use std::collections::BTreeSet;
use std::time::Duration;

use http::uri::Authority;
use mezzo_sdk::Master;
use mezzo_telemetry::chain;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// Time for which requests use the same list. The masters tell no framework when a master joins.
const AGE_MAX: Duration = Duration::from_secs(10);
/// Maximum time for which a request waits for a new list. It then uses the previous list.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A cache of the masters' hosts.
pub(crate) struct MasterHosts {
    /// The hosts in `--master`, which may be aliases that the masters do not know.
    configured: BTreeSet<String>,
    members: Mutex<Members>,
}

#[derive(Default)]
struct Members {
    hosts: BTreeSet<String>,
    asked_at: Option<Instant>,
}

impl MasterHosts {
    /// `masters` is the value of `--master`. A URL such as `zk://…` names no master.
    pub(crate) fn new(masters: &str) -> MasterHosts {
        let addresses = if masters.contains("://") { "" } else { masters };
        let configured = addresses.split(',').filter_map(host_of).collect();
        MasterHosts { configured, members: Mutex::default() }
    }

    /// Returns the hosts, and asks the leading master if the list is old.
    pub(crate) async fn get(&self, master: &Master) -> BTreeSet<String> {
        let mut members = self.members.lock().await;
        if members.asked_at.is_none_or(|time| time.elapsed() > AGE_MAX) {
            match timeout(TIMEOUT, master.masters()).await {
                Ok(Ok(list)) => {
                    members.hosts =
                        list.masters.iter().filter_map(|member| host_of(&member.address)).collect();
                }
                Ok(Err(error)) => {
                    tracing::warn!(error = %chain(&error), "could not list the masters");
                }
                Err(_) => tracing::warn!("the leading master did not list the masters in time"),
            }
            members.asked_at = Some(Instant::now());
        }

        &self.configured | &members.hosts
    }
}

/// Returns the host of `host:port`, spelled as in a route.
pub(crate) fn host_of(address: &str) -> Option<String> {
    let authority: Authority = address.trim().parse().ok()?;
    Some(authority.host().trim_end_matches('.').to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_hosts_from_the_flag() {
        let hosts = |flag| Vec::from_iter(MasterHosts::new(flag).configured);
        assert_eq!(hosts("M1.example.org.:5050, 10.0.0.2"), ["10.0.0.2", "m1.example.org"]);
        assert!(hosts("zk://z1:2181,z2:2181,z3:2181/mesos").is_empty());
    }
}
