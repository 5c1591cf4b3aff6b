//! Both schedulers on one cluster, with data of each kind.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{
    Marathon, Reply, ServiceCluster, ServiceOptions, ServiceTestbed, http_request, retry,
};
use serde_json::{Value, json};

use crate::services::EXAMPLE;

const IDLE: &str = "--user nobody --cpus 0.1 --mem 32 --min-healthy-time 0 --wait -- sleep 1000";

/// The apps with data, and the flags of their volumes.
const DATABASES: [(&str, &str); 2] =
    [("shop/db", "--mount data:data --backup @daily"), ("old", "--persistent-volume data:16M")];

struct Testbed {
    apps: Marathon,
    cluster: ServiceCluster,
}

impl Testbed {
    fn start() -> Result<Testbed> {
        let agent_flags = vec!["--hostname=127.0.0.1".to_owned()];
        let options = ServiceOptions { agents: 1, agent_flags, ..Default::default() };
        let cluster = ServiceCluster::start(options)?;
        let bed = Testbed { apps: Marathon::start(cluster.master.address(), &[])?, cluster };
        retry("the app scheduler", || bed.cluster.mezzo("app ls"))?;

        bed.create_databases()?;
        for (name, _) in DATABASES {
            bed.cluster.mezzo(&format!("exec /{name} -- touch data/orders"))?;
        }
        bed.cluster.create(EXAMPLE, "notes", "")?;
        Ok(bed)
    }

    fn create_databases(&self) -> Result<()> {
        for (name, volume) in DATABASES {
            self.cluster.mezzo(&format!("app create {name} {volume} {IDLE}"))?;
        }
        Ok(())
    }

    /// Sends a request such as `POST /v1/impact` to the scheduler that has the path.
    fn send(&self, line: &str, body: &Value) -> Result<Reply> {
        let (method, path) = line.split_once(' ').context("no path")?;
        if !path.starts_with("/v1/") {
            return self.apps.request(method, path, body);
        }
        let address = self.cluster.scheduler_address();
        http_request(address, address, method, path, &body.to_string())
    }

    /// Returns the parts of both schedulers' state that the harmful requests would change.
    fn state(&self) -> Result<Value> {
        let get =
            |path: &str| self.send(&format!("GET {path}"), &Value::Null).map(|reply| reply.json());
        let fields = |list: &Value, keys: &[&str]| {
            let items = list.as_array().into_iter().flatten();
            Vec::from_iter(items.flat_map(|item| keys.iter().map(|key| item[key].clone())))
        };

        let service = get("/v1/services/notes")?;
        Ok(json!([
            fields(&get("/v2/apps")?["apps"], &["id", "version"]),
            fields(&get("/mezzo/v1/volumes/")?, &["id", "state"]),
            get("/mezzo/v1/router/settings")?,
            fields(&service["nodes"], &["task"]),
            fields(&service["plans"], &["id"]),
        ]))
    }
}

fn update(id: &str, mut fields: Value) -> Value {
    fields["id"] = id.into();
    json!({ "definition": fields, "mode": "update", "force": true })
}

fn apply_from(remote: &str, cmd: &str) -> Value {
    let origin = json!({ "remote": remote });
    json!({
        "definition": [{ "id": "/deploy/web", "cmd": cmd, "instances": 0 }],
        "composeFile": { "services": ["/deploy/web"], "isUnnamed": true, "origin": origin },
        "force": true,
    })
}

