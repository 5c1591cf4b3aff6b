//! `mezzo mark-agent-gone`.

use mezzo_sdk::Master;
use mezzo_sdk::v1::AgentId;

use crate::app::SoleCopies;
use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{Failure, note};

pub(crate) async fn mark(global: &Global, agent: &str, force: bool) -> Result<(), Failure> {
    let master = global.connect().await?;
    let agent_id = find::only_agent_id(&master, agent).await?;
    check_images(global, &master, &agent_id, force).await?;

    master.mark_agent_gone(agent_id.clone()).await?;
    note(&format!("agent {} is marked as gone and cannot come back", agent_id.value));
    Ok(())
}

/// Checks that the cluster keeps its built images without this agent.
pub(super) async fn check_images(
    global: &Global,
    master: &Master,
    agent_id: &AgentId,
    force: bool,
) -> Result<(), Failure> {
    let copies = SoleCopies::find(global, master, &agent_id.value).await;
    copies.map_or(Ok(()), |copies| copies.check_loss(force))
}
