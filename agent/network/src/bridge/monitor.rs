//! Reacts to other programs that change the host's firewall, its IP forwarding or its links.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use netlink_sys::Socket;
use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_ROUTE};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::health::Health;
use super::{Bridge, Kind};
use crate::blocking::unblock;
use crate::netlink::drain;
use crate::nftables::Nftables;

/// Maximum time between two probes. The kernel reports no changes of iptables-legacy.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Minimum time between two probes. Every launch on the bridge network causes events.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Minimum time between two checks of the tables. It is short, because a stale table acts until the
/// next check.
const RESTORE_PAUSE: Duration = Duration::from_millis(20);

/// Minimum time between two inspections of the host's links and routes, which every launch changes.
const INSPECTION_PAUSE: Duration = Duration::from_secs(2);

/// Restores the tables of `bridge`, and starts a task that keeps restoring and probing. Blocks.
///
/// # Errors
/// This process cannot use nftables.
pub(super) fn start(bridge: &Arc<Bridge>) -> io::Result<AbortOnDropHandle<()>> {
    let rule_events = Events::subscribe(NETLINK_NETFILTER, &[libc::NFNLGRP_NFTABLES as u32])?;
    let setting_events = Events::subscribe(
        NETLINK_ROUTE,
        &[libc::RTNLGRP_IPV4_NETCONF, libc::RTNLGRP_IPV6_NETCONF],
    )?;
    let link_events = match bridge.kind {
        Kind::Bridge => None,
        Kind::Cluster => {
            Some(Events::subscribe(NETLINK_ROUTE, &[libc::RTNLGRP_LINK, libc::RTNLGRP_IPV4_ROUTE])?)
        }
    };

    let mut nftables = Nftables::open()?;
    bridge.restore_tables(&mut nftables);

    let health = Health::new(bridge.problem.borrow().clone());
    let probe_request = bridge.probe_request.clone();
    let bridge = Arc::downgrade(bridge);
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::join!(
            keep_restoring(&bridge, nftables, &rule_events, &probe_request),
            keep_probing(&bridge, health, &setting_events, &probe_request),
            keep_inspecting(&bridge, link_events),
        );
    })))
}

async fn keep_restoring(
    bridge: &Weak<Bridge>,
    mut nftables: Nftables,
    events: &Events,
    probe_request: &Notify,
) {
    loop {
        events.next().await;
        let Some(bridge) = bridge.upgrade() else { return };
        let restore = move || {
            bridge.restore_tables(&mut nftables);
            nftables
        };
        nftables = unblock(restore).await;
        probe_request.notify_one();
        sleep(RESTORE_PAUSE).await;
    }
}

async fn keep_probing(
    bridge: &Weak<Bridge>,
    mut health: Health,
    events: &Events,
    probe_request: &Notify,
) {
    while let Some(bridge) = bridge.upgrade() {
        let probe = move || {
            bridge.update_health(&mut health);
            health
        };
        health = unblock(probe).await;

        sleep(PROBE_PAUSE).await;
        if !health.is_in_doubt() {
            // All arms are cancel-safe.
            tokio::select! {
                () = events.next() => {}
                () = probe_request.notified() => {}
                () = sleep(PROBE_INTERVAL.saturating_sub(PROBE_PAUSE)) => {}
            }
        }
    }
}

async fn keep_inspecting(bridge: &Weak<Bridge>, events: Option<Events>) {
    let Some(events) = events else { return };
    loop {
        events.next().await;
        let Some(bridge) = bridge.upgrade() else { return };
        unblock(move || bridge.inspect_underlay()).await;
        sleep(INSPECTION_PAUSE).await;
    }
}

/// A subscription to multicast groups of netlink.
struct Events(AsyncFd<Socket>);

impl Events {
    fn subscribe(protocol: isize, groups: &[u32]) -> io::Result<Self> {
        let mut socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        for group in groups {
            socket.add_membership(*group)?;
        }
        socket.set_non_blocking(true)?;

        #[expect(deprecated, reason = "the replacement is unsafe; the socket owns its descriptor")]
        let socket = AsyncFd::with_interest(socket, Interest::READABLE)?;
        Ok(Self(socket))
    }

    /// Waits for an event, and discards all queued events.
    async fn next(&self) {
        // An error means that events were lost, which is an event too.
        self.0.async_io(Interest::READABLE, Socket::recv_from_full).await.ok();
        drain(self.0.get_ref());
    }
}
