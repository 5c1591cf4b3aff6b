//! The gRPC service at which agents look up names and follow the cluster network.
//!
//! Lookups do not wait for a quorum: DNS answers are cached, so they are never linearizable.

use std::net::SocketAddr;

use futures::future::join_all;
use futures::stream::BoxStream;
use http::Extensions;
use mezzo_access::{Caller, SocketAddresses};
use mezzo_authorization::Action;
use mezzo_http_server::send_messages;
use mezzo_proto::internal::v1::names_server::Names;
use mezzo_proto::internal::v1::{
    Instance, LookupRequest, LookupResponse, WatchRequest, WatchResponse,
};
use mezzo_proto::v1::state::Port;
use tokio::net::lookup_host;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status, Streaming};

use super::scheduler_grpc::unavailable;
use super::{Context, network_watch};

/// Maximum size of a request; enough to send back the largest response as `cached`.
pub(super) const REQUEST_BYTES_MAX: usize = 2 << 20;

#[derive(Debug)]
pub(crate) struct Api {
    context: Context,
    /// Held while the masters' host names are resolved, so that agents cannot occupy all blocking
    /// threads.
    resolving: Mutex<()>,
}

impl Api {
    pub(crate) fn new(context: Context) -> Self {
        Self { context, resolving: Mutex::default() }
    }

    /// Returns this master. `local` is the address at which the agent has reached it.
    fn leader(&self, local: Option<SocketAddr>) -> Option<SocketAddr> {
        let address = self.context.master_info.address.as_ref()?;
        let advertised = SocketAddr::new(address.ip().parse().ok()?, address.port.try_into().ok()?);
        let is_routable = !advertised.ip().is_loopback() && !advertised.ip().is_unspecified();
        if is_routable { Some(advertised) } else { local.or(Some(advertised)) }
    }

    async fn masters(&self) -> Vec<SocketAddr> {
        let _resolving = self.resolving.lock().await;
        let masters = self.context.masters.all().into_values();
        let resolved = join_all(masters.map(|master| lookup_host(master.address))).await;
        resolved.into_iter().flatten().flatten().collect()
    }
}

fn authorize_agent(extensions: &Extensions) -> Result<(), Status> {
    let allowed = Caller::of(extensions).check(Action::RegisterAgents, None);
    allowed.map_err(|denied| Status::permission_denied(denied.to_string()))
}

#[tonic::async_trait]
impl Names for Api {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (_, extensions, _) = request.into_parts();
        authorize_agent(&extensions)?;
        Ok(send_messages(network_watch::open(self.context.clone(), extensions).await?))
    }

    async fn lookup(
        &self,
        request: Request<LookupRequest>,
    ) -> Result<Response<LookupResponse>, Status> {
        let (_, extensions, request) = request.into_parts();
        authorize_agent(&extensions)?;

        let local = extensions.get::<SocketAddresses>().map(|socket| socket.local);
        let masters = match (request.name.as_str(), request.framework.as_str()) {
            ("", "leader") => Vec::from_iter(self.leader(local)),
            ("", "master") => self.masters().await,
            _ => {
                let handle = self.context.handle_for(&request)?;
                return handle.look_up(request).await.map(Response::new).map_err(unavailable);
            }
        };

        let instances = masters.into_iter().map(|master| Instance {
            addresses: vec![master.ip().to_canonical().to_string()],
            ports: vec![Port { number: master.port().into(), ..Port::default() }],
            ..Instance::default()
        });
        Ok(Response::new(LookupResponse { instances: instances.collect(), ..Default::default() }))
    }
}
