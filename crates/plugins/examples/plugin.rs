//! An example plugin that is both an authorizer and a secret resolver.
//!
//! Each line on stdin replaces the policy. The secret `greeting` is available to every role.
//!
//!     cargo run -p mezzo-plugins --example plugin /run/plugin.sock
//!     mezzo master --acls unix:///run/plugin.sock
//!     mezzo agent  --acls unix:///run/plugin.sock --secrets unix:///run/plugin.sock

use std::path::Path;
use std::pin::Pin;

use mezzo_proto::plugin::v1::authorizer_server::{Authorizer, AuthorizerServer};
use mezzo_proto::plugin::v1::secret_resolver_server::{SecretResolver, SecretResolverServer};
use mezzo_proto::plugin::v1::{Policy, ResolveRequest, ResolveResponse, WatchRequest};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio_stream::wrappers::{UnixListenerStream, WatchStream};
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, transport};

struct Plugin {
    policy: watch::Receiver<String>,
}

#[tonic::async_trait]
impl Authorizer for Plugin {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<Policy, Status>> + Send>>;

    async fn watch(
        &self,
        _request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        // Send the current policy, then every update.
        let policies = WatchStream::new(self.policy.clone());
        Ok(Response::new(Box::pin(policies.map(|acls| Ok(Policy { acls })))))
    }
}

#[tonic::async_trait]
impl SecretResolver for Plugin {
    async fn resolve(
        &self,
        request: Request<ResolveRequest>,
    ) -> Result<Response<ResolveResponse>, Status> {
        let ResolveRequest { name, role, .. } = request.into_inner();
        match name.as_str() {
            "greeting" => Ok(Response::new(ResolveResponse { value: "hello".into() })),
            _ => Err(Status::not_found(format!("role '{role}' has no secret '{name}'"))),
        }
    }
}

/// Serves until something fails.
pub async fn serve(
    socket: &Path,
    policy: watch::Receiver<String>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    // Remove the socket of a previous run.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListenerStream::new(UnixListener::bind(socket)?);
    transport::Server::builder()
        .add_service(AuthorizerServer::new(Plugin { policy: policy.clone() }))
        .add_service(SecretResolverServer::new(Plugin { policy }))
        .serve_with_incoming(listener)
        .await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let socket = std::env::args().nth(1).ok_or("usage: plugin SOCKET")?;
    let (sender, policy) = watch::channel("{}".to_owned());
    let stdin_sender = sender.clone();
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            stdin_sender.send_replace(line);
        }
    });
    serve(Path::new(&socket), policy).await
}
