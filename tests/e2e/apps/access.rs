//! TLS, authentication and permissions of the app scheduler.

mod built_images;
mod values;

use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use mezzo_tests_harness::{Cluster, Marathon, Options, output};
use serde_json::Value::{self, Null};
use serde_json::json;

use super::{Fixture, items, sleeper, text, wait, with};
use crate::images::succeeded;

/// A cluster with certificates and ACLs. `ann` owns `/shop`, and `ops` everything; `guest` has only
/// a password.
struct Secured {
    standby: Marathon,
    leader: Marathon,
    cluster: Cluster,
}

impl Secured {
    fn start() -> Secured {
        Secured::with_acls(&acls())
    }

    fn with_acls(acls: &Value) -> Secured {
        let mut cluster =
            Cluster::prepare(Options::default()).expect("the cluster should be set up");
        let directory = cluster.directory().display().to_string();

        for name in ["master", "agent", "marathon", "ops", "ann"] {
            succeeded(
                &cluster
                    .mezzo(&["certs", "--dir", &directory, name, "--host=127.0.0.1"])
                    .expect("mezzo should run"),
            );
        }

        let credentials = format!("{directory}/credentials");
        let known = json!({ "credentials": [{ "principal": "guest", "secret": "g1" }] });
        std::fs::write(&credentials, known.to_string()).expect("the write should succeed");
        std::fs::set_permissions(&credentials, PermissionsExt::from_mode(0o600))
            .expect("chmod should succeed");

        let flags = |name| [tls_flags(&directory, name), vec![format!("--acls={acls}")]].concat();
        cluster.options().master_flags = flags("master");
        cluster.options().agent_flags = flags("agent");
        cluster.start_master().expect("the master should start");
        cluster.start_agent_alone().expect("the agent should start");

        let flags = flags("marathon");
        let flags = Vec::from_iter(
            flags.iter().map(String::as_str).chain(["--http-credentials", &credentials]),
        );
        let start =
            || Marathon::start(cluster.address(), &flags).expect("the scheduler should start");
        Secured { leader: start(), standby: start(), cluster }
    }

    /// `caller` is the name of a certificate, or `PRINCIPAL:SECRET`, or empty.
    fn curl(&self, copy: &Marathon, caller: &str, path: &str) -> Command {
        self.curl_at(copy.address(), caller, path)
    }

    fn curl_at(&self, address: &str, caller: &str, path: &str) -> Command {
        let mut curl = curl(&format!("https://{address}{path}"));
        curl.current_dir(self.cluster.directory()).args(["--cacert", "ca.pem"]);
        if caller.contains(':') {
            curl.args(["--user", caller]);
        } else if !caller.is_empty() {
            curl.args(["--cert", &format!("{caller}.pem"), "--key", &format!("{caller}-key.pem")]);
        }
        curl
    }

    /// Runs `mezzo domain` as an administrator.
    fn domain(&self, words: &[&str]) -> Output {
        let flags = tls_flags(&self.cluster.directory().display().to_string(), "ops");
        let arguments =
            flags.iter().map(String::as_str).chain(["domain"]).chain(words.iter().copied());
        self.cluster.mezzo(&Vec::from_iter(arguments)).expect("mezzo should run")
    }

    /// Sends a request through the standby, which must respond with `status`.
    #[track_caller]
    fn expect(&self, status: u16, caller: &str, method: &str, path: &str, body: &Value) -> Value {
        let mut curl = self.curl(&self.standby, caller, path);
        if !body.is_null() {
            curl.args(["--data", &body.to_string()]);
        }
        expect(status, curl.args(["--request", method]))
    }
}

fn tls_flags(directory: &str, name: &str) -> Vec<String> {
    vec![
        format!("--tls-ca={directory}/ca.pem"),
        format!("--tls-cert={directory}/{name}.pem"),
        format!("--tls-key={directory}/{name}-key.pem"),
    ]
}

