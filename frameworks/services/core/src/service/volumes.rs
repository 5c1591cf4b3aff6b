//! Follows the creation, destruction and loss of volumes.

use mezzo_proto::v1::{self, OperationState};

use super::Service;
use super::supervision::CRASH_BACKOFF;
use crate::context::Context;
use crate::ids::{OperationId, VolumeId, VolumeOperation};
use crate::node::{Stage, Volume};

impl Service {
    pub(crate) fn operation_updated(
        &mut self,
        id: OperationId,
        status: &v1::OperationStatus,
        cx: &Context,
    ) {
        use OperationState::*;

        let Some(volume) = self.volume_mut(id.volume) else { return };
        let is_awaited = volume.stage == Stage::Requested;
        let is_on_agent = status.agent_id == Some(volume.agent.id.to_proto());
        match (id.operation, status.state()) {
            (_, OperationGoneByOperator) if is_on_agent => self.volume_lost(id.volume),
            (VolumeOperation::Destroy, OperationFinished) => {
                self.doomed.retain(|volume| volume.id != id.volume);
            }
            (VolumeOperation::Create, OperationFinished) if is_awaited => {
                volume.stage = Stage::Created;
            }
            (
                VolumeOperation::Create,
                OperationFailed | OperationError | OperationDropped | OperationUnknown,
            ) if is_awaited => self.creation_failed(id.volume, status.message(), cx),
            _ => {}
        }
    }

    fn creation_failed(&mut self, id: VolumeId, cause: &str, cx: &Context) {
        if let Some(node) = self.nodes.values_mut().find(|node| node.has_volume(id)) {
            node.message = format!("could not create a volume: {cause}");
            node.backoff.fail(cx.now, &CRASH_BACKOFF);
        }
        self.volume_lost(id);
    }

    pub(super) fn volume_lost(&mut self, id: VolumeId) {
        let Some(volume) = self.volume_mut(id) else { return };
        if volume.is_lost {
            return;
        }

        volume.is_lost = true;
        for node in self.nodes.values_mut() {
            node.volume.take_if(|volume| volume.id == id && volume.stage == Stage::Requested);
            node.replacement.take_if(|volume| volume.id == id);
        }
        if !self.is_deleted() {
            self.plan_lost_nodes(|node| node.has_volume(id));
        }
    }

    fn volume_mut(&mut self, id: VolumeId) -> Option<&mut Volume> {
        let nodes = self.nodes.values_mut();
        let of_nodes = nodes.flat_map(|node| {
            node.volume.iter_mut().chain(&mut node.replacement).chain(&mut node.retired)
        });
        of_nodes.chain(&mut self.doomed).find(|volume| volume.id == id)
    }
}
