//! The client of Docker's volume plugin protocol: JSON over HTTP on a Unix socket. It has no call
//! that deletes a volume.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::UnixStream;

use super::discovery::{DiscoveryError, find_socket};
use crate::isolators::BoxError;

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
/// Maximum size of a plugin's response.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A failed call to a plugin.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PluginError {
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error("could not connect to the plugin at {0}")]
    Connect(PathBuf, #[source] io::Error),
    #[error("the plugin gave no valid response to {call}")]
    NoResponse { call: &'static str, source: BoxError },
    #[error("the plugin refused {call}: {message}")]
    Refused { call: &'static str, message: String },
    #[error("the plugin is not a volume driver")]
    WrongKind,
}

impl PluginError {
    /// Returns whether the plugin may have carried out the call.
    pub(super) fn is_uncertain(&self) -> bool {
        matches!(self, PluginError::NoResponse { .. })
    }
}

/// The fields of all responses.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    #[serde(alias = "err")]
    err: Option<String>,
    #[serde(alias = "implements")]
    implements: Option<Vec<String>>,
    #[serde(alias = "mountpoint", alias = "MountPoint")]
    mountpoint: Option<PathBuf>,
    #[serde(alias = "volume")]
    volume: Option<Value>,
}

/// The address of a plugin. Each call makes a new connection, so the plugin may start late or
/// restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Plugin {
    pub(super) driver: String,
    /// Replaces the search for the driver's socket.
    pub(super) socket: Option<PathBuf>,
}

impl Plugin {
    pub(super) async fn activate(&self) -> Result<(), PluginError> {
        let kinds = self.call("Plugin.Activate", json!({})).await?.implements.unwrap_or_default();
        if kinds.iter().any(|kind| kind == "VolumeDriver") {
            Ok(())
        } else {
            Err(PluginError::WrongKind)
        }
    }

    pub(super) async fn create_if_missing(
        &self,
        name: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<(), PluginError> {
        if self.has_volume(name).await? {
            return Ok(());
        }

        let created =
            self.call("VolumeDriver.Create", json!({"Name": name, "Opts": options})).await;
        // Another launch may have created the volume meanwhile.
        if let Err(error) = created
            && !self.has_volume(name).await?
        {
            return Err(error);
        }
        Ok(())
    }

    async fn has_volume(&self, name: &str) -> Result<bool, PluginError> {
        match self.call("VolumeDriver.Get", json!({"Name": name})).await {
            Ok(response) => Ok(response.volume.is_some()),
            Err(PluginError::Refused { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the volume's path on the host.
    pub(super) async fn mount(&self, name: &str, id: &str) -> Result<PathBuf, PluginError> {
        let response = self.call("VolumeDriver.Mount", json!({"Name": name, "ID": id})).await?;
        Ok(response.mountpoint.unwrap_or_default())
    }

    pub(super) async fn unmount(&self, name: &str, id: &str) -> Result<(), PluginError> {
        self.call("VolumeDriver.Unmount", json!({"Name": name, "ID": id})).await?;
        Ok(())
    }

    async fn call(&self, call: &'static str, body: Value) -> Result<Response, PluginError> {
        let socket = match &self.socket {
            Some(socket) => socket.clone(),
            None => find_socket(Path::new("/"), &self.driver).await?,
        };
        let stream = UnixStream::connect(&socket).await;
        let stream = stream.map_err(|error| PluginError::Connect(socket, error))?;

        let no_response = |source| PluginError::NoResponse { call, source };
        let (status, body) = post(stream, call, body).await.map_err(no_response)?;
        let message = match serde_json::from_slice::<Option<Response>>(&body) {
            // Plugins report errors with any status.
            Ok(Some(Response { err: Some(message), .. })) if !message.is_empty() => message,
            _ if !status.is_success() => {
                format!("{status} {}", String::from_utf8_lossy(&body).trim())
            }
            Ok(response) => return Ok(response.unwrap_or_default()),
            Err(error) => return Err(no_response(error.into())),
        };
        Err(PluginError::Refused { call, message })
    }
}

async fn post(
    stream: UnixStream,
    call: &str,
    body: Value,
) -> Result<(StatusCode, Bytes), BoxError> {
    let request = Request::post(format!("/{call}"))
        .header(HOST, "plugin")
        .header(ACCEPT, MEDIA_TYPE)
        .header(CONTENT_TYPE, MEDIA_TYPE)
        .body(Full::new(Bytes::from(body.to_string())))?;
    let mut sender = mezzo_net::start_http1(stream).await?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    Ok((head.status, Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes()))
}
