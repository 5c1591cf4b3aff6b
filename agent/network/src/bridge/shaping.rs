//! Bandwidth limits: token bucket filters (`tc-tbf(8)`) on the host, where a container cannot
//! remove them.
//!
//! A link can queue only the packets that it sends. The packets from a container therefore take a
//! detour through an ifb link, which sends them back to the place that they came from.

use std::io;

use netlink_packet_core::DefaultNla;
use netlink_packet_route::RouteNetlinkMessage::{NewQueueDiscipline, NewTrafficFilter};
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo};
use netlink_packet_route::tc::{
    TcAction, TcActionAttribute, TcActionMirror, TcActionMirrorOption, TcActionOption,
    TcActionType, TcAttribute, TcFilterU32, TcFilterU32Option, TcHandle, TcMessage, TcMirror,
    TcMirrorActionType, TcOption, TcU32Selector, TcU32SelectorFlags,
};

use crate::links::Links;
use crate::{Bandwidth, sysctl};

/// Traffic that may pass at once after a pause, as time at the full rate.
const BURST_MS: u64 = 10;
/// Lower bound of burst and queue. TCP needs room for some twenty packets to reach the rate.
const MIN_BYTES: u64 = 32 << 10;
/// Traffic that may wait in addition to a burst. Further packets are dropped.
const QUEUE_MS: u64 = 50;
/// Upper bound of burst and queue, because queued packets use the host's memory.
const MAX_BYTES: u64 = 16 << 20;

// From `linux/pkt_sched.h`. The netlink crate has no types for this queueing discipline.
const TCA_TBF_PARMS: u16 = 1;
const TCA_TBF_RATE64: u16 = 4;
const TCA_TBF_BURST: u16 = 6;
const TC_LINKLAYER_ETHERNET: u8 = 1;

const INGRESS_HANDLE: TcHandle = TcHandle { major: 0xffff, minor: 0 };

/// Applies `bandwidth` to the host's end of a veth pair. This is fastest while that link is still
/// down.
pub(super) fn limit(
    links: &mut Links,
    veth: u32,
    ifb_name: &str,
    bandwidth: Bandwidth,
) -> io::Result<()> {
    if let Some(rate) = bandwidth.inbound_bytes_per_second {
        links.create(NewQueueDiscipline(token_bucket(veth, rate.get())))?;
    }

    if let Some(rate) = bandwidth.outbound_bytes_per_second {
        let ifb =
            links.add(ifb_name, &[LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Ifb)])])?;
        links.create(NewQueueDiscipline(token_bucket(ifb, rate.get())))?;
        sysctl::set_ipv6(ifb_name, false)?;
        links.set_flags(ifb_name, LinkFlags::Up)?;

        links.create(NewQueueDiscipline(message(
            veth,
            TcHandle::INGRESS,
            "ingress",
            Vec::new(),
        )))?;
        links.create(NewTrafficFilter(redirect(veth, ifb)))?;
    }
    Ok(())
}

/// Returns the size of the token bucket for a rate.
pub(crate) fn burst_bytes(bytes_per_second: u64) -> u32 {
    bytes_in(BURST_MS, bytes_per_second)
}

fn bytes_in(ms: u64, bytes_per_second: u64) -> u32 {
    (bytes_per_second / 1000 * ms).clamp(MIN_BYTES, MAX_BYTES) as u32
}

fn token_bucket(link: u32, bytes_per_second: u64) -> TcMessage {
    let burst = burst_bytes(bytes_per_second);
    let limit = burst + bytes_in(QUEUE_MS, bytes_per_second);

    // The fields `rate.linklayer`, `rate.rate` and `limit` of `struct tc_tbf_qopt`.
    let mut parameters = vec![0; 36];
    parameters[1] = TC_LINKLAYER_ETHERNET;
    parameters[8..12]
        .copy_from_slice(&u32::try_from(bytes_per_second).unwrap_or(u32::MAX).to_ne_bytes());
    parameters[24..28].copy_from_slice(&limit.to_ne_bytes());

    let options = [
        DefaultNla::new(TCA_TBF_PARMS, parameters),
        DefaultNla::new(TCA_TBF_RATE64, bytes_per_second.to_ne_bytes().into()),
        DefaultNla::new(TCA_TBF_BURST, burst.to_ne_bytes().into()),
    ];
    message(link, TcHandle::ROOT, "tbf", options.map(TcOption::Other).into())
}

/// Returns a filter that makes link `to` send every frame that link `from` receives.
fn redirect(from: u32, to: u32) -> TcMessage {
    let mut mirror = TcMirror::default();
    mirror.generic.action = TcActionType::Stolen;
    mirror.eaction = TcMirrorActionType::EgressRedir;
    mirror.ifindex = to;

    let mut action = TcAction::default();
    action.attributes = vec![
        TcActionAttribute::Kind(TcActionMirror::KIND.to_owned()),
        TcActionAttribute::Options(vec![TcActionOption::Mirror(TcActionMirrorOption::Parms(
            mirror,
        ))]),
    ];

    let mut match_all = TcU32Selector::default();
    match_all.flags = TcU32SelectorFlags::Terminal;
    let options = [TcFilterU32Option::Selector(match_all), TcFilterU32Option::Action(vec![action])];
    let mut filter =
        message(from, INGRESS_HANDLE, TcFilterU32::KIND, options.map(TcOption::U32).into());
    filter.header.info = (libc::ETH_P_ALL as u16).to_be().into();
    filter
}

pub(super) fn message(
    link: u32,
    parent: TcHandle,
    kind: &str,
    options: Vec<TcOption>,
) -> TcMessage {
    let mut message = TcMessage::with_index(link.cast_signed());
    message.header.parent = parent;
    message.attributes = vec![TcAttribute::Kind(kind.to_owned()), TcAttribute::Options(options)];
    message
}
