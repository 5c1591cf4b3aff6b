//! The gRPC service for listing, adding and removing masters, leadership transfer and backups.

use std::time::Duration;

use mezzo_access::{AuditGuard, Caller};
use mezzo_authorization::Action;
use mezzo_master_core::{Answer, OperatorCommand};
use mezzo_proto::storage::v1::MasterRecord;
use mezzo_proto::v1::master::masters_server::Masters as MastersApi;
use mezzo_proto::v1::master::{
    AddMasterRequest, AddMasterResponse, BackupRequest, HandOverRequest, HandOverResponse,
    ListMastersRequest, ListMastersResponse, MasterStatus, RemoveMasterRequest,
    RemoveMasterResponse,
};
use tonic::{Request, Response, Status};

use super::Context;
use super::backups::{BackupPieces, Backups};
use super::refusal::to_grpc;
use super::scheduler_grpc::unavailable;
use crate::cluster::addresses::Masters;
use crate::cluster::membership_requests::MembershipRequests;
use crate::flags::master_address;

/// Time to wait for a leadership transfer. Raft aborts it after the election timeout, at most two
/// seconds.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone)]
pub(crate) struct Api {
    context: Context,
    masters: Masters,
    membership: MembershipRequests,
    backups: Backups,
}

impl Api {
    pub(crate) fn new(context: Context) -> Self {
        let masters = context.masters.clone();
        let membership = context.membership.clone();
        Self { context, masters, membership, backups: Backups::default() }
    }

    async fn execute(&self, caller: &Caller, command: OperatorCommand) -> Result<Answer, Status> {
        let audit = AuditGuard::new(caller, format!("{command:?}"));
        let result = self.context.handle.execute(command).await.map_err(unavailable)?;
        self.membership.members_changed();
        audit.log_outcome(&result);
        result.map_err(to_grpc)
    }
}

/// Describes each master of the group.
pub(super) fn statuses(known: &Masters, membership: &MembershipRequests) -> Vec<MasterStatus> {
    let log = membership.status();
    let mut masters = known.all();
    for announced in known.announced_records() {
        if let Some(master) = masters.get_mut(&announced.node_id) {
            master.release = announced.release;
            master.format = announced.format;
        }
    }

    let describe = |master: MasterRecord| {
        let MasterRecord { node_id, address, release, format } = master;
        let peer = log.peers.iter().find(|peer| peer.node_id == node_id);
        let leads = log.leader == Some(node_id);
        MasterStatus {
            node_id,
            address,
            leads,
            votes: log.voters.contains(&node_id),
            active: leads || peer.is_some_and(|peer| peer.is_active),
            behind: match peer {
                Some(peer) => log.last_index.saturating_sub(peer.matched),
                None if leads => 0,
                None => log.last_index,
            },
            release,
            format,
        }
    };
    masters.into_values().map(describe).collect()
}

/// Returns the caller if it has the permission to change the membership and take backups.
fn authorize_manager<T>(request: &Request<T>) -> Result<Caller, Status> {
    let caller = Caller::of(request.extensions());
    let allowed = caller.check(Action::ManageMasters, None);
    allowed.map_err(|denied| Status::permission_denied(denied.to_string()))?;
    Ok(caller)
}

#[tonic::async_trait]
impl MastersApi for Api {
    type BackupStream = BackupPieces;

    async fn backup(
        &self,
        request: Request<BackupRequest>,
    ) -> Result<Response<BackupPieces>, Status> {
        let caller = authorize_manager(&request)?;
        AuditGuard::new(&caller, "BACKUP".to_owned()).log_outcome(&Ok::<_, Status>(()));
        self.context.handle.confirm().await.map_err(unavailable)?;
        let term = self.membership.status().term;
        self.backups.begin(self.context.store.clone(), term).map(Response::new)
    }

    async fn list(
        &self,
        _: Request<ListMastersRequest>,
    ) -> Result<Response<ListMastersResponse>, Status> {
        self.context.handle.confirm().await.map_err(unavailable)?;
        Ok(Response::new(ListMastersResponse {
            cluster_id: self.context.master_info.id.clone(),
            term: self.membership.status().term,
            masters: statuses(&self.masters, &self.membership),
            format: self.masters.format(),
        }))
    }

    async fn add(
        &self,
        request: Request<AddMasterRequest>,
    ) -> Result<Response<AddMasterResponse>, Status> {
        let caller = authorize_manager(&request)?;
        let AddMasterRequest { address, release, format } = request.into_inner();
        let address = master_address(&address).map_err(to_grpc)?;

        let record = MasterRecord { node_id: 0, address, release, format };
        let Answer::Master { node_id } =
            self.execute(&caller, OperatorCommand::AddMaster(record)).await?
        else {
            return Err(Status::internal("the new master was not assigned a node id"));
        };

        Ok(Response::new(AddMasterResponse {
            node_id,
            cluster_id: self.context.master_info.id.clone(),
            masters: statuses(&self.masters, &self.membership),
        }))
    }

    async fn remove(
        &self,
        request: Request<RemoveMasterRequest>,
    ) -> Result<Response<RemoveMasterResponse>, Status> {
        let caller = authorize_manager(&request)?;
        self.execute(&caller, OperatorCommand::RemoveMaster(request.into_inner().node_id)).await?;
        Ok(Response::new(RemoveMasterResponse {}))
    }

    async fn hand_over(
        &self,
        request: Request<HandOverRequest>,
    ) -> Result<Response<HandOverResponse>, Status> {
        let caller = authorize_manager(&request)?;
        let log = self.membership.status();
        let successor = match request.into_inner().node_id {
            0 => log
                .peers
                .iter()
                .filter(|peer| peer.is_voter && peer.is_active)
                .max_by_key(|peer| peer.matched)
                .map(|peer| peer.node_id)
                .ok_or_else(|| {
                    Status::failed_precondition(
                        "cannot hand over the leadership: no other voting master is responding",
                    )
                })?,
            node_id if log.leader == Some(node_id) => {
                return Ok(Response::new(HandOverResponse {}));
            }
            node_id => node_id,
        };

        let audit = AuditGuard::new(&caller, format!("HAND_OVER to master {successor}"));
        let refusal = self
            .membership
            .hand_over(successor)
            .map_err(|error| Status::unavailable(error.to_string()))?;

        // All arms are cancel-safe.
        let outcome = tokio::select! {
            () = self.context.handle.gone() => Ok(Response::new(HandOverResponse {})),
            Ok(reason) = refusal => Err(Status::failed_precondition(format!(
                "cannot hand over the leadership to master {successor}: {reason}"
            ))),
            () = tokio::time::sleep(TRANSFER_TIMEOUT) => {
                Err(Status::unavailable(format!(
                    "master {successor} did not take over the leadership in time; the leader \
                     is unchanged"
                )))
            }
        };
        audit.log_outcome(&outcome);
        outcome
    }
}