#[test]
fn schedulers_refuse_each_harm_and_change_nothing() -> Result<()> {
    const APPLY: &str = "POST /mezzo/v1/apply";
    let bed = Testbed::start()?;
    for line in [
        "cluster router --tcp-ports 31999",
        &format!("app create shop/web --route shop.test --no-health-check {IDLE}"),
        &format!("app create left/db --mount data:data {IDLE}"),
        &format!("app create gone --persistent-volume data:16M {IDLE}"),
        "app create tcp --instances 0 --route tcp://:31999 -- true",
        "app rm left/db --wait",
        "app rm gone --wait",
    ] {
        bed.cluster.mezzo(line)?;
    }
    ensure!(bed.send(APPLY, &apply_from("example.org/blog", "true"))?.status == 200);

    let left = bed.send("GET /mezzo/v1/volumes/left", &Value::Null)?.json();
    let database = bed.send("GET /mezzo/v1/apps/shop/db", &Value::Null)?.json();
    let new_app = |settings| json!({ "definition": { "id": "/shop/new", "cmd": "true", "mezzo": settings }, "force": true });
    let mut slow = update("/shop/web", json!({ "env": { "A": "1" } }));
    slow["beganAt"] = "2020-01-01T00:00:00Z".into();
    let mistyped = json!({ "name": "dta", "path": "data" });
    let deletion = json!({ "deleteData": true, "force": true });

    let before = bed.state()?;
    for (kind, line, body) in [
        ("dataLoss", "POST /mezzo/v1/remove/shop", deletion.clone()),
        ("dataLoss", "POST /mezzo/v1/remove/old", deletion),
        ("dataLoss", "POST /mezzo/v1/replace/old", json!({ "index": 0 })),
        ("dataLoss", "DELETE /mezzo/v1/volumes/gone", Value::Null),
        ("dataLoss", "DELETE /mezzo/v1/project-volumes/left", json!([left[0]["id"]])),
        ("dataLoss", "DELETE /v1/services/notes?data=true&force=true", json!({})),
        ("dataLoss", "POST /v1/services/notes/nodes/replace", json!({ "nodes": ["web-0"] })),
        ("dataLoss", APPLY, update("/shop/db", json!({ "mezzo": { "volumes": [mistyped] } }))),
        ("downtime", APPLY, update("/shop/web", json!({ "mezzo": { "routes": ["other.test"] } }))),
        ("downtime", "PUT /mezzo/v1/router/settings?tcpPorts=none", Value::Null),
        ("secondWriter", APPLY, update("/shop/db", json!({ "instances": 2 }))),
        ("secondWriter", APPLY, new_app(json!({ "volumes": database["app"]["mezzo"]["volumes"] }))),
        ("splitTraffic", APPLY, new_app(json!({ "routes": ["shop.test"] }))),
        ("overwrite", APPLY, slow),
        ("overwrite", APPLY, apply_from("example.org/wiki", "false")),
        ("lostProtection", APPLY, update("/shop/db", json!({ "mezzo": { "backup": null } }))),
    ] {
        let reply = bed.send(line, &body)?;
        let answer = reply.json();
        let mut harms = answer["harms"].as_array().into_iter().flatten();
        ensure!(
            reply.status == 409 && harms.any(|harm| harm["kind"] == kind),
            "{line} {body}: {reply:?}"
        );
        ensure!(bed.state()? == before, "{line} {body} has changed something");
    }

    // An answer covers only the harm that the user has seen.
    let scale = |line: &str, instances| {
        bed.send(line, &update("/shop/db", json!({ "instances": instances })))
    };
    let answer = scale(APPLY, 2)?.json();
    let confirmed =
        format!("{APPLY}?confirm={}", answer["harms"][0]["id"].as_str().context("no id")?);
    ensure!((scale(&confirmed, 3)?.status, scale(&confirmed, 2)?.status) == (409, 200));
    Ok(())
}

#[test]
fn force_alone_deletes_no_data() -> Result<()> {
    let bed = Testbed::start()?;
    let cluster = &bed.cluster;
    cluster.mezzo("service run notes write --set text=kept --wait")?;
    let file = cluster.directory().join("shop.json");
    std::fs::write(
        &file,
        r#"{"id": "/shop/report", "cmd": "true", "user": "nobody", "mezzo": {"job": {}}}"#,
    )?;

    for line in [
        "mark-agent-gone 127.0.0.1",
        "drain 127.0.0.1 --mark-gone",
        "app scale shop/db 2",
        "service node replace notes web-0",
    ] {
        let refusal = cluster.mezzo(&format!("{line} --force")).err().context(line)?;
        ensure!(refusal.to_string().contains("to go ahead, add --"), "{line}: {refusal}");
    }
    for line in ["frameworks remove marathon", "frameworks remove services"] {
        let refusal = cluster.mezzo(line).err().context(line)?;
        ensure!(refusal.to_string().contains("add --allow-downtime"), "{line}: {refusal}");
    }

    for line in [
        &format!("app apply -f {}", file.display()),
        "app update shop/db -e A=1",
        "app update old -e A=1",
        "app rollback old",
        "app restart shop",
        "app scale shop/db 0",
        "app scale old 0",
        "app scale old 1",
        "job update shop/report -e A=1",
        "job rm shop/report",
        "app rm shop",
        "app rm old",
        "service node restart notes web",
        "service node stop notes web",
        "service delete notes",
    ] {
        cluster.mezzo(&format!("{line} --force --wait"))?;
    }

    bed.create_databases()?;
    for (name, _) in DATABASES {
        cluster.mezzo(&format!("exec /{name} -- test -e data/orders"))?;
    }
    let volumes = cluster.agent_directories().next().context("no agent")?;
    let search = std::process::Command::new("grep")
        .args(["-rlx", "kept", "--include=note.txt"])
        .arg(volumes)
        .output()?;
    ensure!(
        String::from_utf8(search.stdout)?.lines().count() == 2,
        "a note of the service is lost"
    );
    Ok(())
}