fn acls() -> Value {
    let rule = |principal: &str, kind: &str, objects: &[&str]| json!({ "principals": { "values": [principal] }, kind: { "values": objects } });
    json!({
        "permissive": false,
        "administrators": { "values": ["ops", "agent"] },
        "store_state": [rule("marathon", "namespaces", &["marathon"])],
        "register_frameworks": [rule("marathon", "roles", &["marathon", "shop"]), rule("ann", "roles", &["shop"])],
        "run_tasks": [rule("marathon", "users", &["root", "nobody"]), rule("ann", "users", &["nobody"])],
        "view_frameworks": [rule("ann", "users", &["root"])],
        "view_apps": [rule("ann", "apps", &["/shop/%"])],
        "manage_apps": [rule("ann", "apps", &["/shop/%"])],
    })
}

fn curl(url: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--no-buffer",
        "--noproxy",
        "*",
        "--max-time",
        "120",
        url,
    ]);
    curl
}

#[track_caller]
fn expect(status: u16, curl: &mut Command) -> Value {
    let printed =
        succeeded(&output(curl.args(["--write-out", "%{http_code}"])).expect("curl should run"));
    let (body, code) = printed.split_at(printed.len() - 3);
    assert_eq!(code, status.to_string(), "{curl:?}: {body}");
    serde_json::from_str(body).unwrap_or_default()
}

fn anns_app() -> Value {
    with(sleeper("/shop/web", 1), json!({ "user": "nobody", "role": "shop" }))
}

#[test]
fn caller_sees_and_changes_only_own_group() {
    let mut acls = acls();
    for action in ["reserve_resources", "create_volumes", "resize_volumes"] {
        acls[action] = acls["register_frameworks"].clone();
    }
    let secured = Secured::with_acls(&acls);
    assert_both_copies_check_callers(&secured);
    assert_eq!(secured.expect(200, "ann", "GET", "/v2/info", &Null)["marathon_config"], json!({}));

    let streams = ["/v2/events", "/mezzo/v1/endpoints"].map(|path| {
        let mut curl = secured.curl(&secured.standby, "ann", path);
        let mut curl = curl
            .args(["--dump-header", "-"])
            .stdout(Stdio::piped())
            .spawn()
            .expect("curl should start");
        let mut lines = BufReader::new(curl.stdout.take().expect("the output should be piped"))
            .lines()
            .map_while(Result::ok);
        assert!(lines.next().is_some_and(|status| status.contains("200")));
        (curl, lines)
    });

    // One instance runs, and the other instance keeps the app in the queue and its deployment
    // running.
    let vault = with(sleeper("/bank/vault", 2), json!({ "constraints": [["hostname", "UNIQUE"]] }));
    let created = secured.expect(201, "ops", "POST", "/v2/apps", &vault);
    let task = wait("the task", || {
        items(&secured.expect(200, "ops", "GET", "/v2/tasks?status=running", &Null)["tasks"])
            .first()
            .cloned()
    });

    secured.expect(201, "ann", "POST", "/v2/apps", &anns_app());
    for (mut curl, mut lines) in streams {
        let first = lines.find(|line| line.contains("bank") || line.contains("shop"));
        assert!(first.as_ref().is_some_and(|line| !line.contains("bank")), "{first:?}");
        curl.kill().and_then(|()| curl.wait()).expect("curl should exit");
    }

    assert_ann_cannot_see_bank(&secured);
    assert_ann_is_forbidden(&secured, &vault, &task, &created["deployments"][0]);
    assert_ann_cannot_use_volume(&secured, "/bank", "marathon");
    assert_ann_cannot_use_volume(&secured, "/shop/audit", "marathon");

    let flags = tls_flags(&secured.cluster.directory().display().to_string(), "ann");
    let arguments = Vec::from_iter(flags.iter().map(String::as_str).chain(["app", "ls"]));
    assert!(
        succeeded(&secured.cluster.mezzo(&arguments).expect("mezzo should run"))
            .contains("shop/web")
    );
}

fn assert_both_copies_check_callers(secured: &Secured) {
    for copy in [&secured.leader, &secured.standby] {
        for (status, caller, path) in [
            (200, "", "/ping"),
            (401, "", "/v2/apps"),
            (401, "guest:wrong", "/v2/apps"),
            (200, "guest:g1", "/v2/apps"),
            (403, "guest:g1", "/v2/events"),
            (403, "ann", "/metrics"),
        ] {
            expect(status, &mut secured.curl(copy, caller, path));
        }

        let forged = r#"Mezzo-Forwarded: {"token": "", "sender": "Standby"}"#;
        expect(503, secured.curl(copy, "", "/v2/apps").args(["--header", forged]));
    }
}

