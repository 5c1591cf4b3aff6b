//! The work that `monitor` triggers: repairs of the tables, and the search for faults that only the
//! operator can repair.

use std::fs;
use std::time::Duration;

use mezzo_telemetry::chain;

use super::forwarding::Family;
use super::health::Health;
use super::{Bridge, Kind, State, rules};
use crate::NetworkError;
use crate::error::{failed_to, log_failure};
use crate::nftables::Nftables;

/// Pause before a failed setup is repeated. No launch may come to repeat it, because schedulers
/// avoid the agent.
const SETUP_PAUSE: Duration = Duration::from_secs(30);

impl Bridge {
    /// Undoes the effects of a firewall's reload on the tables of Mezzo.
    pub(super) fn restore_tables(&self, nftables: &mut Nftables) {
        // One of the agent's two networks looks after the tables that belong to neither.
        if self.kind == Kind::Bridge {
            let deleted = rules::delete_stale_tables(nftables);
            log_failure(deleted.map_err(failed_to("delete stale nftables tables")));
            log_failure(self.transit.lock().restore(nftables));
        }
        log_failure(self.restore_rules(&mut self.state.lock()));
    }

    /// Probes the network if it is in use, and reports a change of its health.
    pub(super) fn update_health(&self, health: &mut Health) {
        let fault = match self.repeat_failed_steps() {
            Some(fault) => Some(fault),
            None => match self.probe() {
                Err(error @ NetworkError::System { .. }) => {
                    tracing::debug!("the probe has no result: {}", chain(&error));
                    return;
                }
                result => result.err().map(|fault| fault.to_string()),
            },
        };

        if health.record(fault) {
            self.report(health.problem());
        }
    }

    fn report(&self, problem: Option<&str>) {
        let stored = if let Some(problem) = problem {
            tracing::warn!("{problem}");
            fs::write(&self.problem_file, problem)
        } else {
            tracing::info!("the {} network works again", self.kind.name());
            fs::remove_file(&self.problem_file)
        };
        log_failure(stored.map_err(failed_to("record the health of the bridge network")));

        self.problem.send_replace(problem.map(str::to_owned));
        if let Some(cluster) = &self.state.lock().cluster {
            cluster.report.send_modify(|report| report.problem = problem.map(str::to_owned));
        }
    }

    fn restore_rules(&self, State { pool, host, .. }: &mut State) -> Result<(), NetworkError> {
        let Some(host) = host else { return Ok(()) };
        if host.rules.restore(pool)? {
            tracing::info!(
                table = host.gateway.name(),
                "restored the nftables rules that another program had changed"
            );
            for lease in pool.leases() {
                self.conntrack.forget_udp_flows(lease)?;
            }
        }
        Ok(())
    }

    /// Repeats a failed setup, restoration or change. Returns the error if it remains.
    fn repeat_failed_steps(&self) -> Option<String> {
        let state = &mut *self.state.lock();
        if state.failed_setup.as_ref().is_some_and(|failure| failure.time.elapsed() >= SETUP_PAUSE)
        {
            self.set_up(state).ok();
        }

        if let Err(error) = self.restore_rules(state).and_then(|()| self.reconcile(state)) {
            return Some(chain(&error).to_string());
        }

        // A network that is off, or whose master has not spoken yet, has no fault.
        if let Some(cluster) = &state.cluster
            && let Err(error @ (NetworkError::NoSubnet(_) | NetworkError::SubnetChanged)) =
                cluster.check_assignment(&state.pool)
        {
            return Some(error.to_string());
        }

        state.failed_setup.as_ref().map(|failure| failure.message.clone())
    }

    /// Waits for packets without the lock, so that a firewall delays no launch.
    fn probe(&self) -> Result<(), NetworkError> {
        let (probe, subnets) = match &self.state.lock().host {
            Some(host) => (host.probe.clone(), host.subnets),
            None => return Ok(()),
        };

        let setting = Family::check_all(subnets);
        let Some(probe) = probe else { return setting };

        let add_detour = || match &mut self.state.lock().host {
            Some(host) => host.rules.add_dns_detour(),
            None => Ok(()),
        };
        // DNS gets its detour even while forwarding fails.
        let dns = if self.services.has_dns() { probe.check_dns(add_detour) } else { Ok(()) };
        setting.and_then(|()| probe.check_forwarding()).and(dns)
    }
}
