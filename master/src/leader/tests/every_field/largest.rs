//! Tests that the largest calls cannot end the leader, and that every accepted call fits into the
//! log.
//!
//! The tests search for the limits instead of naming them, so they also notice a limit that is
//! missing or too high.

use mezzo_master_core::{COMMAND_BYTES_MAX, OperatorCommand};
use mezzo_proto::storage::v1::PutMaintenance;

use super::shape::{PADDING_MIN, Shape, Sizes};
use super::*;

/// Maximum number of elements in a list. More elements would make the tests slow.
const ELEMENTS_MAX: usize = 10_000;
/// Bytes of string padding per element, chosen so that a full list exceeds `COMMAND_BYTES_MAX`.
const ELEMENT_BYTES: usize = 1000;

/// A call to enlarge.
struct Case {
    name: &'static str,
    shape: Shape,
    /// Encoded operator calls that create the state which the call needs.
    setup: Vec<Vec<u8>>,
    send: fn(&mut World, Vec<u8>),
}

impl Case {
    /// Sends the call to a new leader, and checks that the leader still works. Returns the number
    /// of bytes that the call added to the log, or `None` if the call added nothing or was partly
    /// rejected.
    fn attempt(&self, description: &str, sizes: &Sizes) -> Option<usize> {
        let mut world = World::new();
        for call in &self.setup {
            world.send_operator_call(call.clone());
        }

        world.leader.log.appended_bytes.set(0);
        (self.send)(&mut world, self.shape.encode(sizes));
        let bytes = world.leader.log.appended_bytes.get();

        // An ACCEPT reports its rejected tasks and operations as events.
        let mut events = std::iter::from_fn(|| world.events.recv().now_or_never().flatten());
        let has_failure = events.any(|event| {
            event.update.is_some()
                || event.update_operation_status.is_some()
                || event.error.is_some()
        });
        world.check(&format!("{} with {description}", self.name));
        (bytes > 0 && !has_failure).then_some(bytes)
    }

    /// Sends the call with each string at its largest accepted size, then with all strings large
    /// together, and then with each list at its largest accepted length. Returns the most bytes
    /// that an accepted call added to the log.
    fn search_limits(&self) -> usize {
        let mut max_bytes: usize = 0;
        let mut attempt = |description: String, paddings, list| {
            let bytes = self.attempt(&description, &Sizes { paddings, list });
            max_bytes = max_bytes.max(bytes.unwrap_or(0));
            bytes
        };

        // Find the limit of each string alone.
        let mut limits = Vec::new();
        for (index, path) in self.shape.strings.iter().enumerate() {
            let mut pad = |bytes: usize| {
                let mut paddings = vec![0; self.shape.strings.len()];
                paddings[index] = bytes;
                attempt(format!("{bytes} more bytes in {path}"), paddings, None)
            };
            // A string that refers to existing state, such as an agent's id, cannot grow.
            let can_grow = pad(PADDING_MIN).is_some();
            limits.push(if can_grow { largest_accepted(PADDING_MIN, HUGE, pad) } else { 0 });
        }

        // Grow all strings together.
        let up_to = |bytes: usize| Vec::from_iter(limits.iter().map(|limit| bytes.min(*limit)));
        let growable_count = limits.iter().filter(|limit| **limit > 0).count();
        if growable_count > 1 {
            largest_accepted(
                PADDING_MIN,
                HUGE.min(api::MAX_MESSAGE_BYTES / growable_count),
                |bytes| {
                    attempt(format!("up to {bytes} more bytes in every string"), up_to(bytes), None)
                },
            );
        }

        // Grow each list.
        let padding = (ELEMENT_BYTES / growable_count.max(1)).max(PADDING_MIN);
        for (index, path) in self.shape.lists.iter().enumerate() {
            largest_accepted(1, ELEMENTS_MAX, |count| {
                attempt(format!("{count} elements in {path}"), up_to(padding), Some((index, count)))
            });
        }
        max_bytes
    }
}