fn assert_ann_cannot_see_bank(secured: &Secured) {
    for path in [
        "/v2/apps",
        "/v2/groups",
        "/v2/tasks",
        "/v2/queue",
        "/v2/deployments",
        "/mezzo/v1/apps",
        "/mezzo/v1/page",
    ] {
        let sees_bank =
            |caller| secured.expect(200, caller, "GET", path, &Null).to_string().contains("bank");
        assert!(sees_bank("ops") && !sees_bank("ann"), "{path}");
    }

    for path in [
        "/v2/apps/bank/vault",
        "/v2/apps/bank/vault/versions",
        "/v2/groups/bank",
        "/mezzo/v1/explain/bank/vault",
        "/mezzo/v1/network/bank/vault",
        "/mezzo/v1/traffic/bank/vault",
    ] {
        secured.expect(404, "ann", "GET", path, &Null);
    }
}

/// Checks that ann may touch neither the app `vault`, with its task and deployment, nor the
/// scheduler's own settings.
fn assert_ann_is_forbidden(secured: &Secured, vault: &Value, task: &Value, deployment: &Value) {
    for (method, path, body) in [
        ("PUT", "/v2/apps", json!([vault])),
        ("POST", "/mezzo/v1/apply", json!({ "definition": vault, "dryRun": true })),
        ("DELETE", "/v2/apps/shop%2F..%2Fbank/vault", Null),
        ("POST", "/v2/tasks/delete", json!({ "ids": [task["id"]] })),
        ("PUT", "/v2/groups", json!({ "groups": [] })),
        ("DELETE", &format!("/v2/deployments/{}?force=true", text(&deployment["id"])), Null),
        ("DELETE", "/v2/leader", Null),
        ("POST", "/mezzo/v1/rebalance/bank/missing", json!({})),
        ("POST", "/mezzo/v1/replace/bank/vault", json!({ "index": 0, "dryRun": true })),
        ("POST", "/mezzo/v1/volumes/bank/vault", json!([])),
        ("POST", "/mezzo/v1/transfer/bank", Null),
        ("POST", "/mezzo/v1/restart", json!({ "apps": ["/bank/missing"] })),
        ("PUT", "/mezzo/v1/domains/bank.test?role=shop", Null),
        ("DELETE", "/mezzo/v1/domains/bank.test", Null),
        ("DELETE", "/mezzo/v1/claims/bank.test?force=true", Null),
        ("GET", "/mezzo/v1/masters-backup", Null),
        ("POST", "/mezzo/v1/masters-backup", Null),
        ("DELETE", "/mezzo/v1/masters-backup", Null),
        ("GET", "/mezzo/v1/acme", Null),
        ("PUT", "/mezzo/v1/acme", Null),
        ("DELETE", "/mezzo/v1/acme", Null),
        ("GET", "/mezzo/v1/acme/reissue", Null),
        ("POST", "/mezzo/v1/acme/reissue", Null),
        ("POST", "/mezzo/v1/certificates?role=bank&secret=tls", Null),
        ("GET", "/mezzo/v1/router/challenges/token?host=bank.test", Null),
        ("PUT", "/mezzo/v1/router/settings?tcpPorts=22", Null),
        ("GET", "/mezzo/v1/router/projects/bank", Null),
        ("POST", "/mezzo/v1/notifications/chat/test?role=bank", Null),
        ("GET", "/mezzo/v1/notification-networks", Null),
        ("DELETE", "/mezzo/v1/notification-networks?network=10.0.0.1", Null),
    ] {
        secured.expect(403, "ann", method, path, &body);
    }
}

