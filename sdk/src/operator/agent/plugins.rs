//! The state of the agent's plugins. A Mezzo extension that requires gRPC.

use super::Agent;
use crate::error::OperatorError;
use crate::v1::plugins_client::PluginsClient;
use crate::v1::{ListPluginsRequest, PluginStatus};

impl Agent {
    /// Returns the state of the agent's plugins.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the caller lacks the permission `view_flags`, or the
    /// connection is lost.
    pub async fn plugins(&self) -> Result<Vec<PluginStatus>, OperatorError> {
        let answer =
            PluginsClient::new(self.channel("ListPlugins")?).list(ListPluginsRequest {}).await;
        Ok(answer.map_err(|status| self.status_error("ListPlugins", status))?.into_inner().plugins)
    }
}
