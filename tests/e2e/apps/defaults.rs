//! A user who sets nothing loses no data, and gets the same app in each way.

use std::process::Output;

use mezzo_tests_harness::{Registry, http_request, output};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::dev::{Dev, mezzo};
use super::wait;
use crate::images::{assert_failed, succeeded};

/// The definition that the web form sends. A test in `web/src/editor` fills in the form.
const FORM: &str = include_str!("../../../web/src/editor/newApp.json");
const SCHEDULER: &str = "127.0.0.1:8080";

/// `mezzo dev`, and the image of a web server with a `VOLUME` and a `HEALTHCHECK`.
struct Laptop {
    _dev: Dev,
    _registry: Registry,
    directory: TempDir,
    image: String,
}

impl Laptop {
    fn start() -> Laptop {
        let registry = Registry::start().unwrap();
        let config = ["--config.volume=/data", "--config.cmd=sh", "--config.cmd=/serve"];
        let script = "echo 'echo hi >index.html; trap exit TERM; httpd -f & wait' >serve";
        let image = registry.push_busybox("db", script, &config).unwrap();
        let check = json!({"Test": ["CMD", "true"], "Interval": 1_000_000_000});
        registry.amend("db", "Healthcheck", check).unwrap();

        let directory = tempfile::tempdir().unwrap();
        let dev = Dev::start(&directory.path().join("data"));
        Laptop { _dev: dev, _registry: registry, directory, image }
    }

    /// Runs a shell script, in which `mezzo` is the built program and `$IMAGE` the image.
    fn try_run(&self, script: &str) -> Output {
        let program = mezzo(&[]).get_program().to_owned();
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", &format!("mezzo() {{ \"$PROGRAM\" \"$@\"; }}\n{script}")]);
        shell.env("PROGRAM", program).env("IMAGE", &self.image).current_dir(&self.directory);
        output(&mut shell).unwrap()
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        succeeded(&self.try_run(script))
    }

    #[track_caller]
    fn post(&self, path: &str, body: &Value) {
        let reply = http_request(SCHEDULER, SCHEDULER, "POST", path, &body.to_string()).unwrap();
        assert!(reply.status < 300, "{}", reply.body);
    }

    /// Returns the definition of `/shop/NAME`, without the parts that repeat its name or port.
    fn definition(&self, name: &str) -> Value {
        let text = self.run(&format!("mezzo app show /shop/{name} --definition --output json"));
        let text = text.replace(&format!("\"{name}:"), "\"NAME:");
        let mut app: Value = serde_json::from_str(&text).unwrap();
        for pointer in ["/id", "/mezzo/routes/0/host", "/container/portMappings/0/servicePort"] {
            app.pointer_mut(pointer).unwrap().take();
        }
        app
    }

    /// Returns the messages and remedies of `mezzo status` about `VOLUME`s.
    fn findings(&self) -> Vec<(String, String)> {
        let report = self.try_run("mezzo status --output json").stdout;
        let report: Vec<Value> = serde_json::from_slice(&report).unwrap();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let own = report.iter().filter(|finding| finding["check"] == "image-volumes");
        own.map(|finding| (text(&finding["message"]), text(&finding["remedy"]))).collect()
    }
}

/// Returns the paths of the values in which two definitions differ.
fn differences(path: &str, left: &Value, right: &Value) -> Vec<String> {
    let (Some(own), Some(other)) = (left.as_object(), right.as_object()) else {
        return Vec::from_iter((left != right).then(|| path.to_owned()));
    };
    let keys = std::collections::BTreeSet::from_iter(own.keys().chain(other.keys()));
    let nested = |key: &String| differences(&format!("{path}/{key}"), &left[key], &right[key]);
    keys.into_iter().flat_map(nested).collect()
}

#[test]
fn flags_form_and_compose_differ_only_as_the_table_says() {
    let laptop = Laptop::start();
    laptop.run(
        r#"mezzo app create /shop/flags --image $IMAGE -p 80 --route flags.test
        echo "services: {file: {image: '$IMAGE', expose: [80], x-mezzo: {routes: [file.test]}}}" |
            mezzo app apply -f - --group /shop"#,
    );
    let form: Value = serde_json::from_str(&FORM.replace("IMAGE", &laptop.image)).unwrap();
    let request = json!({"definition": form, "mode": "create", "defaults": "mezzo"});
    laptop.post("/mezzo/v1/apply", &request);

    let [flags, form, compose] = ["flags", "form", "file"].map(|name| laptop.definition(name));

    assert_eq!(flags, form);
    assert_eq!(flags["taskKillGracePeriodSeconds"], 30);
    assert_eq!(flags["mezzo"]["volumes"][0]["path"], "/data");
    assert_eq!(flags["healthChecks"][0]["command"], compose["healthChecks"][0]["command"]);
    let exceptions = [
        "/container/docker/parameters",
        "/cpus",
        "/env",
        "/healthChecks",
        "/labels/com.docker.compose.service",
        "/mezzo/healthcheck",
        "/mezzo/lifecycle",
        "/mezzo/mayComplete",
        "/mezzo/segmentNames",
        "/mezzo/segments",
        "/mezzo/stopFirst",
        "/resourceLimits/mem",
    ];
    assert_eq!(differences("", &flags, &compose), exceptions);
}