/// Returns the largest size in `low..=high` that the leader accepts, or `low` if it accepts none.
/// `attempt` tries one size, and returns the number of bytes added to the log if the call was
/// accepted. The result is exact if that number exceeds half of `COMMAND_BYTES_MAX`. Otherwise the
/// search stops early, and the result may be up to 1/16 too low.
fn largest_accepted(
    mut low: usize,
    mut high: usize,
    mut attempt: impl FnMut(usize) -> Option<usize>,
) -> usize {
    if attempt(high).is_some() {
        return high;
    }

    let mut tolerance = 1;
    while high - low > tolerance {
        // The geometric mean finds a low limit without sending large calls.
        let middle = (low * high).isqrt().max(low + 1);
        match attempt(middle) {
            Some(bytes) => {
                low = middle;
                tolerance = if bytes > COMMAND_BYTES_MAX / 2 { 1 } else { (low / 16).max(1) };
            }
            None => high = middle,
        }
    }
    low
}

fn scheduler_cases(schema: &Schema) -> Vec<Case> {
    let world = World::new();
    let case = |(kind, body): &(scheduler::call::Type, &str)| {
        let template = world.scheduler_call(*kind, body).encode_to_vec();
        let shape = Shape::new(schema, ".mezzo.v1.scheduler.Call", &template);
        Case {
            name: kind.as_str_name(),
            shape,
            setup: Vec::new(),
            send: World::send_scheduler_call,
        }
    };
    SCHEDULER_CALLS.iter().map(case).collect()
}

/// Returns the calls that must precede an operator call for it to be accepted.
fn prerequisites(kind: master::call::Type) -> &'static [master::call::Type] {
    use master::call::Type as Kind;
    match kind {
        #[expect(deprecated, reason = "old clients use the deprecated quota calls")]
        Kind::RemoveQuota => &[Kind::UpdateQuota],
        Kind::StartMaintenance => &[Kind::UpdateMaintenanceSchedule],
        Kind::StopMaintenance => &[Kind::UpdateMaintenanceSchedule, Kind::StartMaintenance],
        Kind::ReactivateAgent => &[Kind::DeactivateAgent],
        Kind::UnreserveResources | Kind::CreateVolumes => &[Kind::ReserveResources],
        Kind::DestroyVolumes | Kind::ShrinkVolume => &[Kind::ReserveResources, Kind::CreateVolumes],
        Kind::GrowVolume => &[Kind::ReserveResources, Kind::CreateVolumes, Kind::ReserveResources],
        _ => &[],
    }
}

fn operator_cases(schema: &Schema) -> Vec<Case> {
    let world = World::new();
    let template = |kind: &master::call::Type| {
        let (_, body) =
            OPERATOR_CALLS.iter().find(|(call_type, _)| call_type == kind).expect("a template");
        world.operator_call(*kind, body).encode_to_vec()
    };
    let case = |(kind, _): &(master::call::Type, &str)| Case {
        name: kind.as_str_name(),
        shape: Shape::new(schema, ".mezzo.v1.master.Call", &template(kind)),
        setup: prerequisites(*kind).iter().map(template).collect(),
        send: World::send_operator_call,
    };
    OPERATOR_CALLS.iter().map(case).collect()
}

fn registration_case(schema: &Schema) -> Case {
    let framework = v1::FrameworkInfo {
        user: "nobody".to_owned(),
        id: Some(v1::FrameworkId { value: "lost".to_owned() }),
        ..v1::FrameworkInfo::default()
    };
    // The master stores a reported framework only if the agent runs a task of that framework.
    let task_id = v1::TaskId { value: "t".to_owned() };
    let task = AgentTask {
        framework_id: "lost".to_owned(),
        task_info: v1::TaskInfo { task_id, ..v1::TaskInfo::default() }.encode_to_vec().into(),
        ..AgentTask::default()
    };

    let template = register(Some("c-S7"), vec![framework], vec![task]).encode_to_vec();
    Case {
        name: "Register",
        shape: Shape::new(schema, ".mezzo.internal.v1.AgentToMaster", &template),
        setup: Vec::new(),
        send: |world, bytes| {
            let message = AgentToMaster::decode(bytes::Bytes::from(bytes)).expect("valid");
            world.send_agent_message(message);
        },
    }
}

