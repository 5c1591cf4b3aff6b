//! `mezzo mark-agent-gone`.

use super::sole_copies;
use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{Failure, note};
use crate::output::machines::Machines;

pub(crate) async fn mark(global: &Global, agent: &str, force: bool) -> Result<(), Failure> {
    let master = global.connect().await?;
    let agent_id = find::only_agent_id(&master, agent).await?;
    sole_copies::confirm_loss(global, &master, &agent_id, force).await?;

    let name = Machines::fetch(global).await.of_agent(&agent_id.value).to_owned();
    master.mark_agent_gone(agent_id).await?;
    note(&format!("agent {name} is marked as gone and cannot come back"));
    Ok(())
}
