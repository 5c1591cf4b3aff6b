//! `mezzo mark-agent-gone`.

use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{Failure, note};

pub(crate) async fn mark(global: &Global, agent: &str) -> Result<(), Failure> {
    let master = global.connect().await?;
    let agent_id = find::only_agent_id(&master, agent).await?;
    master.mark_agent_gone(agent_id.clone()).await?;
    note(&format!("agent {} is marked as gone and cannot come back", agent_id.value));
    Ok(())
}
