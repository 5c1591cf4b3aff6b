//! Configuration files.

use mezzo_apps_model::{App, AppChange, ChangeKind, ConfigFile, Invalid, Launch, Parser, Settings};
use mezzo_free_text::Values;
use mezzo_types::{ContainerRequest, VolumeSource};
use serde_json::{Value, json};

use crate::{define, paths};

fn app(files: &[Value]) -> Result<App, Invalid> {
    define(&json!({ "mezzo": { "files": files } }), &Value::Null)
}

fn file(path: &str, content: &str) -> Value {
    json!({ "path": path, "content": content })
}

#[test]
fn app_without_a_container_gets_its_files() {
    let script = json!({ "path": "run", "content": "{{ PORT }}", "mode": "750", "template": true });
    let task = app(&[script]).unwrap().task_info(&Launch::default());
    let request = ContainerRequest::parse(task.container.as_ref()).unwrap();
    let VolumeSource::Secret(file) = &request.volumes[0].source else { panic!("{request:?}") };
    assert_eq!((file.mode, file.is_template), (Some(0o750), true));
    assert_eq!(&file.secret.value.as_ref().unwrap().data[..], b"{{ PORT }}");
}

#[test]
fn image_volume_needs_a_digest_and_counts_as_code() {
    let mounting = |image: &str| {
        let volume =
            json!({ "containerPath": "a", "image": image, "imageFile": "file", "mode": "RO" });
        define(&json!({ "container": { "type": "MESOS", "volumes": [volume] } }), &Value::Null)
    };
    assert!(mounting("files:1").is_err());

    let [first, second] = ["files@sha256:1", "files@sha256:2"].map(|name| mounting(name).unwrap());
    assert!(!first.same_code(&second) && first.code_hash() != second.code_hash());

    let request = first.container_request().unwrap();
    let VolumeSource::ImageFile { image, name } = &request.volumes[0].source else {
        panic!("{request:?}")
    };
    assert_eq!((image.name.as_str(), name.as_str()), ("files@sha256:1", "file"));
}

#[test]
fn warns_about_unknown_variables_of_templates() {
    let warning = |content: &str, template: bool| {
        let file = json!({ "path": "a", "content": content, "template": template });
        app(&[file]).unwrap().template_warning()
    };
    assert_eq!(warning("{{ PORT0 }} {{ HOME }} {{ MESOS_SANDBOX }}", true), None);
    assert_eq!(warning("{{ PORT1 }}", false), None);
    assert!(warning("{{ PORT1 }}", true).unwrap().contains("'PORT1'"));
}

#[test]
fn invalid_files_name_the_field() {
    let largest = "x".repeat(ConfigFile::BYTES_MAX);
    let half = &largest[..largest.len() / 2];
    app(&[file("a", &largest), file("b", half)]).unwrap().check_launch().unwrap();

    for (files, path) in [
        (vec![file("a", &largest), file("b", half), file("c", "x")], ""),
        (vec![file("a", &format!("{largest}x"))], "(0)/content"),
        (vec![file("/etc/without-image", "")], ""),
        (vec![file("../a", "")], ""),
        (vec![file("a", ""), file("./a", "")], ""),
        (vec![json!({ "path": "a", "content": "{{ A", "template": true })], "(0)/content"),
        (vec![json!({ "path": "a", "content": "", "mode": 644 })], "(0)/mode"),
        (vec![json!({ "path": "a", "content": "", "container": "web" })], "(0)/container"),
    ] {
        assert_eq!(paths(app(&files).unwrap_err()), [format!("/mezzo/files{path}")]);
    }
}

#[test]
fn changed_file_restarts_and_shows_only_the_changed_lines() {
    let old = app(&[file("a", "one\ntwo\nthree\n")]).unwrap();
    let change = |files: &[Value]| {
        let change = AppChange::between(Some(&old), &app(files).unwrap(), Values::Shown);
        assert_eq!(change.kind, ChangeKind::Restart);
        json!(change.fields)
    };

    assert_eq!(
        change(&[file("a", "one\n2\nthree\n")]),
        json!([{ "path": "mezzo.files[a]:2", "old": "two", "new": "2" }])
    );
    assert_eq!(
        change(&[file("a", "one\ntwo\n")]),
        json!([{ "path": "mezzo.files[a]:3", "old": "three", "new": null }])
    );

    let long = "é".repeat(10_000);
    assert!(change(&[file("a", &long), file("b", &long)]).to_string().len() < 1000);
}

#[test]
fn secret_volume_gets_the_mode_of_its_path() {
    let given = json!({
        "secrets": { "key": { "source": "tls/key" } },
        "container": { "type": "MESOS", "volumes": [{ "containerPath": "key", "secret": "key" }] },
    });
    let with_mode =
        |path: &str| define(&given, &json!({ "mezzo": { "secretFileModes": { path: "0600" } } }));
    let app = with_mode("key").unwrap();
    assert!(!app.same_release(&define(&given, &Value::Null).unwrap()));
    let volumes = app.task_info(&Launch::default()).container.unwrap().volumes;
    assert_eq!(volumes[0].source.as_ref().unwrap().file_mode, Some(0o600));
    assert_eq!(paths(with_mode("other").unwrap_err()), ["/mezzo/secretFileModes"]);

    let without_volume = json!({ "id": app.id, "container": { "type": "MESOS" } });
    let updated = Parser::new(&Settings::default(), &Some(app)).update(None, without_volume);
    assert!(updated.unwrap().mezzo.secret_file_modes.is_empty());
}

#[test]
fn owner_needs_a_file_in_an_image() {
    let with_owner = |given: Value, path: &str| {
        let files = json!([{ "path": "conf", "content": "a" }]);
        let owners = json!({ path: { "uid": 1, "gid": 2 } });
        define(&given, &json!({ "mezzo": { "files": files, "fileOwners": owners } }))
    };
    let with_image = || json!({ "container": { "docker": { "image": "a" } } });

    let app = with_owner(with_image(), "conf").unwrap();
    let volumes = app.task_info(&Launch::default()).container.unwrap().volumes;
    let source = volumes[0].source.as_ref().unwrap();
    assert_eq!((source.file_uid, source.file_gid), (Some(1), Some(2)));

    assert_eq!(paths(with_owner(with_image(), "other").unwrap_err()), ["/mezzo/fileOwners"]);
    assert_eq!(paths(with_owner(json!({}), "conf").unwrap_err()), ["/mezzo/files"]);
}
