//! Read-only copy of the operator settings: weights, quotas and maintenance.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_authorization::Action;
use mezzo_master_core::ViewChange;
use mezzo_proto::v1;
use mezzo_proto::v1::maintenance::{ClusterStatus, Schedule};
use mezzo_proto::v1::quota::{QuotaConfig, QuotaInfo, QuotaStatus};
use parking_lot::RwLock;

use mezzo_access::Caller;

/// The operator settings. Clones are cheap and share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct OperatorSettings {
    state: Arc<RwLock<State>>,
}

#[derive(Debug, Default)]
struct State {
    weights: BTreeMap<String, f64>,
    quotas: BTreeMap<String, QuotaConfig>,
    schedule: Schedule,
    status: ClusterStatus,
}

impl OperatorSettings {
    /// Applies a change if it concerns these settings.
    pub(crate) fn apply(&self, change: &ViewChange) {
        let write = || self.state.write();
        match change {
            ViewChange::Weights(weights) => write().weights = weights.clone(),
            ViewChange::Quotas(quotas) => write().quotas = quotas.clone(),
            ViewChange::Maintenance { schedule, status } => {
                let mut state = write();
                state.schedule = schedule.clone();
                state.status = status.clone();
            }
            _ => {}
        }
    }

    /// GET_WEIGHTS: the weights other than 1, for roles that the caller may see.
    pub(crate) fn weights(&self, caller: &Caller) -> Vec<v1::WeightInfo> {
        let weight = |(role, weight): (&String, &f64)| v1::WeightInfo {
            role: Some(role.clone()),
            weight: *weight,
        };
        let state = self.state.read();
        let visible =
            state.weights.iter().filter(|(role, _)| caller.may(Action::ViewRoles, Some(role)));
        visible.map(weight).collect()
    }

    /// GET_QUOTA, in both the current and the deprecated format.
    #[expect(deprecated, reason = "old clients read the old form")]
    pub(crate) fn quotas(&self, caller: &Caller) -> QuotaStatus {
        let state = self.state.read();
        let visible = state.quotas.values();
        let visible = visible.filter(|quota| caller.may(Action::GetQuotas, Some(&quota.role)));
        let configs: Vec<QuotaConfig> = visible.cloned().collect();
        QuotaStatus { infos: configs.iter().map(legacy_quota_info).collect(), configs }
    }

    /// GET_MAINTENANCE_SCHEDULE: empty if the caller lacks the permission, as in Mesos.
    pub(crate) fn schedule(&self, caller: &Caller) -> Schedule {
        let is_visible = caller.may(Action::GetMaintenanceSchedules, None);
        if is_visible { self.state.read().schedule.clone() } else { Schedule::default() }
    }

    /// GET_MAINTENANCE_STATUS: empty if the caller lacks the permission.
    pub(crate) fn maintenance_status(&self, caller: &Caller) -> ClusterStatus {
        let is_visible = caller.may(Action::GetMaintenanceStatuses, None);
        if is_visible { self.state.read().status.clone() } else { ClusterStatus::default() }
    }
}

fn legacy_quota_info(config: &QuotaConfig) -> QuotaInfo {
    let guarantee = config.guarantees.iter().map(|(name, scalar)| v1::Resource {
        name: name.clone(),
        r#type: v1::value::Type::Scalar as i32,
        scalar: Some(*scalar),
        ..v1::Resource::default()
    });
    QuotaInfo { role: Some(config.role.clone()), guarantee: guarantee.collect(), principal: None }
}
