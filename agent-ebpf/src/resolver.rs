//! Leads 127.0.0.11:53, where Docker has its DNS server, to the agent's server.

use aya_ebpf::EbpfContext;
use aya_ebpf::helpers::generated::bpf_get_netns_cookie;
use aya_ebpf::programs::SockAddrContext;

use crate::backends::Endpoint;
use crate::maps::RESOLVERS;
use crate::scope;

const DOCKER_RESOLVER: Endpoint =
    Endpoint { address: u32::from_ne_bytes([127, 0, 0, 11]), port: 53_u16.to_be() };

/// Returns the current task's DNS server, if `requested` stands for it.
#[inline(always)]
pub fn translate(ctx: &SockAddrContext, requested: Endpoint) -> Option<Endpoint> {
    if requested != DOCKER_RESOLVER {
        return None;
    }

    let resolver = RESOLVERS.get_ptr(scope::of_current())?;
    // SAFETY: the pointer refers to a map value, and the context is the program's own.
    let (resolver, namespace) = unsafe { (*resolver, bpf_get_netns_cookie(ctx.as_ptr())) };
    // The containers of a Docker inside the task keep their own server.
    (namespace == resolver.namespace).then_some(Endpoint { address: resolver.address, ..requested })
}
