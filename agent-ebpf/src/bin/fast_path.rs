//! Forwards packets between containers of the cluster network, past the host's routing and
//! nftables.
//!
//! The program takes a packet only if both of its addresses are in `HOPS`, and it has arrived on
//! the link of its source. All other packets continue to nftables, which alone denies and rejects.
//!
//! This is a separate object, because none of its maps may be pinned: the kernel empties `SWITCH`
//! when the agent ends, so no packet follows hops that are no longer updated.
#![no_std]
#![no_main]

use core::mem::offset_of;

use aya_ebpf::bindings::{BPF_F_NO_PREALLOC, TC_ACT_UNSPEC};
use aya_ebpf::helpers::generated::{bpf_check_mtu, bpf_redirect, bpf_redirect_peer};
use aya_ebpf::macros::{classifier, map};
use aya_ebpf::maps::lpm_trie::Key;
use aya_ebpf::maps::{LpmTrie, ProgramArray};
use aya_ebpf::programs::TcContext;
use mezzo_agent_ebpf_common::Hop;

/// Room for the 16,320 machines of the largest range, and for 1,021 containers.
const HOPS_MAX: u32 = 32_768;

const IPV4: u16 = 0x0800_u16.to_be();
const IPV4_WITHOUT_OPTIONS: u8 = 0x45;
/// The flag "more fragments", and the fragment's offset.
const FRAGMENT_BITS: u16 = 0x3fff_u16.to_be();
const TCP: u8 = 6;
const UDP: u8 = 17;

const ETHERNET_HEADER_BYTES: u32 = 14;
const IP_HEADER_BYTES: u32 = 20;
const UDP_HEADER_BYTES: u32 = 8;
/// Position in the frame of the byte whose upper half is the length of the TCP header, in words.
const TCP_DATA_OFFSET: usize = offset_of!(Headers, source_port) + 12;

#[map]
static HOPS: LpmTrie<[u8; 4], Hop> = LpmTrie::with_max_entries(HOPS_MAX, BPF_F_NO_PREALLOC);

/// Holds [`forward`] for as long as the agent keeps this map open.
#[map]
static SWITCH: ProgramArray = ProgramArray::with_max_entries(1, 0);

/// The start of a frame, in network byte order.
#[repr(C)]
struct Headers {
    destination_mac: [u8; 6],
    source_mac: [u8; 6],
    ether_type: u16,
    version_and_length: u8,
    type_of_service: u8,
    total_length: u16,
    identification: u16,
    fragment: u16,
    time_to_live: u8,
    protocol: u8,
    checksum: u16,
    source: [u8; 4],
    destination: [u8; 4],
    source_port: u16,
    destination_port: u16,
}

impl Headers {
    /// Returns whether a router would only count down the packet's time to live.
    #[inline(always)]
    fn is_ordinary(&self) -> bool {
        self.ether_type == IPV4
            && self.version_and_length == IPV4_WITHOUT_OPTIONS
            && self.fragment & FRAGMENT_BITS == 0
            && self.time_to_live > 1
    }

    /// Updates the checksum as in RFC 1624.
    #[inline(always)]
    fn decrement_time_to_live(&mut self) {
        let sum = u32::from(self.checksum) + u32::from(0x0100_u16.to_be());
        self.checksum = (sum + u32::from(sum >= 0xffff)) as u16;
        self.time_to_live -= 1;
    }
}

/// The filter of the links, which outlives the agent.
#[classifier]
pub fn enter(ctx: TcContext) -> i32 {
    // SAFETY: the context is the program's own. The call returns only if the map is empty.
    unsafe { SWITCH.tail_call(&ctx, 0) };
    TC_ACT_UNSPEC
}

#[classifier]
pub fn forward(ctx: TcContext) -> i32 {
    redirect(&ctx).unwrap_or(TC_ACT_UNSPEC)
}

/// Returns `None`, and leaves the packet unchanged, if the host must handle it.
#[inline(always)]
fn redirect(ctx: &TcContext) -> Option<i32> {
    let mut headers: Headers = ctx.load(0).ok()?;
    if !headers.is_ordinary() {
        return None;
    }

    let to = HOPS.get(Key::new(32, headers.destination))?;
    let from = HOPS.get(Key::new(32, headers.source))?;
    // SAFETY: the pointer refers to the program's context, which the verifier checks.
    let link = unsafe { (*ctx.skb.skb).ifindex };
    if from.link != link || to.link == link {
        return None;
    }

    let is_for_tunnel_port =
        headers.protocol == UDP && u16::from_be(headers.destination_port) == to.tunnel_port;
    if is_for_tunnel_port || segment_bytes(ctx, headers.protocol)? > mtu(ctx, to.link)? {
        return None;
    }

    headers.destination_mac = to.mac;
    headers.source_mac = from.mac;
    headers.decrement_time_to_live();
    ctx.store(0, &headers, 0).ok()?;
    Some(send(ctx, to))
}

/// Returns the size of the IP packet, or of its largest part if the kernel will segment it.
#[inline(always)]
fn segment_bytes(ctx: &TcContext, protocol: u8) -> Option<u32> {
    // SAFETY: the pointer refers to the program's context, which the verifier checks.
    let payload_bytes = unsafe { (*ctx.skb.skb).gso_size };
    if payload_bytes == 0 {
        return Some(ctx.len() - ETHERNET_HEADER_BYTES);
    }

    let header_bytes = match protocol {
        TCP => u32::from(ctx.load::<u8>(TCP_DATA_OFFSET).ok()? >> 4) * 4,
        UDP => UDP_HEADER_BYTES,
        _ => return None,
    };
    Some(IP_HEADER_BYTES + header_bytes + payload_bytes)
}

/// Returns `None` if `link` no longer exists. A link ends with its container, which can be long
/// before the agent removes the hop.
#[inline(always)]
fn mtu(ctx: &TcContext, link: u32) -> Option<u32> {
    let mut bytes = 0;
    // SAFETY: the context is the program's own, and the helper writes only to `bytes`.
    let status = unsafe { bpf_check_mtu(ctx.skb.skb.cast(), link, &raw mut bytes, 0, 0) };
    (status >= 0).then_some(bytes)
}

#[inline(always)]
fn send(ctx: &TcContext, to: &Hop) -> i32 {
    /// The priority that `tunnel.nft` demands of outer packets.
    const TUNNEL_PRIORITY: u32 = 0x6d7a_0000;

    // SAFETY: the pointer refers to the program's context, and the helpers take only integers.
    unsafe {
        if to.is_tunnel() {
            (*ctx.skb.skb).priority = TUNNEL_PRIORITY;
            bpf_redirect(to.link, 0) as i32
        } else {
            bpf_redirect_peer(to.link, 0) as i32
        }
    }
}

#[panic_handler]
fn panic(_info: &core::panic::PanicInfo) -> ! {
    // The verifier rejects any program that can reach this loop.
    loop {}
}

#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 4] = *b"GPL\0";
