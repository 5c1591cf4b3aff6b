//! The state of the master's plugins. A Mezzo extension that requires gRPC.

use super::Master;
use crate::error::OperatorError;
use crate::v1::plugins_client::PluginsClient;
use crate::v1::{ListPluginsRequest, PluginStatus};

impl Master {
    /// Returns the state of the master's plugins.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the caller lacks the permission `view_flags`, or the
    /// connection is lost.
    pub async fn plugins(&self) -> Result<Vec<PluginStatus>, OperatorError> {
        let leader = self.grpc("ListPlugins")?;
        let send =
            |channel| async { PluginsClient::new(channel).list(ListPluginsRequest {}).await };
        let answer = leader.call_leader(send).await;
        Ok(answer.map_err(|status| self.status_error("ListPlugins", status))?.into_inner().plugins)
    }
}
