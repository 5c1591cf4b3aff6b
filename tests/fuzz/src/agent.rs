use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_agent_container::{CheckKind, CheckOutcome, CommandExit, ContainerEvent, ObservedState};
use mezzo_agent_core::{
    Checkpoint, Config, Core, Effect, ExecutorStreamId, Input, LinkId, RequestId,
};
use mezzo_proto::internal::v1::MasterToAgent;
use mezzo_proto::storage::v1::{
    AgentIdentity, ContainerRecord, ExecutorRecord, LastLaunch, TaskRecord,
};
use mezzo_proto::v1;
use mezzo_proto::v1::executor;
use mezzo_types::{ContainerId, Now};
use prost::Message;

use super::pieces;

const NOW: Now = Now { mono_ns: 1_000_000_000, unix_ns: 1_700_000_000_000_000_000 };

fn config() -> Config {
    let info = v1::AgentInfo { hostname: "host".into(), ..v1::AgentInfo::default() };
    Config::new(info, "0.1.0", "boot", "10.0.0.1")
}

/// Checks that recovery from arbitrary checkpoint records either succeeds or returns an error, but
/// never panics. The agent's invariants are not checked, because fuzzed records may contradict each
/// other. Real records do so only after disk corruption, which the store detects.
pub(super) fn records(data: &[u8]) {
    let mut checkpoint = Checkpoint::default();
    let mut observed = BTreeMap::new();
    for (kind, piece) in pieces(data) {
        match kind % 5 {
            4 => checkpoint.executors.extend(ExecutorRecord::decode(piece)),
            0 => checkpoint.identity = AgentIdentity::decode(piece).ok(),
            1 => {
                let last = LastLaunch::decode(piece).unwrap_or_default();
                checkpoint.last_launch = last.position.unwrap_or_default();
            }
            2 => checkpoint.tasks.extend(TaskRecord::decode(piece)),
            _ => {
                let Ok(record) = ContainerRecord::decode(piece) else { continue };
                let state = match kind / 5 % 4 {
                    0 => ObservedState::NotStarted,
                    1 => ObservedState::Running { pid: 7, start_time_ticks: 9, limitation: None },
                    2 => ObservedState::Ended { exit: CommandExit::Unknown, limitation: None },
                    _ => ObservedState::Ended { exit: CommandExit::Status(256), limitation: None },
                };
                observed.insert(ContainerId::from(record.container_id.as_str()), state);
                checkpoint.containers.push(record);
            }
        }
    }

    if let Ok(mut core) = Core::recover(NOW, config(), checkpoint, &observed, [1, 2]) {
        drain(&mut core);
        let later = NOW.advanced(Duration::from_secs(1000));
        core.handle(later, Input::LinkUp { link: LinkId(1) });
        core.handle_timeout(later);
        drain(&mut core);
    }
}

/// Checks that the agent's invariants hold after arbitrary messages from a master.
pub(super) fn messages(data: &[u8]) {
    let checkpoint = Checkpoint::default();
    let recovered = Core::recover(NOW, config(), checkpoint, &BTreeMap::new(), [1, 2]);
    let mut core = recovered.expect("recovery without records should succeed");
    let mut now = NOW;
    let link = LinkId(1);
    core.handle(now, Input::LinkUp { link });
    let mut containers = settle(&mut core);

    for (kind, piece) in pieces(data) {
        let container = containers.last().cloned();
        match (kind % 8, container) {
            (0, _) => {
                now = now.advanced(Duration::from_millis(u64::from(kind) * 1000));
                core.handle_timeout(now);
            }
            (1, Some(container)) => {
                core.handle(
                    now,
                    Input::Container(ContainerEvent::Started {
                        container,
                        pid: 42,
                        start_time_ticks: 4,
                    }),
                );
            }
            (2, Some(container)) => {
                let exit = CommandExit::Status(i32::from(kind) << 8);
                core.handle(now, Input::Container(ContainerEvent::Exited { container, exit }));
            }
            (3, Some(container)) => {
                core.handle(now, Input::Container(ContainerEvent::Destroyed { container }));
            }
            (6, Some(container)) => {
                let outcome = match piece.len() % 4 {
                    0 => CheckOutcome::Connected(kind < 128),
                    1 => CheckOutcome::Exited(i32::from(kind / 128)),
                    2 => CheckOutcome::Failed("it took too long".to_owned()),
                    _ => CheckOutcome::Unavailable("no launcher".to_owned()),
                };
                let kind = CheckKind::PERIODIC[usize::from(kind / 8 % 2)];
                core.handle(
                    now,
                    Input::Container(ContainerEvent::Checked { container, kind, outcome }),
                );
            }
            (4, _) => {
                let Ok(call) = executor::Call::decode(piece) else { continue };
                if mezzo_agent_core::validate_call(&call).is_ok() {
                    let request = RequestId(1);
                    let stream = Some(ExecutorStreamId(u64::from(kind)));
                    core.handle(
                        now,
                        Input::ExecutorCall {
                            request,
                            stream,
                            container: None,
                            upid: None,
                            call: Box::new(call),
                        },
                    );
                }
            }
            (5, _) => core.handle(now, Input::ExecutorGone { stream: ExecutorStreamId(4) }),
            _ => {
                let Ok(message) = MasterToAgent::decode(piece) else { continue };
                core.handle(now, Input::Master { link, message: Box::new(message) });
            }
        }
        containers.extend(settle(&mut core));
    }
}

fn settle(core: &mut Core) -> Vec<ContainerId> {
    if let Err(violation) = core.check_invariants() {
        panic!("{violation}");
    }
    drain(core)
}

/// Takes all pending effects from the agent's state machine, and returns the containers that it
/// asks to launch.
fn drain(core: &mut Core) -> Vec<ContainerId> {
    let mut launched = Vec::new();
    while let Some(effect) = core.poll_effect() {
        if let Effect::Launch { spec, .. } = effect {
            launched.push(spec.container_id.clone());
        }
    }
    launched
}
