//! The simulated frameworks of the master fuzzer, and the calls that they send.

use mezzo_master_core::{Input, RequestId, StreamId};
use mezzo_proto::v1::scheduler::{Call, call};
use mezzo_proto::{decode_checked, raw, v1};
use prost::Message;

use super::{World, encoded};
use crate::plausible::{Tape, message};

const MAX_FRAMEWORKS: usize = 4;

#[derive(Default)]
pub(super) struct Framework {
    pub(super) stream: Option<StreamId>,
    pub(super) id: Option<v1::FrameworkId>,
    info: v1::FrameworkInfo,
    pub(super) offers: Vec<v1::Offer>,
}

impl World {
    /// Subscribes a new or known framework, with arbitrary optional fields.
    pub(super) fn subscribe(&mut self, tape: &mut Tape<'_>) {
        let index = tape.below(MAX_FRAMEWORKS);
        while self.frameworks.len() <= index {
            self.frameworks.push(Framework::default());
        }

        let valid_info = v1::FrameworkInfo {
            user: "nobody".to_owned(),
            name: "n".to_owned(),
            failover_timeout: Some(60.0),
            principal: Some(["p", "slow"][index % 2].to_owned()),
            ..v1::FrameworkInfo::default()
        };
        let framework = &self.frameworks[index];
        let mut info = match (tape.below(4), &framework.id) {
            (0 | 1, Some(_)) => framework.info.clone(),
            (2 | 3, _) => {
                let bytes = message(".mezzo.v1.FrameworkInfo", &self.dictionary, tape);
                decode_checked(&bytes).unwrap_or(valid_info)
            }
            _ => valid_info,
        };
        if tape.byte() < 224 {
            info.id = framework.id.clone();
        }

        let bytes = message(".mezzo.v1.scheduler.Call.Subscribe", &self.dictionary, tape);
        let mut subscribe: call::Subscribe = decode_checked(&bytes).unwrap_or_default();
        subscribe.framework_info = info.clone();
        let call = Call {
            framework_id: info.id.clone(),
            r#type: Some(call::Type::Subscribe as i32),
            subscribe: Some(Box::new(subscribe)),
            ..Call::default()
        };
        if mezzo_master_core::validation::scheduler_call(&call).is_err() {
            return;
        }

        let stream = StreamId(self.next_id());
        let old_stream = self.frameworks[index].stream.replace(stream);
        self.frameworks[index].info = info;
        self.frameworks[index].offers.clear();
        self.unanswered_streams.insert(stream);
        self.handle_input(Input::Subscribe { stream, call: Box::new(call), principal: None });
        if let Some(old_stream) = old_stream {
            self.handle_input(Input::StreamClosed { stream: old_stream });
        }
    }

    /// Sends an arbitrary scheduler call.
    pub(super) fn call(&mut self, tape: &mut Tape<'_>) {
        let index = tape.below(self.frameworks.len());
        self.add_offers_to_dictionary(index);
        let bytes = message(".mezzo.v1.scheduler.Call", &self.dictionary, tape);
        self.send_call(index, bytes, tape);
    }

    /// Accepts one of a framework's offers with arbitrary operations.
    pub(super) fn accept(&mut self, tape: &mut Tape<'_>) {
        let index = tape.below(self.frameworks.len());
        self.add_offers_to_dictionary(index);
        let Some(framework) = self.frameworks.get_mut(index) else { return };
        let Some(offer) = framework.offers.pop() else { return };

        // Make half of the ACCEPT calls valid launches. Random calls are rarely valid, and the
        // later steps need running tasks.
        let is_valid = tape.byte() < 128;
        let mut accept = if is_valid {
            call::Accept {
                operations: vec![plausible_launch(&offer, tape.below(6))],
                filters: Some(v1::Filters { refuse_seconds: Some(0.0) }),
                ..call::Accept::default()
            }
        } else {
            let bytes = message(".mezzo.v1.scheduler.Call.Accept", &self.dictionary, tape);
            let Ok(accept) = decode_checked::<call::Accept>(&bytes) else { return };
            accept
        };

        accept.offer_ids = vec![offer.id.clone()];
        for operation in &mut accept.operations {
            for task in operation.launch.iter_mut().flat_map(|launch| &mut launch.task_infos) {
                task.agent_id = offer.agent_id.clone();
            }
        }
        if !is_valid && tape.byte() < 144 {
            accept.operations.push(plausible_launch(&offer, tape.below(6)));
        }

        let call = Call {
            framework_id: framework.id.clone(),
            r#type: Some(call::Type::Accept as i32),
            accept: Some(accept),
            ..Call::default()
        };
        self.send_call(index, call.encode_to_vec(), tape);
    }

