//! Zones and lookups.

use mezzo_master_core::{ClaimedPrincipal, FrameworkOwner, Standing, TaskLocation};
use mezzo_proto::internal::v1::{Instance, LookupRequest};
use mezzo_proto::json;
use mezzo_proto::v1::state::{Name, Port, Publish};
use mezzo_proto::v1::{self, NetworkInfo, TaskState};
use mezzo_types::{AgentId, Principal, Resources, TaskId};

use super::*;

fn framework(id: &str, name: &str, principal: &str) -> ViewChange {
    owned_by(FrameworkOwner::Authenticated(Principal::new(principal)), id, name)
}

fn claiming(id: &str, name: &str, principal: &str) -> ViewChange {
    owned_by(FrameworkOwner::Unauthenticated(Some(ClaimedPrincipal::new(principal))), id, name)
}

fn owned_by(owner: FrameworkOwner, id: &str, name: &str) -> ViewChange {
    let info = format!(r#"{{"id":{{"value":"{id}"}},"name":"{name}","user":""}}"#);
    ViewChange::Framework {
        info: json::from_slice(info.as_bytes()).unwrap(),
        owner,
        offer_constraints: Default::default(),
        connected: true,
        active: true,
        recovered: false,
        registered_unix_ns: 0,
        reregistered_unix_ns: None,
    }
}

fn task(framework: &str, id: &str) -> ViewChange {
    let discovery = br#"{"visibility":"CLUSTER","name":"Web","ports":{"ports":[{"number":80,"name":"http"},{"number":81}]}}"#;
    ViewChange::Task(v1::Task {
        framework_id: v1::FrameworkId { value: framework.to_owned() },
        task_id: v1::TaskId { value: id.to_owned() },
        discovery: Some(json::from_slice(discovery).unwrap()),
        ..v1::Task::default()
    })
}

fn publish(framework: &str, task: &str) -> Kind {
    let name = Name { name: "web".to_owned(), task_ids: vec![task.to_owned()], ..Name::default() };
    Kind::Publish(Publish {
        framework_id: framework.to_owned(),
        names: vec![name],
        ..Publish::default()
    })
}

impl Masters {
    /// Looks up `web.shop.mesos`. All tasks run on the agent `home`.
    fn look_up(&self, asking_agent: &str, networks: &[NetworkInfo]) -> Vec<Instance> {
        self.look_up_with(asking_agent, networks, |_, _| {})
    }

    /// Looks up the same name. `change` gets the id and the location of each task.
    fn look_up_with(
        &self,
        asking_agent: &str,
        networks: &[NetworkInfo],
        change: impl Fn(&str, &mut TaskLocation),
    ) -> Vec<Instance> {
        let agent = AgentId::from("home");
        let resources = Resources::default();
        let location = TaskLocation {
            state: TaskState::TaskRunning,
            standing: Standing::Confirmed,
            doubted_state: None,
            is_described: true,
            agent: &agent,
            agent_address: Some([192, 0, 2, 1].into()),
            networks,
            resources: &resources,
            role: "shop",
        };

        let request = LookupRequest {
            framework: "shop".into(),
            name: "web".into(),
            agent_id: asking_agent.into(),
            ..LookupRequest::default()
        };
        let locate = |_: &_, task: &TaskId| {
            let mut location = location;
            change(task.as_str(), &mut location);
            Some(location)
        };
        self.leader.lookup(request, locate, |_, _| false)
    }

    fn task_ids(&self) -> Vec<String> {
        self.look_up("", &[]).into_iter().map(|instance| instance.task_id).collect()
    }
}

#[test]
fn zone_stays_with_first_principal_until_its_framework_ends() {
    let mut masters = Masters::new();
    // The rival is older and sorts first, and renames its framework.
    for change in [
        framework("1", "other", "ann"),
        task("1", "rival"),
        framework("2", "shop", "zoe"),
        task("2", "owner"),
        framework("1", "SHOP", "ann"),
    ] {
        masters.observe(&change);
    }

    masters.fail_over();
    assert_eq!(masters.task_ids(), ["owner"]);
    assert_eq!(
        masters.call_as("ann", 0, publish("1", "rival")),
        Err(StateError::ZoneTaken("shop".to_owned()))
    );
    assert_eq!(masters.call_as("ann", 0, publish("2", "rival")), Err(StateError::UnknownFramework));
    masters.call_as("zoe", 0, publish("2", "owner")).unwrap();

    masters.observe(&ViewChange::FrameworkCompleted { id: "2".into(), unix_ns: 0 });
    assert_eq!((masters.task_ids(), masters.leader.bytes()), (vec!["rival".to_owned()], 0));

    masters.observe(&ViewChange::TaskCompleted("1".into(), "rival".into()));
    assert!(masters.task_ids().is_empty());
}

#[test]
fn reported_framework_has_no_names_until_it_subscribes() {
    let mut masters = Masters::new();
    // These frameworks sort first, and would fill the limit of a lookup.
    for number in 0..64 {
        let id = format!("0-{number}");
        masters.observe(&owned_by(FrameworkOwner::Unknown, &id, "shop"));
        masters.observe(&task(&id, "reported"));
    }
    assert!(masters.task_ids().is_empty());

    masters.observe(&framework("1", "shop", "zoe"));
    masters.observe(&task("1", "owner"));
    assert_eq!(masters.task_ids(), ["owner"]);

    masters.observe(&framework("0-0", "shop", "zoe"));
    assert_eq!(masters.task_ids(), ["reported", "owner"]);
}

#[test]
fn claim_does_not_share_the_zone_of_an_authenticated_principal() {
    let mut masters = Masters::new();
    for change in [
        claiming("2", "shop", "zoe"),
        task("2", "owner"),
        framework("3", "shop", "ann"),
        claiming("1", "shop", "zoe"),
        task("1", "impostor"),
        framework("2", "shop", "zoe"),
    ] {
        masters.observe(&change);
    }

    assert_eq!(masters.task_ids(), ["owner"]);
    let refused = masters.call_as("zoe", 0, publish("1", "impostor"));
    assert_eq!(refused, Err(StateError::ZoneTaken("shop".to_owned())));
}

#[test]
fn bound_zone_never_goes_to_another_principal() {
    let state = || State::new([("shop".to_owned(), Principal::new("zoe"))].into());
    let mut masters = Masters { follower: state(), ..Masters::default() };
    masters.fail_over();
    masters.observe(&framework("1", "shop", "ann"));
    masters.observe(&task("1", "rival"));

    for (id, owner) in [
        ("2", FrameworkOwner::Authenticated(Principal::new("zoe"))),
        ("3", FrameworkOwner::Unauthenticated(None)),
    ] {
        assert!(masters.task_ids().is_empty());
        masters.call_as("ann", 0, publish("1", "rival")).unwrap_err();

        masters.observe(&owned_by(owner, id, "shop"));
        masters.observe(&task(id, "owner"));
        assert_eq!(masters.task_ids(), ["owner"]);
        masters.observe(&ViewChange::FrameworkCompleted { id: id.into(), unix_ns: 0 });
    }

    assert_eq!(masters.commands, 0);
}

#[test]
fn unchanged_name_is_not_written_and_orphaned_name_is_deleted() {
    let mut masters = Masters::new();
    masters.observe(&framework("1", "shop", "ann"));
    masters.call(0, publish("1", "t"));
    masters.call(0, publish("1", "t"));
    assert_eq!(masters.commands, 1);
    masters.follower.observe(&ViewChange::FrameworkCompleted { id: "1".into(), unix_ns: 0 });
    assert!(masters.follower.bytes() > 0, "a follower only applies the log");
    masters.fail_over();
    assert_eq!(masters.leader.bytes(), 0);
}

#[test]
fn lists_only_ports_that_are_open_on_the_agents_address() {
    let mut masters = Masters::new();
    masters.observe(&framework("1", "shop", "ann"));
    masters.observe(&task("1", "t"));
    let network = br#"{"name":"bridge","ip_addresses":[{"ip_address":"10.0.0.2"}],"port_mappings":[
        {"host_port":31000,"container_port":80,"protocol":"tcp@127.0.0.1"},
        {"host_port":31001,"container_port":80,"protocol":"tcp@192.0.2.1"}]}"#;
    let instance = masters.look_up("away", &[json::from_slice(network).unwrap()]).remove(0);
    let open = Port { number: 31001, protocol: "tcp".to_owned(), name: "http".to_owned() };
    assert_eq!(instance.host_ports, [open]);
}