/// For each case, searches for the largest call that the master accepts. `expected` lists some of
/// the calls, each with the minimum number of bytes that it must add to the replicated log. This
/// minimum proves that large calls really passed validation.
fn check_limits(cases: &[Case], expected: &[(&str, usize)]) {
    let logged_bytes = Vec::from_iter(cases.iter().map(|case| (case.name, case.search_limits())));
    for (call, minimum) in expected {
        let is_reached = logged_bytes.iter().any(|(name, bytes)| name == call && bytes >= minimum);
        assert!(is_reached, "no {call} added {minimum} bytes to the log: {logged_bytes:?}");
    }
}

#[test]
fn largest_accepted_scheduler_calls_fit_into_log() {
    let expected = [("SUBSCRIBE", 50_000), ("UPDATE_FRAMEWORK", 50_000), ("ACCEPT", 50_000)];
    check_limits(&scheduler_cases(&Schema::new()), &expected);
}

#[test]
fn largest_accepted_operator_calls_fit_into_log() {
    let expected = [
        ("UPDATE_WEIGHTS", COMMAND_BYTES_MAX / 10 * 9),
        ("UPDATE_MAINTENANCE_SCHEDULE", COMMAND_BYTES_MAX - 100),
        ("RESERVE_RESOURCES", 400_000),
    ];
    check_limits(&operator_cases(&Schema::new()), &expected);
}

#[test]
fn largest_accepted_registrations_fit_into_log() {
    check_limits(&[registration_case(&Schema::new())], &[("Register", 1_000_000)]);
}

#[test]
fn leader_survives_calls_of_maximum_size() {
    check_calls_of_maximum_size(SAMPLE_STRIDE);
}

mod stress {
    #[test]
    fn leader_survives_calls_of_maximum_size() {
        super::check_calls_of_maximum_size(1);
    }
}

/// Pads the strings of one in `stride` calls equally, until the call has about the maximum size of
/// a request. Sends the calls in turn, because parallel tests would use too much memory.
fn check_calls_of_maximum_size(stride: usize) {
    let schema = Schema::new();
    // Keep the caller's id valid, or the leader would reject a scheduler call without reading its
    // other fields.
    let caller_id_paths = [".framework_id.value", ".update_framework.framework_info.id.value"];
    let grows = |path: &String| !caller_id_paths.contains(&path.as_str());

    let calls = scheduler_cases(&schema).into_iter().chain(operator_cases(&schema));
    for case in calls.chain([registration_case(&schema)]).step_by(stride) {
        let strings = &case.shape.strings;
        let share =
            api::MAX_MESSAGE_BYTES / strings.iter().filter(|path| grows(path)).count().max(1);
        let paddings = strings.iter().map(|path| if grows(path) { share } else { 0 }).collect();
        case.attempt("every string at its maximum size", &Sizes { paddings, list: None });
    }
}

/// Tests the leader's own size check before a proposal. The core rejects oversized requests before
/// that check. This test therefore starts from a registry that already has an oversized record, and
/// sends a small request that rewrites the record.
#[test]
fn leader_refuses_command_larger_than_log_entry() {
    let id = |hostname: String| v1::MachineId { hostname: Some(hostname), ip: None };
    let machines = ["h".to_owned(), "x".repeat(MAX_PAYLOAD_BYTES)]
        .map(|hostname| v1::MachineInfo { id: id(hostname), ..v1::MachineInfo::default() });
    let maintenance = PutMaintenance { schedule: None, machines: machines.into() };
    let mut world = World::recover(Registry { maintenance, ..Registry::default() });
    let command = Box::new(OperatorCommand::StartMaintenance(vec![id("h".to_owned())]));
    let refusal = world.request(|request| Input::Command { request, command });
    assert_eq!(refusal.as_ref().map(Refusal::http_code), Some(413), "{refusal:?}");
    assert_eq!(std::mem::take(&mut world.leader.unlogged).len(), 1);
    world.check("a command that is larger than a log entry");
}
