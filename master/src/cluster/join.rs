//! Joins this master to an existing cluster.

use std::time::Duration;

use mezzo_access::{Identity, ServerKind};
use mezzo_discovery::LEADER_METADATA;
use mezzo_master_core::{TooOld, check_supported};
use mezzo_proto::storage::v1::MasterRecord;
use mezzo_proto::v1::master::masters_client::MastersClient;
use mezzo_proto::v1::master::{
    AddMasterRequest, ListMastersRequest, ListMastersResponse, MasterStatus,
};
use tokio::time::Instant;
use tonic::Status;

/// Time to keep trying; long enough for an election to finish.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a master that is already a member looks for the leader.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Reason why a master could not join.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error(
        "could not reach the leading master through {masters} within {} s; last error: {last}",
        JOIN_TIMEOUT.as_secs()
    )]
    LeaderUnreachable { masters: String, last: String },
    #[error("the master at {master} refused the request to join: {message}")]
    Refused { master: String, message: String },
    #[error(transparent)]
    TooOld(TooOld),
    #[error(
        "this master (node id {node_id}) was removed from the cluster; delete its work directory \
         and join again, which loses only this master's outdated copy of the registry"
    )]
    NotMember { node_id: u64 },
    #[error(
        "the work directory holds the cluster '{found}', but the masters to join belong to \
         cluster '{expected}'; use a work directory of that cluster, or an empty directory"
    )]
    OtherCluster { found: String, expected: String },
    #[error(
        "this work directory is a copy of the work directory of master {node_id}, which already \
         runs at {address}; two masters must not share a node id, so delete the copy and join \
         again"
    )]
    Copy { node_id: u64, address: String },
}

/// Stored identity of a master that has joined before.
#[derive(Debug, Clone)]
pub(crate) struct StoredIdentity {
    pub(crate) node_id: u64,
    /// The id of the cluster that the master joined. Empty if the master has not received the
    /// registry yet.
    pub(crate) cluster_id: String,
    /// True once the master has received committed entries. It may be a voter before it has applied
    /// them.
    pub(crate) has_log: bool,
}

/// Result of a successful join.
#[derive(Debug)]
pub(crate) struct JoinOutcome {
    pub(crate) node_id: u64,
    /// Node ids and addresses of all masters.
    pub(crate) masters: Vec<(u64, String)>,
}

/// Finds the leader through `masters` and asks to join. `own_record` is this master's record;
/// `stored` is its stored identity if it has joined before.
pub(crate) async fn join(
    masters: &[String],
    identity: &Identity,
    own_record: &MasterRecord,
    stored: Option<&StoredIdentity>,
) -> Result<JoinOutcome, JoinError> {
    let asking = ask_leader(masters, identity, own_record, stored);
    let Some(member) = stored.filter(|stored| stored.has_log) else {
        return asking.await;
    };
    // After an outage of all masters, the election may need this member's vote. Its log lists the
    // other masters.
    tokio::time::timeout(REJOIN_TIMEOUT, asking).await.unwrap_or_else(|_| {
        tracing::info!("found no leader to join; starting with the stored list of masters");
        let node_id = member.node_id;
        Ok(JoinOutcome { node_id, masters: vec![(node_id, own_record.address.clone())] })
    })
}

