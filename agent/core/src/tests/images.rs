//! Tasks that wait for an image.

use mezzo_proto::v1::container_status::ResolvedImage;

use super::*;

impl World {
    pub(super) fn pulling(&mut self, container: &ContainerId, progress: &str) {
        let container = container.clone();
        let progress = progress.to_owned();
        self.handle(Input::Container(ContainerEvent::Pulling { container, progress }));
    }

    pub(super) fn pulled(&mut self, container: &ContainerId) -> Option<ResolvedImage> {
        let image =
            Some(ResolvedImage { name: Some("app:1".into()), digest: Some("sha256:ab".into()) });
        self.handle(Input::Container(ContainerEvent::Pulled {
            container: container.clone(),
            image: image.clone(),
        }));
        image
    }
}

#[test]
fn progress_reports_do_not_pile_up() {
    let mut world = World::registered();
    let container = world.launched("t");
    world.pulling(&container, "1 MB");
    world.pulling(&container, "2 MB");
    assert_eq!(
        (world.latest("t").state(), world.latest("t").message()),
        (v1::TaskState::TaskStarting, "1 MB")
    );

    world.acknowledge("t");
    world.pulling(&container, "3 MB");
    world.restart(config(), &[(&container, ObservedState::NotStarted)]);
    let updates = &world.records.tasks[&("f".to_owned(), "t".to_owned())].updates;
    assert_eq!(updates[0].message(), "3 MB");
    assert_eq!(world.latest("t").reason(), v1::task_status::Reason::AgentRestarted);
}

#[test]
fn wait_for_peers_reports_the_address_even_behind_a_progress_report() {
    let mut world = World::registered();
    let container = world.launched("t");
    let networks = vec![v1::NetworkInfo { name: Some("cluster".into()), ..Default::default() }];
    world.pulling(&container, "1 MB");

    let attached =
        ContainerEvent::Attached { container: container.clone(), networks: networks.clone() };
    world.handle(Input::Container(attached));
    world.handle(Input::Container(ContainerEvent::AwaitsPeers { container, name: "all".into() }));
    world.acknowledge("t");

    let latest = world.latest("t");
    assert_eq!(latest.state(), v1::TaskState::TaskStarting);
    assert_eq!(latest.container_status.unwrap().network_infos, networks);
}

#[test]
fn statuses_name_the_image_after_a_restart() {
    let mut world = World::registered();
    let container = world.launched("t");
    let image = world.pulled(&container);
    world.started(&container);
    let ended = ObservedState::Ended { exit: CommandExit::Status(0), limitation: None };
    world.restart(config(), &[(&container, ended)]);
    let latest = world.latest("t");
    assert_eq!(latest.state(), v1::TaskState::TaskFinished);
    assert_eq!(latest.container_status.unwrap().image, image);
}
