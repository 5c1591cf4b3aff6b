//! Notices the deletion of nftables tables. Many firewall configurations start with `flush ruleset`, so every reload of
//! such a firewall deletes the table of the bridge network.

use std::io;
use std::sync::Weak;

use netlink_packet_core::NetlinkPayload;
use netlink_packet_netfilter::nftables::NfTablesMessage::DeleteTable;
use netlink_packet_netfilter::{NetfilterMessage, NetfilterMessageInner};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio_util::task::AbortOnDropHandle;

use super::Bridge;
use crate::blocking::unblock;
use crate::error::{failed_to, log_failure};
use crate::netlink::{DATAGRAM_BYTES, decode};

/// Starts a task that restores the rules of `bridge` whenever necessary.
pub(super) fn spawn(bridge: Weak<Bridge>) -> io::Result<AbortOnDropHandle<()>> {
    let mut socket = Socket::new(NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    socket.add_membership(libc::NFNLGRP_NFTABLES as u32)?;
    socket.set_non_blocking(true)?;
    #[expect(deprecated, reason = "the replacement is unsafe; the socket owns its descriptor")]
    let socket = AsyncFd::with_interest(socket, Interest::READABLE)?;
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        while log_failure(next_deletion(&socket).await.map_err(failed_to("watch nftables")))
            .is_some()
            && let Some(bridge) = bridge.upgrade()
        {
            log_failure(unblock(move || bridge.restore_rules()).await);
        }
    })))
}

/// Waits until a table was deleted, or until events were lost.
async fn next_deletion(socket: &AsyncFd<Socket>) -> io::Result<()> {
    let mut datagram = Vec::with_capacity(DATAGRAM_BYTES);
    while !decode(&datagram).any(|event| is_deletion(&event.payload)) {
        datagram.clear();
        match socket.async_io(Interest::READABLE, |socket| socket.recv(&mut datagram, 0)).await {
            Ok(_) => {}
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                // The kernel keeps dropping events until the socket is empty.
                while socket.get_ref().recv_from_full().is_ok() {}
                break;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn is_deletion(event: &NetlinkPayload<NetfilterMessage>) -> bool {
    let NetlinkPayload::InnerMessage(message) = event else { return false };
    matches!(message.inner, NetfilterMessageInner::NfTables(DeleteTable(_)))
}
