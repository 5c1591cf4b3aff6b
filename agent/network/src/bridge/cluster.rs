//! The cluster network: a second bridge network, with a subnet from the master, a tunnel and
//! filters by role.
//!
//! The two networks are separate, so enabling the cluster network restarts no container. The agent
//! builds this network as soon as it has a subnet, because tasks on all other networks use stable
//! addresses too. Other machines see those tasks at the gateway's address.
//!
//! Containers get IPv6 addresses from the upper half of `--bridge-subnet-v6`, if that is a /96 or
//! larger. These serve only mapped ports and outgoing connections, because the tunnel carries only
//! IPv4.
//!
//! - `handle`: the interface for the master's messages.
//! - `state`, `free_list`, `quarantine`, `roles`, `journal`: the data that outlasts a restart.
//! - `filters`: the additions to the nftables table, without I/O.
//! - `tunnel`: the VXLAN link and its peers.
//! - `fast_path`: forwarding in eBPF.
//! - `underlay`: the host's own routes and MTU.
//! - `echo`: test packets, which `prober` sends to some peers all the time, and `trial` to all
//!   peers once.
//!
//! An event changes the state, and [`Bridge::reconcile`] then makes the kernel match the state.
//! Only the addresses of roles are too many to compare, so their changes go straight to the kernel.

mod echo;
mod fast_path;
mod filters;
mod free_list;
mod handle;
mod journal;
mod prober;
mod quarantine;
mod roles;
mod state;
mod trial;
mod tunnel;
mod underlay;

use std::net::Ipv4Addr;

use tokio::sync::watch;

pub(super) use self::fast_path::FastPath;
pub(super) use self::filters::Filters;
pub use self::handle::ClusterNetwork;
use self::prober::Prober;
pub(super) use self::state::Cluster;
pub use self::trial::TunnelTrial;
pub(super) use self::tunnel::Tunnel;
pub use self::underlay::host_routes;
use super::gateway::Gateway;
use super::subnets::Subnets;
use super::{Bridge, Lease, State};
use crate::error::{failed_to, log_failure};
use crate::links::Links;
use crate::{ClusterReport, ClusterSettings, NetworkError, RoleUpdate};

impl Bridge {
    /// Applies the state of the cluster network to the host. Touches only the parts that differ.
    /// Does nothing for the bridge network.
    pub(super) fn reconcile(&self, state: &mut State) -> Result<(), NetworkError> {
        self.adopt_assignment(state)?;

        // Tasks on the host's network need the tunnel too. A local network waits for its first
        // container.
        let needs_host = state.settings().is_some_and(|settings| settings.tunnel.is_some());
        if needs_host && state.failed_setup.is_none() {
            self.set_up(state)?;
        }

        let State { pool, host, cluster: Some(cluster), .. } = state else { return Ok(()) };
        cluster.follow_roles(pool);
        let subnets = host.as_ref().map(|host| host.subnets);
        update_report(&cluster.report, |report| {
            report.roles = cluster.roles.followed();
            report.keeps_isolation = cluster.keeps_isolation;
            report.subnet = subnets.or(pool.subnets()).map(|subnets| subnets.v4);
            report.problem.clone_from(&self.problem.borrow());
        });

        let (Some(host), Some(settings)) = (host, &cluster.settings) else { return Ok(()) };

        // The probes also matter if the tunnel cannot be set up.
        replace_if_different(&cluster.prober.tunnel, settings.tunnel.clone());
        if settings.tunnel.is_some()
            && host.prober.is_none()
            && let Some(probe) = &host.probe
        {
            let prober = Prober::spawn(probe.clone(), cluster);
            host.prober = log_failure(prober.map_err(failed_to("probe the other machines")));
        }

        // The link must never listen on a port that the rules do not protect.
        let filters = Filters::new(cluster, pool, host.gateway, host.subnets.v4);
        let outcome = host
            .tunnel
            .close_if_outdated(settings)
            .and_then(|()| host.rules.set_filters(filters, pool))
            .and_then(|()| host.tunnel.configure(settings, host.subnets.gateway_v4()));

        // A filter must take effect even if the tunnel has failed. The wait for the master keeps
        // the loading of programs out of the agent's recovery.
        if cluster.assignment.is_some() {
            let fence = cluster.quarantine().fence();
            host.fast_path.update(settings, pool, &fence, &host.tunnel, &self.conntrack);
        }
        outcome
    }