#[test]
fn database_keeps_its_rows_through_an_update_and_a_removal() {
    let rows = Laptop::start().run(
        "create() { mezzo app create db --image $IMAGE --wait >&2; }
        create
        mezzo exec db -- sh -c 'echo 4711 >/data/orders'
        mezzo app update db --mem 600 --min-healthy-time 0s --wait >&2
        mezzo exec db -- cat /data/orders
        mezzo app rm db --wait >&2
        create
        mezzo exec db -- cat /data/orders",
    );
    assert_eq!(rows, "4711\n4711");
}

#[test]
fn app_with_a_volume_has_time_to_save() {
    let dump = Laptop::start().run(
        r#"mezzo app create shop/db --image $IMAGE --mount data:/data --min-healthy-time 0s --wait -- \
            sh -c 'trap "sleep 5; echo saved >/data/dump; exit" TERM; sleep 9999 & wait' >&2
        mezzo app restart shop/db --wait >&2
        mezzo exec shop/db -- cat /data/dump"#,
    );
    assert_eq!(dump, "saved");
}

#[test]
fn status_names_unkept_volumes_and_its_commands_keep_the_files() {
    let laptop = Laptop::start();
    let container = json!({"docker": {"image": laptop.image}});
    for id in ["/cache", "/db"] {
        let settings = json!({"minHealthyTime": 0});
        let app = json!({"id": id, "cmd": "sleep 1000", "cpus": 0.1, "container": container, "mezzo": settings});
        laptop.post("/v2/apps", &app);
    }
    laptop.run("mezzo app create kept --image $IMAGE --wait");
    wait("the task", || {
        let written = laptop.try_run("mezzo exec db -- sh -c 'echo 4711 >/data/orders'");
        written.status.success().then_some(())
    });

    laptop.run("mezzo app update cache --resize-in-place");
    for line in ["mezzo app update cache --cpus 0.2 --force", "mezzo app restart cache --force"] {
        assert_failed(&laptop.try_run(line), "/cache loses the files in /data");
    }
    for line in [
        "app update db -e A=1 --force",
        "app rebalance db",
        "kill db",
        "drain 127.0.0.1",
        "mark-agent-gone 127.0.0.1",
        "frameworks remove marathon",
    ] {
        assert_failed(&laptop.try_run(&format!("mezzo {line}")), "/db loses the files in /data");
    }
    let dry_run = laptop.run("mezzo drain 127.0.0.1 --mark-gone --dry-run 2>&1");
    assert!(dry_run.contains("needs --delete-data: the volume"), "{dry_run}");
    assert!(laptop.run("mezzo app rm db --dry-run").contains("warning: /db loses the files"));

    let findings = laptop.findings();
    let [(cache, silence), (db, repair)] = &findings[..] else { panic!("{findings:?}") };
    assert!(cache.starts_with("/cache loses") && db.contains("VOLUME /data"), "{findings:?}");
    let commands =
        |remedy: &str| Vec::from_iter(remedy.split('`').skip(1).step_by(2).map(String::from));
    laptop.run(commands(silence).last().unwrap());
    laptop.run(&commands(repair)[..3].join("\n"));

    assert_eq!(laptop.findings(), []);
    laptop.run("mezzo app restart db --wait");
    assert_eq!(laptop.run("mezzo exec db -- cat /data/orders"), "4711");
}

#[test]
fn only_the_own_role_reaches_an_app_but_its_route_works() {
    let laptop = Laptop::start();
    laptop.run("mezzo app create cache --image $IMAGE -p 80 --route cache.test --wait");
    let fetch = |flags: &str| {
        let client = "timeout 4 wget -qO- cache.mezzo.internal";
        laptop.try_run(&format!("mezzo run --network cluster --image $IMAGE {flags} -- {client}"))
    };

    wait("the own role", || (fetch("").stdout == b"hi\n").then_some(()));
    assert!(fetch("--role bank").stdout.is_empty());
    assert_eq!(super::routed(super::dev::ROUTER, "cache.test").as_deref(), Some("hi\n"));

    laptop.run("mezzo cluster network set --default-policy all-roles");
    wait("the other role", || (fetch("--role bank").stdout == b"hi\n").then_some(()));
}
