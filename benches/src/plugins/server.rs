//! An agent plugin whose `Prepare`, `Isolate` and `Cleanup` do nothing.

use std::path::Path;

use anyhow::Result;
use futures::stream;
use mezzo_proto::plugin::v1::agent_plugin_server::{AgentPlugin, AgentPluginServer};
use mezzo_proto::plugin::v1::{self as api, Call, ContainerRequest};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

/// Label of the tasks for which `Isolate` never responds.
pub(super) const HANG: &str = "hang";

type Reply<T> = Result<Response<T>, Status>;

struct Plugin {
    hanging: watch::Sender<usize>,
}

/// Serves the plugin until the runtime ends. Returns the number of calls that hang.
pub(super) fn start(socket: &Path) -> Result<watch::Receiver<usize>> {
    let listener = UnixListener::bind(socket)?;
    let incoming = stream::poll_fn(move |context| {
        listener.poll_accept(context).map_ok(|(stream, _)| stream).map(Some)
    });
    let (hanging, count) = watch::channel(0);
    let service = AgentPluginServer::new(Plugin { hanging });
    tokio::spawn(Server::builder().serve_with_incoming(service, incoming));
    Ok(count)
}

fn empty<T: Default>() -> Reply<T> {
    Ok(Response::new(T::default()))
}

#[tonic::async_trait]
impl AgentPlugin for Plugin {
    type WatchStream = stream::Pending<Result<api::Limitation, Status>>;

    async fn describe(&self, _: Request<api::DescribeRequest>) -> Reply<api::DescribeResponse> {
        let calls = [Call::Prepare, Call::Isolate, Call::Cleanup].map(i32::from).into();
        Ok(Response::new(api::DescribeResponse { calls, ..Default::default() }))
    }

    async fn synchronize(
        &self,
        _: Request<api::SynchronizeRequest>,
    ) -> Reply<api::SynchronizeResponse> {
        empty()
    }

    async fn prepare(&self, _: Request<ContainerRequest>) -> Reply<api::PrepareResponse> {
        empty()
    }

    async fn isolate(&self, request: Request<ContainerRequest>) -> Reply<api::IsolateResponse> {
        if request.into_inner().container.unwrap_or_default().labels.contains_key(HANG) {
            self.hanging.send_modify(|count| *count += 1);
            return std::future::pending().await;
        }
        empty()
    }

    async fn attach(&self, _: Request<ContainerRequest>) -> Reply<api::AttachResponse> {
        empty()
    }

    async fn update(&self, _: Request<ContainerRequest>) -> Reply<api::UpdateResponse> {
        empty()
    }

    async fn watch(&self, _: Request<api::WatchLimitationsRequest>) -> Reply<Self::WatchStream> {
        Ok(Response::new(stream::pending()))
    }

    async fn cleanup(&self, _: Request<ContainerRequest>) -> Reply<api::CleanupResponse> {
        empty()
    }
}