/// Creates a volume whose role ann lacks. She may have its project.
fn assert_ann_cannot_use_volume(secured: &Secured, project: &str, role: &str) {
    let has_project = project.starts_with("/shop/");
    let path = |endpoint: &str| format!("/mezzo/v1/{endpoint}{project}");
    let apps = |id: &str, role: &str, size: u32| {
        let mezzo = json!({ "volumes": [{ "name": "data", "path": "data", "size": size }] });
        let fields = json!({ "id": format!("{project}/{id}"), "role": role, "mezzo": mezzo });
        json!([with(anns_app(), fields)])
    };
    let list = |caller| secured.expect(200, caller, "GET", &path("volumes"), &Null);

    secured.expect(200, "ops", "PUT", "/v2/apps", &apps("db", role, 8));
    let id = wait("the volume", || {
        let volume = &list("ops")[0];
        (volume["state"] == "used").then(|| volume["id"].clone())
    });
    assert_eq!(items(&list("ann")).len(), usize::from(has_project));

    let forbid = |method, path: &str, body| secured.expect(403, "ann", method, path, &body);
    forbid("PUT", "/v2/apps?force=true", apps("spy", role, 8));
    forbid("PUT", "/v2/apps?force=true", apps("db", role, 16));
    let status = if has_project { 422 } else { 403 };
    secured.expect(status, "ann", "PUT", "/v2/apps", &apps("spy", "shop", 8));

    // The volume of an app without an image allows no transfer at all.
    secured.expect(200, "ops", "DELETE", &format!("/v2/apps{project}/db?force=true"), &Null);
    wait("the end of the app", || (list("ops")[0]["state"] == "kept").then_some(()));
    for direction in ["export", "import"] {
        let body = json!({ "direction": direction, "name": "data", "role": "shop", "stop": true });
        forbid("POST", &path("transfer"), body);
    }
    for method in ["POST", "DELETE"] {
        let body = json!([id]);
        secured.expect(409, "ann", method, "/mezzo/v1/project-volumes/shop/other", &body);
        forbid(method, &path("project-volumes"), body);
    }
}

#[test]
fn developer_cannot_route_names_of_the_masters_or_of_another_role() {
    let secured = Secured::start();
    let domain = |words: &[&str]| succeeded(&secured.domain(words));
    let create = |status, host: &str| {
        let fields =
            json!({ "instances": 0, "portDefinitions": [{}], "mezzo": { "routes": [host] } });
        secured.expect(status, "ann", "POST", "/v2/apps", &with(anns_app(), fields)).to_string()
    };

    assert!(create(422, "127.0.0.1").contains("is a name or address of the masters"));

    domain(&["assign", "bank.test", "bank/web+1"]);
    assert!(create(422, "pay.bank.test").contains("assigned to another role"));
    assert!(domain(&["ls"]).contains("bank/web+1"));
    assert_eq!(secured.expect(200, "ann", "GET", "/mezzo/v1/domains", &Null), json!([]));

    domain(&["rm", "bank.test"]);
    create(201, "pay.bank.test");
}

#[test]
fn removed_host_stays_with_its_role_until_an_administrator_frees_it() {
    let secured = Secured::start();
    let put = |status, caller, app: Value, host: &str| {
        let fields =
            json!({ "instances": 0, "portDefinitions": [{}], "mezzo": { "routes": [host] } });
        let apps = json!([with(app, fields)]);
        secured.expect(status, caller, "PUT", "/v2/apps?force=true", &apps).to_string()
    };
    for host in ["pay.test", "pya.test"] {
        put(200, "ops", sleeper("/bank/pay", 0), host);
    }

    for caller in ["ann", "ops"] {
        let refusal = put(422, caller, anns_app(), "pay.test");
        assert!(refusal.contains("`mezzo domain free pay.test`"), "{refusal}");
        assert_eq!(refusal.contains("'marathon'"), caller == "ops", "{refusal}");
    }
    assert!(succeeded(&secured.domain(&["claims"])).contains("pay.test"));
    assert_eq!(secured.expect(200, "ann", "GET", "/mezzo/v1/claims", &Null), json!([]));

    succeeded(&secured.domain(&["free", "pay.test"]));
    put(200, "ann", anns_app(), "pay.test");

    // The other host still has its route.
    for words in [&["free", "pya.test"][..], &["assign", "pya.test", "shop"]] {
        let refused = secured.domain(words);
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && message.contains("--force"), "{message}");
    }
    succeeded(&secured.domain(&["free", "pya.test", "--force"]));
    put(200, "ann", anns_app(), "pya.test");

    succeeded(&secured.domain(&["assign", "5432", "shop"]));
    succeeded(&secured.domain(&["rm", "tcp://:5432"]));
}

