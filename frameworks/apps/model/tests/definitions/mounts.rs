//! Mounts of a project's volumes.

use mezzo_apps_model::api::RunCommand;
use mezzo_apps_model::{App, DeclaredImage, Invalid, Launch, NoSpares, apply_merge_patch};
use mezzo_proto::v1::master::ImageDetails;
use mezzo_types::ContainerRequest;
use serde_json::{Value, json};

use crate::{assert_round_trip, define, paths};

/// Returns an app that mounts the volume `data`. Both arguments are merge patches.
fn mounting(mount_fields: Value, fields: Value) -> Result<App, Invalid> {
    let mut mount = json!({ "name": "data", "path": "/data" });
    apply_merge_patch(&mut mount, mount_fields);
    let mut app = json!({
        "role": "shop", "container": { "docker": { "image": "db" } }, "mezzo": { "volumes": [mount] },
    });
    apply_merge_patch(&mut app, fields);
    define(&app, &Value::Null)
}

fn delivery(path: &str, content: &str) -> Value {
    let files = [json!({ "path": path, "content": content, "mode": "0755" })];
    json!({ "delivery": { "files": files, "sentAt": "1970-01-01T00:00:07Z" } })
}

#[test]
fn mount_becomes_a_view_of_the_launched_volume() {
    let view_of = |fields| {
        let app = mounting(fields, json!({})).unwrap();
        assert_round_trip(&app);
        let launch = Launch { volumes: [("data".into(), "id".into())].into(), ..Launch::default() };
        let request = ContainerRequest::parse(app.task_info(&launch).container.as_ref()).unwrap();
        let (volume, view) = request.views().next().unwrap();
        assert_eq!((&*volume.target, &*view.persistence_id), ("/data", "id"));
        (volume.read_only, view.clone())
    };

    let (is_read_only, view) = view_of(delivery("bin/run", "v1"));
    assert!(!is_read_only && view.copy_image && view.overdraft);
    let delivery = view.delivery.unwrap();
    assert_eq!((delivery.sent_at, delivery.files["bin/run"].mode), (7000, 0o755));

    let (is_read_only, view) =
        view_of(json!({ "readOnly": true, "noCopy": true, "size": 10, "subpath": "a" }));
    assert!(is_read_only && !view.copy_image && !view.overdraft && view.subpath == "a");
}

#[test]
fn refuses_invalid_mounts_and_settings_that_cannot_work() {
    for (mount, path) in [
        (json!({ "name": "a\n" }), "/mezzo/volumes(0)/name"),
        (json!({ "size": 0 }), "/mezzo/volumes(0)/size"),
        (json!({ "subpath": "../other" }), "/container"),
        (delivery("../escape", ""), "/container"),
        (delivery("a", &"x".repeat(129 << 10)), "/mezzo/volumes(0)/delivery/files(0)/content"),
    ] {
        assert_eq!(paths(mounting(mount, json!({})).unwrap_err()), [path]);
    }

    let persistent = json!([{ "containerPath": "own", "persistent": { "size": 1 } }]);
    for (fields, path) in [
        (json!({ "role": "*" }), "/role"),
        (json!({ "container": { "volumes": persistent } }), "/mezzo/volumes"),
        (json!({ "mezzo": { "instances": "every" } }), "/mezzo/volumes"),
        (json!({ "mezzo": { "canary": 1 } }), "/mezzo/volumes"),
        (json!({ "mezzo": { "spare": true } }), "/mezzo/spare"),
    ] {
        assert_eq!(paths(mounting(json!({}), fields).unwrap_err()), [path]);
    }
}

#[test]
fn only_writers_have_data_and_delivered_files_count_as_code() {
    let reader = mounting(json!({ "readOnly": true }), json!({})).unwrap();
    assert!(!reader.has_data() && !reader.is_singleton());
    assert_eq!(reader.check_spares(), Err(NoSpares::ProjectVolume));

    let [old, new] = ["v1", "v2"].map(|text| mounting(delivery("a", text), json!({})).unwrap());
    assert!(old.has_data() && old.is_singleton() && !old.same_code(&new));
}

#[test]
fn image_gets_volumes_where_nothing_else_is_mounted() {
    let fields = json!({
        "container": { "docker": { "parameters": [{ "key": "tmpfs", "value": "/run" }] } },
        "mezzo": { "imageVolumes": { "temporary": ["/cache/"] } },
    });
    let mut app = mounting(json!({}), fields).unwrap();
    let declared = ["/", "/data/", "/run", "/cache", "/sys/fs/cgroup", "./var//log/"];
    let details = ImageDetails { volumes: declared.map(String::from).into(), ..Default::default() };
    app.mezzo.image_volumes.as_mut().unwrap().declared =
        Some(DeclaredImage::new("db".into(), &details));
    app.mount_image_volumes(None);

    let names =
        |app: &App, index| Vec::from_iter(app.volume_keys(index).iter().map(ToString::to_string));
    assert_eq!(names(&app, 1), ["app:/var/log[1]", "data"]);
    assert_round_trip(&app);

    let command = RunCommand { command: vec!["ls".into()], ..RunCommand::default() };
    let run = app.to_one_off("/shop/app-run".parse().unwrap(), command).unwrap();
    assert_eq!(run.volume_keys(0), app.volume_keys(0));
}

/// Regression test: backups saved the `VOLUME`s of the image that the rollback had replaced.
#[test]
fn rollback_restores_the_answer_about_the_earlier_image() {
    let [earlier, later] = ["db:1", "db:2"].map(|image| {
        let fields = json!({ "container": { "docker": { "image": image } }, "mezzo": { "imageVolumes": {} } });
        let mut app = mounting(json!({}), fields).unwrap();
        let declared = DeclaredImage::new(image.into(), &ImageDetails::default());
        app.mezzo.image_volumes.as_mut().unwrap().declared = Some(declared);
        app
    });

    assert_eq!(later.with_release_of(&earlier), earlier);
}

#[test]
fn rollback_to_volumes_of_the_image_restores_their_setting() {
    let mut earlier = mounting(json!({}), json!({ "mezzo": { "imageVolumes": {} } })).unwrap();
    let details = ImageDetails { volumes: ["/log".to_owned()].into(), ..Default::default() };
    earlier.mezzo.image_volumes.as_mut().unwrap().declared =
        Some(DeclaredImage::new("db".into(), &details));
    earlier.mount_image_volumes(None);

    let later = mounting(json!({}), json!({})).unwrap();

    assert_eq!(later.with_release_of(&earlier).mezzo.image_volumes, earlier.mezzo.image_volumes);
}
