//! Machines that leave the cluster, or that are gone.

use std::convert::Infallible;
use std::time::Duration;

use axum::response::Response;
use mezzo_access::{AuditGuard, Caller, Fingerprint};
use mezzo_enrollment::api::LeaveRequest;
use mezzo_enrollment::{Intent, LeaveStep, Machine, Member};
use mezzo_telemetry::chain;
use tokio::time::sleep;

use super::{Authority, audited, json};
use crate::error::{AuthorityError, Result};
use crate::store::{Locked, now};
use crate::{Presence, quorum};

/// Interval for recording the machines that are gone. By default, the registry keeps a gone agent
/// for two weeks.
const NOTE_INTERVAL: Duration = Duration::from_mins(15);

impl Authority {
    pub(super) async fn leave(&self, caller: &Caller, request: LeaveRequest) -> Result<Response> {
        let key = request.proof.verify_intent(Intent::Leave);
        let key =
            key.ok_or(AuthorityError::Denied("a signed request to leave may remove a machine"))?;
        let key = key.fingerprint();
        let step = request.step;
        // A deposed leader would tell a newer machine that it is no member.
        self.leader.confirm().await?;
        let member = self.store.lock().await?.leaving_machine(key)?.clone();
        let audit = AuditGuard::new(caller, format!("LEAVE {} ({step:?})", member.machine.name));
        audited(audit, self.take_step(&member, key, step)).await
    }

    async fn take_step(
        &self,
        member: &Member,
        key: Fingerprint,
        step: LeaveStep,
    ) -> Result<Response> {
        if member.is_master() {
            let _turn = self.leaving_master.lock().await;
            quorum::check_without(&member.machine, &self.leader.master_statuses())?;
            if step >= LeaveStep::RemoveMaster {
                self.leader.remove_masters(&member.machine).await?;
            }
        }

        if step == LeaveStep::RemoveMachine {
            self.mark_agents_gone(member).await?;
            let records = self.store.lock().await?;
            let changes = records.depart(now(), &[records.leaving_machine(key)?])?;
            self.store.commit(records, changes).await?;
        }
        json(())
    }

    async fn mark_agents_gone(&self, member: &Member) -> Result<()> {
        let agents = self.leader.agents().await?;
        for (id, presence) in agents.of(member) {
            match presence {
                Presence::Connected => return Err(AuthorityError::AgentConnected(id.clone())),
                Presence::Absent => self.leader.mark_agent_gone(id).await?,
                Presence::Gone(_) => {}
            }
        }
        Ok(())
    }

    pub(super) async fn list_agents(&self, machine: &str) -> Result<Response> {
        let member = self.store.lock().await?.machine(machine)?.clone();
        let agents = self.leader.agents().await?;

        let mut own = agents.of(&member);
        own.retain(|(_, presence)| !matches!(presence, Presence::Gone(_)));
        let ids = Vec::from_iter(own.into_iter().map(|(id, _)| id));
        json(ids)
    }

    /// Removes the gone machines that have a name of `machine`.
    pub(super) async fn free_names(&self, machine: &Machine) -> Result<Locked> {
        let agents = self.leader.agents().await?;
        let records = self.store.lock().await?;
        let owners = records.gone_owners(machine, &agents)?;
        for owner in &owners {
            let gone = &owner.machine.name;
            let successor = &machine.name;
            tracing::info!(gone, successor, "removing a gone machine, and revoking its key");
        }
        let changes = records.depart(now(), &owners)?;
        self.store.commit(records, changes).await
    }

    pub(super) async fn keep_noting_gone(&self) -> Infallible {
        loop {
            sleep(NOTE_INTERVAL).await;
            if let Err(error) = self.note_gone().await {
                tracing::warn!(error = %chain(&error), "could not record the machines that are gone");
            }
        }
    }

    async fn note_gone(&self) -> Result<()> {
        let agents = self.leader.agents().await?;
        let records = self.store.lock().await?;
        let changes = records.note_gone(&agents);
        self.store.commit(records, changes).await.map(drop)
    }
}
