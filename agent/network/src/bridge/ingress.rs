//! The filter through which packets enter the fast path.
//!
//! All links share one block of filters (`tc(8)`, `ingress_block`). A new link thus needs one
//! request, and a restarted agent replaces the program of all links with one request.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use netlink_packet_core::DefaultNla;
use netlink_packet_route::RouteNetlinkMessage::{NewQueueDiscipline, NewTrafficFilter};
use netlink_packet_route::tc::{
    TcAttribute, TcBpfFlags, TcFilterBpf, TcFilterBpfOption, TcHandle, TcHeader, TcOption,
};

use super::gateway::Gateway;
use super::shaping::message;
use crate::links::Links;
use crate::netlink::optional;

/// An attribute from `linux/rtnetlink.h`, for which the netlink crate has no type.
const TCA_INGRESS_BLOCK: u16 = 13;

/// Number of the block of slot 0, far from the small numbers that other programs choose.
const FIRST_BLOCK: u32 = 0x6d7a_0000;

/// The filters of one network. The kernel keeps them for as long as any link has joined.
#[derive(Clone, Copy)]
pub(super) struct IngressBlock(u32);

impl IngressBlock {
    pub(super) fn of(gateway: Gateway) -> Self {
        Self(FIRST_BLOCK + gateway.slot as u32)
    }

    /// Applies the filters to the packets that `link` receives, unless the link has filters
    /// already. This is fastest while the link is still down.
    pub(super) fn join(self, links: &mut Links, link: u32) -> io::Result<()> {
        let mut queue = message(link, TcHandle::INGRESS, "ingress", Vec::new());
        let block = DefaultNla::new(TCA_INGRESS_BLOCK, self.0.to_ne_bytes().into());
        queue.attributes.push(TcAttribute::Other(block));
        optional(libc::EEXIST, links.create(NewQueueDiscipline(queue))).map(drop)
    }

    /// Passes the IPv4 packets without a VLAN tag to `program`, in place of an earlier program.
    pub(super) fn set_program(self, links: &mut Links, program: BorrowedFd<'_>) -> io::Result<()> {
        const HANDLE: u32 = 1;
        const PRIORITY: u32 = 1;

        let options = vec![
            TcOption::Bpf(TcFilterBpfOption::ProgFd(program.as_raw_fd().cast_unsigned())),
            TcOption::Bpf(TcFilterBpfOption::Flags(TcBpfFlags::DirectAction)),
        ];
        let mut filter =
            message(TcHeader::TCM_IFINDEX_MAGIC_BLOCK, self.0.into(), TcFilterBpf::KIND, options);
        filter.header.handle = HANDLE.into();
        filter.header.info = (PRIORITY << 16) | u32::from((libc::ETH_P_IP as u16).to_be());
        links.replace(NewTrafficFilter(filter))
    }
}
