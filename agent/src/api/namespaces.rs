//! The servers that a container reaches from its own network namespace: DNS and the executor API.
//!
//! The executor API listens on the namespace's loopback interface, so it works on every network,
//! and on an agent that listens only on the host's loopback. Its callers look local but are not
//! trusted: they always need a token, and the only other calls are those for nested containers.
//!
//! A v0 executor has no token, and can act only for the container that owns the namespace.

use std::net::{self, Ipv4Addr};

use futures::future::BoxFuture;
use mezzo_agent_containerizer::NamespaceKey;
use mezzo_agent_dns::TaskScope;
use mezzo_agent_network::{Attachment, DnsClients, Ipv4Net, Namespace, Services};
use mezzo_http_server::{ConnectionLimiter, PageRules, serve};
use mezzo_types::ContainerId;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;

use super::routes::executor_router;
use super::{Context, Drivers};
use crate::dns::DnsServer;

/// Serves the sockets that `mezzo-agent-network` opens for containers.
#[derive(Debug)]
pub(crate) struct NamespaceServices {
    dns: Option<DnsServer>,
    key: NamespaceKey,
    /// `None` during recovery, when connections wait in the listen queues.
    api: watch::Sender<Option<(Context, ConnectionLimiter)>>,
}

impl NamespaceServices {
    pub(crate) fn new(dns: Option<DnsServer>, key: NamespaceKey) -> Self {
        NamespaceServices { dns, key, api: watch::Sender::new(None) }
    }

    /// Starts answering executors. Their connections count towards the `limiter` of the agent's
    /// port.
    pub(crate) fn open(&self, context: Context, limiter: ConnectionLimiter) {
        self.api.send_replace(Some((context, limiter)));
    }

    /// Drops the context, which refers back to this value through the containerizer.
    pub(crate) fn close(&self) {
        self.api.send_replace(None);
    }
}

impl Services for NamespaceServices {
    fn serve_dns(
        &self,
        clients: DnsClients<'_>,
        udp: UdpSocket,
        tcp: TcpListener,
    ) -> BoxFuture<'static, ()> {
        match &self.dns {
            Some(dns) => dns.serve(&socket_name(clients), udp, tcp),
            None => Box::pin(async {}),
        }
    }

    fn has_dns(&self) -> bool {
        self.dns.is_some()
    }

    fn inherit_dns(&self, clients: DnsClients<'_>) -> Option<(net::UdpSocket, net::TcpListener)> {
        self.dns.as_ref()?.inherit(&socket_name(clients))
    }

    fn set_dns_ranges(&self, clients: DnsClients<'_>, ranges: Vec<Ipv4Net>) {
        if let Some(dns) = &self.dns {
            dns.task_ranges().insert(socket_name(clients), ranges);
        }
    }

    fn close_dns(&self, clients: DnsClients<'_>) {
        if let Some(dns) = &self.dns {
            dns.close(&socket_name(clients));
        }
    }

    fn add_dns_client(&self, role: &str, attachment: &Attachment) {
        let Some((dns, interface)) = self.dns.as_ref().zip(attachment.interfaces.first()) else {
            return;
        };
        let scope = TaskScope {
            role: role.to_owned(),
            domain: attachment.dns.search.first().cloned().unwrap_or_default(),
            segments: interface.segments.clone(),
            links: attachment.links.clone(),
            is_internal: interface.is_internal,
        };
        for address in attachment.addresses_v4() {
            dns.task_scopes().insert(address.into(), scope.clone());
        }
    }

    fn remove_dns_client(&self, attachment: &Attachment) {
        let Some(dns) = &self.dns else { return };
        for address in attachment.addresses_v4() {
            dns.task_scopes().remove(address.into());
        }
    }

    fn look_up_peers<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<Vec<Ipv4Addr>>> {
        Box::pin(async move { self.dns.as_ref()?.look_up_peers(name).await })
    }

    fn forget_dns_siblings(&self, name: &str) {
        if let Some(dns) = &self.dns {
            dns.forget_siblings(name);
        }
    }

    fn serve_api(
        &self,
        id: &str,
        listener: TcpListener,
        namespace: Namespace,
    ) -> BoxFuture<'static, ()> {
        let mut api = self.api.subscribe();
        let tokens = Some(self.key.tokens(id));
        let container = ContainerId::from(id);

        Box::pin(async move {
            let opened = api.wait_for(Option::is_some).await.ok().and_then(|api| api.clone());
            let Some((context, limiter)) = opened else { return };
            let limits = context.limits;
            let budget = context.budget.clone();
            let Ok(address) = listener.local_addr() else { return };

            let own_network = Some((container.clone(), namespace));
            let drivers = Drivers::start(&context, address, own_network, |id| *id == container);
            let router = drivers.wrap(executor_router(Context { tokens, ..context }));
            serve(listener, router, limits, limiter, budget, None, PageRules::default()).await;
        })
    }
}

/// Returns the name under which the launcher holds DNS sockets. The next version of the agent must
/// use the same names.
fn socket_name(clients: DnsClients<'_>) -> String {
    match clients {
        DnsClients::Bridge => "bridge".to_owned(),
        DnsClients::Cluster => "cluster".to_owned(),
        DnsClients::Container(id) => format!("container/{id}"),
    }
}
