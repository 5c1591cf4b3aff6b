//! The endpoint `/roles`, which has no counterpart among the calls.

use bytes::Bytes;

use super::{Backend, Master};
use crate::error::OperatorError;
use crate::http_api::{Client, Encoding, Peer};

impl Master {
    /// Returns the JSON document of `/roles`. Unlike GET_ROLES, it has the quota of each role, and
    /// the consumption without offers.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the master refuses the request or the connection is lost.
    pub async fn roles_json(&self) -> Result<Bytes, OperatorError> {
        let target = match &self.backend {
            Backend::Grpc(leader) => leader.target(),
            Backend::Http(client) => client.peer().target.clone(),
        };
        Client::get(Peer { target, encoding: Encoding::Json }, "/roles").await
    }
}