    fn send_call(&mut self, index: usize, bytes: Vec<u8>, tape: &mut Tape<'_>) {
        let Ok(mut call) = decode_checked::<Call>(&bytes) else { return };
        if call.r#type == Some(call::Type::Subscribe as i32) {
            return;
        }

        let framework = self.frameworks.get(index);
        if let Some(id) = framework.and_then(|f| f.id.clone())
            && tape.byte() < 240
        {
            call.framework_id = Some(id);
        }
        let stream = match tape.byte() {
            0..=239 => framework.and_then(|f| f.stream),
            240..=247 => Some(StreamId(0)),
            _ => None,
        };

        let task_infos = raw::task_infos(&bytes.into()).unwrap_or_default();
        let request = RequestId(self.next_id());
        self.pending_requests.insert(request);
        self.handle_input(Input::Call { request, stream, call: Box::new(call), task_infos });
    }

    /// Adds the ids of a framework's offers, and portions of the offered resources, to the
    /// dictionary. Generated calls prefer these values, so that they often refer to real offers.
    fn add_offers_to_dictionary(&mut self, index: usize) {
        let Some(framework) = self.frameworks.get(index) else { return };
        let offers: Vec<v1::OfferId> = framework.offers.iter().map(|o| o.id.clone()).collect();

        let mut pieces: Vec<v1::Resource> = Vec::new();
        for resource in framework.offers.iter().flat_map(|offer| &offer.resources).take(8) {
            pieces.push(resource.clone());
            for max_amount in [1.0, 0.25] {
                let mut piece = resource.clone();
                if let Some(scalar) = &mut piece.scalar {
                    scalar.value = scalar.value.min(max_amount);
                }
                pieces.push(piece);
            }

            let mut reserved = resource.clone();
            if let Some(scalar) = &mut reserved.scalar {
                scalar.value = scalar.value.min(1.0);
            }
            reserved.reservations.push(v1::resource::ReservationInfo {
                r#type: Some(v1::resource::reservation_info::Type::Dynamic as i32),
                role: Some("web".to_owned()),
                principal: framework.info.principal.clone(),
                ..Default::default()
            });

            let mut volume = reserved.clone();
            pieces.push(reserved);
            volume.disk = Some(Box::new(v1::resource::DiskInfo {
                persistence: Some(v1::resource::disk_info::Persistence {
                    id: "v".to_owned(),
                    principal: None,
                }),
                volume: Some(v1::Volume {
                    container_path: "data".to_owned(),
                    mode: v1::volume::Mode::Rw as i32,
                    ..Default::default()
                }),
                ..Default::default()
            }));
            if volume.name == "disk" {
                pieces.push(volume);
            }
        }

        let framework_ids: Vec<v1::FrameworkId> = framework.id.iter().cloned().collect();
        let id_texts = framework_ids.iter().map(|id| id.value.clone().into_bytes()).collect();
        self.dictionary.messages.insert(".mezzo.v1.OfferID", encoded(&offers));
        self.dictionary.messages.insert(".mezzo.v1.Resource", encoded(&pieces));
        self.dictionary.messages.insert(".mezzo.v1.FrameworkID", encoded(&framework_ids));
        self.dictionary.texts.insert("framework_id", id_texts);
    }
}

/// Builds a LAUNCH that is valid unless its task id is in use.
fn plausible_launch(offer: &v1::Offer, number: usize) -> v1::offer::Operation {
    let unreserved = offer.resources.iter().find(|r| r.name == "cpus" && r.reservations.is_empty());
    let cpus = unreserved.cloned().map(|mut resource| {
        resource.scalar = Some(v1::value::Scalar { value: 0.1 });
        resource
    });
    let command = v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() };
    let task = v1::TaskInfo {
        name: "n".to_owned(),
        task_id: v1::TaskId { value: format!("t{number}") },
        agent_id: offer.agent_id.clone(),
        resources: cpus.into_iter().collect(),
        command: Some(command),
        ..v1::TaskInfo::default()
    };

    v1::offer::Operation {
        r#type: Some(v1::offer::operation::Type::Launch as i32),
        launch: Some(v1::offer::operation::Launch { task_infos: vec![task] }),
        ..v1::offer::Operation::default()
    }
}