#[test]
fn users_see_only_their_routes_and_cannot_act_as_routers() {
    let secured = Secured::start();
    let fields = json!({ "mezzo": { "routes": ["vault.test"] } });
    secured.expect(201, "ops", "POST", "/v2/apps", &with(sleeper("/bank/vault", 0), fields));
    for caller in ["ops", "ann"] {
        for path in ["/mezzo/v1/routes", "/mezzo/v1/traefik"] {
            let routes = secured.expect(200, caller, "GET", path, &Null).to_string();
            assert_eq!(routes.contains("vault.test"), caller == "ops", "{path}");
        }
        secured.expect(403, caller, "GET", "/mezzo/v1/endpoints?router=true", &Null);
        secured.expect(403, caller, "POST", "/mezzo/v1/router/reports", &json!({}));
    }
}

#[test]
fn caller_gains_no_user_role_or_privilege() {
    let secured = Secured::start();

    let volume = json!({ "containerPath": "data", "mode": "RW", "persistent": { "size": 32 } });
    for (fields, action) in [
        (json!({ "user": "root" }), "run_tasks"),
        (json!({ "user": null }), "run_tasks"),
        (
            json!({ "container": { "docker": { "image": "busybox", "privileged": true } } }),
            "run_tasks",
        ),
        (json!({ "role": "marathon" }), "register_frameworks"),
        (json!({ "container": { "type": "MESOS", "volumes": [volume] } }), "reserve_resources"),
    ] {
        let refusal = secured.expect(403, "ann", "POST", "/v2/apps", &with(anns_app(), fields));
        assert!(
            text(&refusal["message"]).contains(&format!("'ann' may not {action}")),
            "{refusal}"
        );
    }

    // The scheduler itself lacks this role.
    secured.expect(
        403,
        "ops",
        "POST",
        "/v2/apps",
        &with(sleeper("/bank/web", 1), json!({ "role": "bank" })),
    );

    // A partial update and a rollback would inherit the user that an administrator chose.
    let as_root = secured.expect(
        201,
        "ops",
        "POST",
        "/v2/apps",
        &with(anns_app(), json!({ "user": "root", "instances": 0 })),
    );
    secured.expect(403, "ann", "PATCH", "/v2/apps/shop/web", &json!({ "cmd": "id" }));
    secured.expect(200, "ann", "PUT", "/v2/apps/shop/web", &anns_app());
    for path in ["/v2/apps/shop/web?force=true", "/v2/groups/shop?force=true"] {
        secured.expect(403, "ann", "PUT", path, &json!({ "version": as_root["version"] }));
    }

    wait("the permitted app", || {
        (secured.expect(200, "ann", "GET", "/v2/apps/shop/web", &Null)["app"]["tasksRunning"] == 1)
            .then_some(())
    });
}

#[test]
fn open_scheduler_follows_rules_of_daemons() {
    let acls = json!({ "register_frameworks": [{ "principals": { "type": "NONE" }, "roles": { "values": ["bank"] } }] });
    let options = Options {
        root_submissions: false,
        master_flags: vec![format!("--acls={acls}")],
        ..Options::default()
    };
    let fixture = Fixture::start_with(options, &[]);

    for flag in ["--ip=0.0.0.0", "--credential=/dev/null"] {
        let refused = fixture.cluster.mezzo(&["app-scheduler", flag]).expect("mezzo should run");
        assert!(
            String::from_utf8_lossy(&refused.stderr).contains("without authentication"),
            "{refused:?}"
        );
    }

    let url = format!("http://{}/v2/apps", fixture.marathon.address());
    for header in
        ["Host: evil.example", "Origin: http://evil.example", "Sec-Fetch-Site: cross-site"]
    {
        expect(
            403,
            curl(&url).args(["--header", header, "--data", &sleeper("/evil", 1).to_string()]),
        );
    }
    expect(200, curl(&url).args(["--header", "Host: marathon.mesos:8080"]));

    // The master refuses a user and a role, but other apps still start.
    for app in [
        sleeper("/root", 1),
        with(anns_app(), json!({ "id": "/bank/web", "role": "bank" })),
        anns_app(),
    ] {
        fixture.expect(201, "POST", "/v2/apps", &app);
    }

    wait("the refusal", || {
        fixture.get("/v2/apps/root")["app"]["lastTaskFailure"]["message"]
            .as_str()?
            .contains("--root-submissions")
            .then_some(())
    });
    wait("the permitted app", || fixture.task_ids("/shop/web").pop_first());
    assert!(fixture.task_ids("/bank/web").is_empty());
}
