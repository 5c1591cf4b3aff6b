//! The advice for a wait that only the removal of an agent can end.

/// Returns the command that marks `agent` as gone, with a warning about the losses.
pub fn mark_gone_advice(agent: &str) -> String {
    format!(
        "run `mezzo mark-agent-gone {agent}`, which gives up its tasks, and the volumes of services on it"
    )
}