    /// Reconciles after a lease was added or removed, if that can change anything. The comparison
    /// visits all containers and peers, and most containers appear in no filter.
    pub(super) fn reconcile_lease(&self, lease: &Lease) -> Result<(), NetworkError> {
        let state = &mut *self.state.lock();
        let (Some(cluster), Some(access)) = (&state.cluster, &lease.access) else { return Ok(()) };
        if let (Some(host), Some(settings)) = (&mut state.host, &cluster.settings) {
            host.fast_path.update_lease(settings, &state.pool, lease);
        }

        let is_configured = state.host.as_ref().is_some_and(|host| host.tunnel.is_current());
        let affects_rules =
            cluster.affects_filters(access) || cluster.quarantine().is_listed(lease.number);
        // A new subnet may be waiting for the last container to end.
        if !is_configured || state.pool.is_empty() || affects_rules {
            self.reconcile(state)?;
        }
        Ok(())
    }

    fn update_role(&self, update: &RoleUpdate) -> Result<(), NetworkError> {
        let State { pool, host, cluster, .. } = &mut *self.state.lock();
        let effect = cluster.as_mut().and_then(|cluster| cluster.update_role(update));
        let (Some(host), Some(effect)) = (host, effect) else { return Ok(()) };
        host.rules.update_role(&effect, pool)
    }

    /// Reports a change of the host's links or routes to the master, and repairs the tunnel.
    pub(super) fn inspect_underlay(&self) {
        let Some(address) = self.state.lock().cluster.as_ref().map(|cluster| cluster.address)
        else {
            return;
        };

        let mtu =
            log_failure(underlay::mtu(address).map_err(failed_to("determine the host's MTU")));
        let routes = log_failure(host_routes());

        let state = &mut *self.state.lock();
        if let (Some(cluster), Some(mtu), Some(routes)) = (&state.cluster, mtu, routes)
            && cluster.address == address
        {
            update_report(&cluster.report, |report| {
                report.mtu = mtu;
                report.routes = routes;
            });
        }

        if let Some(host) = &mut state.host {
            host.tunnel.invalidate();
        }
        // The monitor reports a failure if it lasts.
        self.reconcile(state).ok();
    }

    /// Returns the number of packets that the filter of the container at `address` has dropped, if
    /// it has a filter.
    pub(crate) fn denied_connections(&self, address: Ipv4Addr) -> Option<u64> {
        let mut state = self.state.lock();
        let host = state.host.as_mut()?;
        host.rules.denied_packets((address & host.subnets.v4.hostmask()).to_bits())
    }

    /// Puts the assigned settings into effect. Other addresses must wait until the last container
    /// has ended.
    fn adopt_assignment(&self, state: &mut State) -> Result<(), NetworkError> {
        let Some(cluster) = &mut state.cluster else { return Ok(()) };
        let needs_other_addresses = cluster.needs_other_addresses(&state.pool);
        if needs_other_addresses && !state.pool.is_empty() {
            cluster.adopt_policy();
            return Ok(());
        }

        if cluster.adopt_settings() {
            state.failed_setup = None;
            if let Some(host) = &mut state.host {
                host.tunnel.invalidate();
            }
        }

        if needs_other_addresses { self.remove_host(state) } else { Ok(()) }
    }

    /// Returns the subnets for a cluster network without containers.
    pub(super) fn choose_cluster_subnets(
        &self,
        links: &mut Links,
        gateway: Gateway,
        settings: &ClusterSettings,
    ) -> Result<Subnets, NetworkError> {
        let v4 = match &settings.tunnel {
            Some(tunnel) => {
                underlay::check_unused(links, gateway, tunnel).map(|()| tunnel.subnet)?
            }
            None => underlay::choose_local_subnet(links, gateway)?,
        };
        Ok(Subnets { v4, v6: self.config.cluster_subnet_v6() })
    }
}

/// Wakes the receivers only if `change` has an effect.
fn update_report(sender: &watch::Sender<ClusterReport>, change: impl FnOnce(&mut ClusterReport)) {
    sender.send_if_modified(|report| {
        let former = report.clone();
        change(report);
        *report != former
    });
}

/// Wakes the receivers only if `value` is new.
fn replace_if_different<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != *current);
}
