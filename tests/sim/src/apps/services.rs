//! Random requests about services.

use mezzo_harms::HarmKind;
use mezzo_services_core::api::{
    Changes, NewNodes, NodeAction, NodeSelection, NodeState, PackageSource, PlanAction,
};
use mezzo_services_core::{Command, Error, Scheduler, Values};

use super::rules::Rules;
use super::scheduler::{self, SchedulerId, now};
use crate::rng::Rng;
use crate::world::World;

const MANIFEST: &str = include_str!("package.yaml");

/// A request about one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceAction {
    /// Creates a service, or revives a deleted service with its data.
    Create,
    Update,
    Resize,
    RollBack,
    AddNode,
    Node(NodeAction),
    Run,
    Plan(PlanAction),
    Adopt,
    Delete,
    DeleteData,
}

impl ServiceAction {
    /// Returns the API's answer, or `None` if no scheduler is subscribed or no service suits.
    pub(super) fn perform(self, world: &mut World, rng: &mut Rng) -> Option<Result<(), Error>> {
        let request = |scheduler: &mut scheduler::Scheduler, world: &mut World| {
            let scheduler::Scheduler::Services(core) = scheduler else { return None };
            if !core.is_subscribed() {
                return None;
            }

            let name = self.choose_service(core, rng)?;
            let command = self.command(&name, core, world, rng)?;
            world.note(format_args!("a user tries {self:?} on {name}"));
            Some(submit(&name, &command, core, world, rng))
        };
        world.with_shell(SchedulerId::Services, |shell, world| shell.round(world, request))?
    }

    fn choose_service(self, core: &Scheduler, rng: &mut Rng) -> Option<String> {
        let mut names = Vec::from_iter(core.names());
        names.retain(|name| match (self, core.service(name)) {
            (_, Err(_)) => self == Self::Delete,
            (Self::Create, Ok(service)) => service.is_deleted(),
            (Self::Adopt, Ok(service)) => core.status(service).held,
            (_, Ok(service)) => self == Self::DeleteData || !service.is_deleted(),
        });

        match rng.pick(&names) {
            None if self == Self::Create => Some(format!("s{}", rng.below(1_000_000))),
            name => name.map(ToString::to_string),
        }
    }

    fn command(
        self,
        name: &str,
        core: &Scheduler,
        world: &World,
        rng: &mut Rng,
    ) -> Option<Command> {
        let force = rng.chance(30);
        let value = |name: &str, number: u64| Values::from([(name.to_owned(), number.into())]);
        let update = |parameters| Command::Update(Changes { parameters, ..Changes::default() });

        Some(match self {
            Self::Create => Command::Create(creation()),
            Self::Update => update(value("version", rng.below(100))),
            Self::Resize => update(value(rng.choose(&["mem", "disk"]), rng.between(64, 256))),
            Self::RollBack => Command::Rollback,
            Self::AddNode => {
                Command::AddNodes(NewNodes { r#type: "data".to_owned(), ..NewNodes::default() })
            }
            Self::Node(action) => {
                let mut status = core.status(core.service(name).ok()?);
                if action == NodeAction::Start {
                    status.nodes.retain(|node| node.state == NodeState::Stopped);
                }
                let nodes = vec![rng.pick(&status.nodes)?.name.clone()];
                let parameters = value("mem", rng.between(64, 256));
                Command::Nodes { action, selection: NodeSelection { nodes, parameters }, force }
            }
            Self::Run => Command::Run { plan: "repair".to_owned(), arguments: Values::new() },
            Self::Plan(action) => Command::Plan { action, plan: None, force },
            Self::Adopt => {
                Command::Adopt { executors: world.leader_parts()?.inventory().executors(), force }
            }
            Self::Delete => Command::Delete { data: false, force },
            Self::DeleteData => Command::Delete { data: true, force },
        })
    }
}

fn creation() -> Changes {
    let files = [("package.yaml", MANIFEST), ("software.lock", "")];
    let files = files.map(|(name, text)| (name.to_owned(), text.to_owned()));
    // The cluster may have fewer agents than the service has nodes.
    let parameters = [("runtime", "host"), ("placement", "")];
    Changes {
        package: Some(PackageSource::Files(files.into())),
        parameters: parameters.map(|(name, value)| (name.to_owned(), value.into())).into(),
        ..Changes::default()
    }
}

/// Makes the same calls as the handler in `frameworks/services/src/api/writes.rs`, for a caller
/// with all permissions.
fn submit(
    name: &str,
    command: &Command,
    core: &mut Scheduler,
    world: &mut World,
    rng: &mut Rng,
) -> Result<(), Error> {
    let has_working_key = true;
    if core.deletes_without_record(name, command, has_working_key) {
        core.kill_unmanaged(name);
        core.forget_undecryptable(name);
        world.rules.deletions.allow(name, |_| true);
    } else {
        let draft = core.draft(name, command.clone(), &mut || u128::from_be_bytes(rng.uuid()))?;
        let loses_data = draft.harms.iter().any(|harm| harm.kind == HarmKind::DataLoss);
        if loses_data && matches!(command, Command::Delete { .. }) {
            world.rules.deletions.allow(name, |_| true);
        }
        core.commit(now(world.now_ns), draft);
    }

    note_request(name, command, &mut world.rules);
    Ok(())
}

/// Tells the invariants what an accepted request allows.
fn note_request(name: &str, command: &Command, rules: &mut Rules) {
    match command {
        Command::Adopt { .. } => rules.holds.note_adoption(name),
        Command::Delete { .. } => rules.holds.allow_kills(name),
        Command::Nodes { action, selection, .. } => {
            for node in &selection.nodes {
                match action {
                    NodeAction::Remove => rules.deletions.allow_removal(name, node),
                    NodeAction::Replace => rules.deletions.allow_replacement(name, node),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}