#[test]
fn other_agents_get_no_loopback_or_link_local_address_of_a_task() {
    let mut masters = Masters::new();
    masters.observe(&framework("1", "shop", "ann"));
    masters.observe(&task("1", "t"));
    let network = br#"{"name":"overlay","ip_addresses":[
        {"ip_address":"127.0.0.1"},{"ip_address":"169.254.169.254"},{"ip_address":"10.0.0.2"}]}"#;
    let instance = masters.look_up("away", &[json::from_slice(network).unwrap()]).remove(0);
    assert_eq!(instance.addresses, ["10.0.0.2"]);
}

#[test]
fn bridge_address_is_given_only_to_the_same_agent() {
    let mut masters = Masters::new();
    masters.observe(&framework("1", "shop", "ann"));
    masters.observe(&task("1", "t"));
    let network = br#"{"ip_addresses":[{"ip_address":"10.0.0.2"}],"port_mappings":[{"host_port":31000,"container_port":80}]}"#;
    let mapped = [Port { number: 31000, protocol: "tcp".to_owned(), name: "http".to_owned() }];

    for (name, asking_agent, address, unmapped_ports) in [
        ("bridge", "home", "10.0.0.2", 1),
        ("bridge", "away", "192.0.2.1", 0),
        ("overlay", "away", "10.0.0.2", 1),
    ] {
        let network =
            NetworkInfo { name: Some(name.to_owned()), ..json::from_slice(network).unwrap() };
        let instance = masters.look_up(asking_agent, &[network]).remove(0);
        assert_eq!(instance.addresses, [address]);
        assert_eq!((&instance.host_ports[..], instance.ports.len()), (&mapped[..], unmapped_ports));
    }

    let isolated = NetworkInfo { name: Some("none".to_owned()), ..NetworkInfo::default() };
    assert_eq!(masters.look_up("home", &[isolated]), []);
}

#[test]
fn tasks_of_silent_agents_count_only_if_the_name_would_be_empty() {
    let mut masters = Masters::new();
    for change in [framework("1", "shop", "zoe"), task("1", "a"), task("1", "b")] {
        masters.observe(&change);
    }

    let answer = |masters: &Masters, silent: &[&str], state| {
        let instances = masters.look_up_with("", &[], |id, location| {
            if silent.contains(&id) {
                location.state = state;
                location.standing = Standing::Unconfirmed;
                location.doubted_state = Some(TaskState::TaskRunning);
            }
        });
        Vec::from_iter(instances.into_iter().map(|instance| instance.task_id))
    };

    assert_eq!(answer(&masters, &["a"], TaskState::TaskRunning), ["b"]);
    assert_eq!(answer(&masters, &["a", "b"], TaskState::TaskRunning), ["a", "b"]);
    assert!(answer(&masters, &["a", "b"], TaskState::TaskUnreachable).is_empty());

    // An unreachable task counts once its framework publishes it.
    masters.call_as("zoe", 0, publish("1", "a")).unwrap();
    assert_eq!(answer(&masters, &["a", "b"], TaskState::TaskUnreachable), ["a"]);
}