async fn ask_leader(
    masters: &[String],
    identity: &Identity,
    own_record: &MasterRecord,
    stored: Option<&StoredIdentity>,
) -> Result<JoinOutcome, JoinError> {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let mut last_error = String::new();
    for round in 0.. {
        for master in masters {
            let mut address = master.clone();
            // Follow one redirect. A longer chain means that the masters disagree about the leader.
            for _ in 0..2 {
                match try_join(round, &address, identity, own_record, stored).await {
                    Ok(outcome) => return outcome,
                    Err(status) if is_final(&status) => {
                        let message = status.message().to_owned();
                        return Err(JoinError::Refused { master: address, message });
                    }
                    Err(status) => {
                        last_error = format!("{address}: {}", status.message());
                        let leader = status
                            .metadata()
                            .get(LEADER_METADATA)
                            .and_then(|leader| leader.to_str().ok());
                        match leader {
                            Some(leader) => address = leader.to_owned(),
                            None => break,
                        }
                    }
                }
            }
        }

        if Instant::now() >= deadline {
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Err(JoinError::LeaderUnreachable { masters: masters.join(","), last: last_error })
}

async fn try_join(
    round: usize,
    address: &str,
    identity: &Identity,
    own_record: &MasterRecord,
    stored: Option<&StoredIdentity>,
) -> Result<Result<JoinOutcome, JoinError>, Status> {
    let endpoint = identity
        .endpoint_for_attempt(round, ServerKind::Master, address)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let channel = identity
        .connect(endpoint.connect_timeout(CONNECT_TIMEOUT))
        .await
        .map_err(|error| Status::unavailable(mezzo_telemetry::chain(&error).to_string()))?;
    let mut client = MastersClient::new(identity.wrap(channel));

    let Some(stored) = stored else {
        // A failure of this call needs no handling, because the next call fails for the same cause.
        if let Ok(cluster) = client.list(ListMastersRequest {}).await
            && let Err(too_old) = check_supported(cluster.get_ref().format)
        {
            return Ok(Err(JoinError::TooOld(too_old)));
        }

        let MasterRecord { address, release, format, .. } = own_record.clone();
        let request = AddMasterRequest { address, release, format };
        let added = client.add(request).await?.into_inner();
        return Ok(Ok(JoinOutcome {
            node_id: added.node_id,
            masters: ids_and_addresses(added.masters),
        }));
    };

    Ok(rejoin(stored, &own_record.address, client.list(ListMastersRequest {}).await?.into_inner()))
}

/// Checks that a returning master is still a member and that no other master uses its node id.
fn rejoin(
    stored: &StoredIdentity,
    own_address: &str,
    cluster: ListMastersResponse,
) -> Result<JoinOutcome, JoinError> {
    let StoredIdentity { node_id, cluster_id, .. } = stored.clone();
    if !cluster_id.is_empty() && cluster_id != cluster.cluster_id {
        return Err(JoinError::OtherCluster { found: cluster_id, expected: cluster.cluster_id });
    }
    match cluster.masters.iter().find(|master| master.node_id == node_id) {
        None => Err(JoinError::NotMember { node_id }),
        Some(master) if master.active && master.address != own_address => {
            Err(JoinError::Copy { node_id, address: master.address.clone() })
        }
        Some(_) => Ok(JoinOutcome { node_id, masters: ids_and_addresses(cluster.masters) }),
    }
}

fn ids_and_addresses(masters: Vec<MasterStatus>) -> Vec<(u64, String)> {
    masters.into_iter().map(|master| (master.node_id, master.address)).collect()
}

/// Returns whether a retry would fail too.
fn is_final(status: &Status) -> bool {
    use tonic::Code::{
        FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated, Unimplemented,
    };
    matches!(
        status.code(),
        FailedPrecondition | InvalidArgument | PermissionDenied | Unauthenticated | Unimplemented
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejoin_checks_stored_identity() {
        let master = |node_id, address: &str, active| MasterStatus {
            node_id,
            address: address.to_owned(),
            active,
            ..MasterStatus::default()
        };
        let masters = vec![master(1, "a:1", true), master(2, "b:1", true), master(3, "c:1", false)];
        let cluster = ListMastersResponse {
            cluster_id: "c".to_owned(),
            masters,
            ..ListMastersResponse::default()
        };

        let try_rejoin = |node_id, cluster_id: &str, address: &str| {
            let stored =
                StoredIdentity { node_id, cluster_id: cluster_id.to_owned(), has_log: true };
            match rejoin(&stored, address, cluster.clone()) {
                Ok(joined) => joined.node_id.to_string(),
                Err(error) => error.to_string(),
            }
        };

        assert_eq!(try_rejoin(2, "c", "b:1"), "2");
        assert_eq!(try_rejoin(2, "", "b:1"), "2");
        assert_eq!(
            try_rejoin(3, "c", "moved:1"),
            "3",
            "the master should be able to change its address"
        );

        assert!(try_rejoin(4, "c", "d:1").contains("was removed"));
        assert!(try_rejoin(2, "x", "b:1").contains("holds the cluster 'x'"));
        assert!(try_rejoin(2, "c", "copy:1").contains("master 2, which already runs at b:1"));
    }
}
