use std::time::Duration;

use mezzo_master_allocator::{AllocatorConfig, HierarchicalAllocator};
use mezzo_master_core::{Config, Effect, Input, LinkId, Master, Registry, RequestId, StreamId};
use mezzo_proto::internal::v1::AgentToMaster;
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::storage::v1::CommandBatch;
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::{Call, call};
use mezzo_proto::{decode_checked, raw};
use mezzo_types::Now;
use prost::Message;

use super::{pieces, seeds};

const NOW: Now = Now { mono_ns: 1_000_000_000, unix_ns: 1_700_000_000_000_000_000 };
/// Maximum number of messages per input, to keep each run fast.
const PIECES_MAX: usize = 64;

fn master(registry: &Registry) -> Master {
    let config = Config::new(v1::MasterInfo { id: "m".to_owned(), ..v1::MasterInfo::default() });
    let allocator = Box::new(HierarchicalAllocator::new(AllocatorConfig::default()));
    Master::recover(config, 2, registry, allocator, NOW)
}

/// Checks that a master recovers from an arbitrary log without panicking. Invariants are not
/// checked: an arbitrary log may be inconsistent, while a real log is written only by masters.
pub(super) fn records(data: &[u8]) {
    let mut registry = Registry::default();
    for (_, piece) in pieces(data).take(PIECES_MAX) {
        let Ok(batch) = CommandBatch::decode(piece) else { continue };
        for command in &batch.commands {
            registry.apply(command);
        }
    }

    let mut master = master(&registry);
    drain(&mut master, &mut registry);
    for seconds in [1, 100, 1000, 1_000_000] {
        master.handle_timeout(NOW.advanced(Duration::from_secs(seconds)));
        drain(&mut master, &mut registry);
    }
}

/// Checks that the master survives arbitrary messages from frameworks and agents, and that a new
/// leader can recover. The invariants must hold as long as agents describe themselves truthfully.
pub(super) fn inputs(data: &[u8]) {
    let mut registry = Registry::default();
    let mut master = self::master(&registry);
    let mut now = NOW;

    // Start with one registered agent and one subscribed framework.
    let registration =
        AgentToMaster::decode(seeds::register().as_slice()).expect("the seed input should decode");
    let link = LinkId(1);
    let stream = StreamId(2);
    master.handle(
        now,
        Input::AgentMessage {
            link,
            peer: Some([10, 0, 0, 1].into()),
            principal: None,
            message: Box::new(registration),
        },
    );
    let subscribe =
        Call::decode(seeds::subscribe().as_slice()).expect("the seed input should decode");
    let call = Box::new(subscribe);
    master.handle(now, Input::Subscribe { stream, call, principal: None });

    let mut framework = None;
    let mut checks_invariants = true;
    settle(&mut master, &mut registry);
    let mut next_id = 10;
    for (kind, piece) in pieces(data).take(PIECES_MAX) {
        framework = framework.or_else(|| registry.frameworks.keys().next().cloned());
        next_id += 1;
        match kind % 4 {
            0 => {
                now = now.advanced(Duration::from_millis(u64::from(kind) * 100));
                master.handle_timeout(now);
            }
            1 => {
                let Ok(message) = decode_checked::<AgentToMaster>(piece) else { continue };
                // Stop checking the invariants once a fuzzed registration is sent, because it can
                // legitimately break them. The master trusts a registration, even if its tasks use
                // more resources than the agent has.
                checks_invariants &= !matches!(&message.message, Some(ToMaster::Register(_)));
                let link = LinkId(1 + u64::from(kind / 4 % 2) * 100);
                master.handle(
                    now,
                    Input::AgentMessage {
                        link,
                        peer: Some([10, 0, 0, 1].into()),
                        principal: None,
                        message: Box::new(message),
                    },
                );
            }
            _ => {
                let Ok(mut call) = decode_checked::<Call>(piece) else { continue };
                if call.r#type == Some(call::Type::Subscribe as i32) {
                    let valid = mezzo_master_core::validation::scheduler_call(&call).is_ok();
                    if valid {
                        let stream = StreamId(next_id);
                        let call = Box::new(call);
                        master.handle(now, Input::Subscribe { stream, call, principal: None });
                    }
                } else {
                    if kind & 0x40 == 0 {
                        call.framework_id = framework.as_ref().map(Into::into);
                    }
                    if mezzo_master_core::validation::scheduler_call(&call).is_err() {
                        continue;
                    }

                    let bytes = bytes::Bytes::copy_from_slice(piece);
                    let task_infos = raw::task_infos(&bytes).unwrap_or_default();
                    let request = RequestId(next_id);
                    let call = Box::new(call);
                    let stream = Some(stream);
                    master.handle(now, Input::Call { request, stream, call, task_infos });
                }
            }
        }

        if checks_invariants {
            settle(&mut master, &mut registry);
        } else {
            drain(&mut master, &mut registry);
        }
    }

    // A new leader must be able to recover from the stored records.
    let mut successor = self::master(&registry);
    drain(&mut successor, &mut registry);
}

fn settle(master: &mut Master, registry: &mut Registry) {
    drain(master, registry);
    if let Err(violation) = master.check_invariants() {
        panic!("{violation}");
    }
}

fn drain(master: &mut Master, registry: &mut Registry) {
    while let Some(effect) = master.poll_effect() {
        if let Effect::Persist(command) = effect {
            registry.apply(&command);
        }
    }
}
