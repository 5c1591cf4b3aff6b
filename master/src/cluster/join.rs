//! A master asks a cluster that is there already to let it in.

use std::time::Duration;

use mezzo_access::{Identity, ServerKind};
use mezzo_proto::storage::v1::MasterRecord;
use mezzo_proto::v1::master::masters_client::MastersClient;
use mezzo_proto::v1::master::{
    AddMasterRequest, ListMastersRequest, ListMastersResponse, MasterStatus,
};
use tokio::time::Instant;
use tonic::Status;

use crate::server::LEADER;

/// A cluster that is just electing its leader has one by then.
const PATIENCE: Duration = Duration::from_secs(30);
const CONNECT: Duration = Duration::from_secs(2);
const BETWEEN_ROUNDS: Duration = Duration::from_millis(100);

/// Why a master was not let in.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("none of {masters} answered within {} s; the last said: {last}", PATIENCE.as_secs())]
    Nobody { masters: String, last: String },
    #[error("{master} refused: {message}")]
    Refused { master: String, message: String },
    #[error(
        "this master is number {node_id}, which the cluster knows nothing of: it was taken out; delete its work \
         directory and let it join anew"
    )]
    Stranger { node_id: u64 },
    #[error(
        "the work directory holds the cluster '{found}', and these masters lead '{expected}'; name its own directory, or an \
         empty one"
    )]
    OtherCluster { found: String, expected: String },
    #[error(
        "master {node_id} runs at {address} already, and this is a copy of its work directory; delete it and let this \
         master join anew: two must not vote as one"
    )]
    Copy { node_id: u64, address: String },
}

/// What a master knows of itself that was let in before.
#[derive(Debug, Clone)]
pub(crate) struct Former {
    pub(crate) node_id: u64,
    /// Empty if it has learnt nothing of its cluster yet.
    pub(crate) cluster_id: String,
}

/// What a master that may come in has to know.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(crate) node_id: u64,
    /// All masters, with their numbers.
    pub(crate) masters: Vec<(u64, String)>,
}

/// Asks the leader, whom one of `masters` knows. `own` is what this master says of itself, `former` what it knows if it was let
/// in before.
pub(crate) async fn join(
    masters: &[String],
    identity: &Identity,
    own: &MasterRecord,
    former: Option<&Former>,
) -> Result<Joined, JoinError> {
    let until = Instant::now() + PATIENCE;
    let mut last = String::new();
    for round in 0.. {
        for master in masters {
            let mut address = master.clone();
            // Whoever does not lead names the leader; a chain of them would be a quarrel.
            for _ in 0..2 {
                match ask(round, &address, identity, own, former).await {
                    Ok(joined) => return joined,
                    Err(status) if is_final(&status) => {
                        let message = status.message().to_owned();
                        return Err(JoinError::Refused { master: address, message });
                    }
                    Err(status) => {
                        last = format!("{address}: {}", status.message());
                        let leader =
                            status.metadata().get(LEADER).and_then(|leader| leader.to_str().ok());
                        match leader {
                            Some(leader) => address = leader.to_owned(),
                            None => break,
                        }
                    }
                }
            }
        }
        if Instant::now() >= until {
            break;
        }
        tokio::time::sleep(BETWEEN_ROUNDS).await;
    }
    Err(JoinError::Nobody { masters: masters.join(","), last })
}

async fn ask(
    round: usize,
    address: &str,
    identity: &Identity,
    own: &MasterRecord,
    former: Option<&Former>,
) -> Result<Result<Joined, JoinError>, Status> {
    let endpoint = identity
        .endpoint_at(round, ServerKind::Master, address)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let channel = identity
        .connect(endpoint.connect_timeout(CONNECT))
        .await
        .map_err(|error| Status::unavailable(mezzo_telemetry::chain(&error).to_string()))?;
    let mut client = MastersClient::new(identity.on(channel));
    let Some(former) = former else {
        let MasterRecord { address, release, format, .. } = own.clone();
        let request = AddMasterRequest { address, release, format };
        let added = client.add(request).await?.into_inner();
        return Ok(Ok(Joined { node_id: added.node_id, masters: pairs(added.masters) }));
    };
    Ok(come_back(former, &own.address, client.list(ListMastersRequest {}).await?.into_inner()))
}

/// Whether the cluster knows this master, and no other one in its place.
fn come_back(
    former: &Former,
    own: &str,
    cluster: ListMastersResponse,
) -> Result<Joined, JoinError> {
    let Former { node_id, cluster_id } = former.clone();
    if !cluster_id.is_empty() && cluster_id != cluster.cluster_id {
        return Err(JoinError::OtherCluster { found: cluster_id, expected: cluster.cluster_id });
    }
    match cluster.masters.iter().find(|master| master.node_id == node_id) {
        None => Err(JoinError::Stranger { node_id }),
        Some(known) if known.active && known.address != own => {
            Err(JoinError::Copy { node_id, address: known.address.clone() })
        }
        Some(_) => Ok(Joined { node_id, masters: pairs(cluster.masters) }),
    }
}

fn pairs(masters: Vec<MasterStatus>) -> Vec<(u64, String)> {
    masters.into_iter().map(|master| (master.node_id, master.address)).collect()
}

/// Asking again would not help.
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
    fn who_comes_back_is_the_one_that_was_let_in() {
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
        let come = |node_id, cluster_id: &str, own: &str| {
            let former = Former { node_id, cluster_id: cluster_id.to_owned() };
            match come_back(&former, own, cluster.clone()) {
                Ok(joined) => joined.node_id.to_string(),
                Err(error) => error.to_string(),
            }
        };
        assert_eq!(come(2, "c", "b:1"), "2");
        assert_eq!(come(2, "", "b:1"), "2");
        assert_eq!(come(3, "c", "moved:1"), "3", "nobody is at its old address");
        assert!(come(4, "c", "d:1").contains("was taken out"));
        assert!(come(2, "x", "b:1").contains("holds the cluster 'x'"));
        assert!(come(2, "c", "copy:1").contains("master 2 runs at b:1 already"));
    }
}
