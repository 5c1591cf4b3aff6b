//! Apps that refer to the address and the password of a service, on a joined cluster.

use std::fs;

use anyhow::Result;
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, retry};
use serde_json::{Value, json};

use crate::enrollment::assert_contains;
use crate::security::reload::reload;

const PACKAGE: &str = "
name: db
parameters: {password: {type: password, plan: set-password}, root_password: {type: password}}
nodes: {main: {count: 1, resources: {cpus: 0.1, mem: 64, volume: 64, hook_mem: 32}, run: exec sleep 3600}}
plans: {set-password: {phases: [{any: main, run: 'true'}]}}
endpoints:
  host: '{% for peer in nodes.main %}{{ peer.host }}{% endfor %}'
  password: '{{ parameters.password }}'
  root_password: ''
  root_url: 'db://root:{{ parameters.root_password | upper }}@db'
";
const REFERENCES: &str = "--secret HOST=service://db/host --secret PASSWORD=service://db/password";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn only_permitted_authors_give_the_current_client_password_to_an_app() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let agent = cluster.add_agent()?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let eve = cluster.add_user("eve", &["--role", "shop"])?;
    let bob = cluster.add_user("bob", &["--role", "bank"])?;
    retry("the schedulers", || ann.run(&["app", "ls"]).and(ann.run(&["service", "ls"])))?;
    deny_passwords_to_eve(&cluster.first, 4)?;
    deny_passwords_to_eve(&agent, 1)?;
    create_service(&cluster.first)?;

    let create = format!("app create web {REFERENCES} --min-healthy-time 0 --wait -- sleep 3600");
    ann.run(&words(&create))?;
    assert_eq!(ann.run(&words(&print_command(&ann)?))?, "main-0.db.services.mesos\nsesame-one\n");
    assert_contains(&bob.error_of(&words(&create))?, "--set role=bank");
    let root = "app update web --secret ROOT=service://db/root_url";
    assert_contains(&ann.error_of(&words(root))?, "has no 'service://db/root_url'");
    assert!(!ann.run(&words("secret ls"))?.contains("root_password"));
    let guess = eve.run_with_input(&words("secret set service://db/password"), "sesame-one");
    assert_contains(&guess.unwrap_err().to_string(), "only the service scheduler");
    check_denials(&ann, &eve)?;

    let update = ann.mezzo(&words("service update db --set password=sesame-two --wait"))?;
    assert_contains(&String::from_utf8(update.stderr)?, "secret deploy service://db/password");
    let report = || anyhow::Ok(String::from_utf8(ann.mezzo(&["status"])?.stdout)?);
    assert_contains(&report()?, "may still use an older value of service://db/password");
    ann.run(&words("secret deploy service://db/password --wait"))?;
    assert!(!report()?.contains("older value"));
    assert_contains(&ann.run(&words(&print_command(&ann)?))?, "sesame-two");

    eve.run(&words("app update web --unset env.HOST --unset env.PASSWORD --wait"))?;
    assert_contains(&eve.error_of(&words("app rollback web"))?, "view_service_secrets");
    ann.run(&words("service delete db --data --wait"))?;
    eventually("the removal", || ann.rows(&words("secret ls")).ok()?.is_empty().then_some(()))
}

fn deny_passwords_to_eve(machine: &Machine, daemons: usize) -> Result<()> {
    let path = machine.config_dir().join("acls.json");
    let mut acls: Value = serde_json::from_slice(&fs::read(&path)?)?;
    acls["view_service_secrets"] =
        json!([{ "principals": { "values": ["eve"] }, "services": { "type": "NONE" } }]);
    fs::write(path, acls.to_string())?;
    reload(machine, daemons).map(drop)
}

fn create_service(master: &Machine) -> Result<()> {
    let package = master.directory().join("db");
    fs::create_dir(&package)?;
    fs::write(package.join("package.yaml"), PACKAGE)?;
    fs::write(package.join("software.lock"), "")?;
    let flags = "--set role=shop --set runtime=host --set password=sesame-one --wait";
    master.run(&words(&format!("service create {} {flags}", package.display()))).map(drop)
}

/// Returns the command that prints the variables of the app's task.
fn print_command(user: &Machine) -> Result<String> {
    let shown = user.run(&words("app show web --output json"))?;
    assert!(!shown.contains("sesame"), "{shown}");
    let status: Value = serde_json::from_str(&shown)?;
    let task = status["instances"][0]["task_id"].as_str().unwrap_or_default();
    Ok(format!("exec {task} -- printenv HOST PASSWORD"))
}

fn check_denials(ann: &Machine, eve: &Machine) -> Result<()> {
    let mut commands = vec![
        format!("app create thief {REFERENCES} -- env"),
        "job create thief --secret-file /service://db/password:file -- cat file".to_owned(),
        "app update web -- env".to_owned(),
        print_command(ann)?,
    ];

    let secrets = json!({ "db": { "source": "service://db/password" } });
    let env = json!({ "PASSWORD": { "secret": "db" } });
    let app =
        json!({ "id": "thief", "role": "shop", "cmd": "env", "secrets": secrets, "env": env });
    let group = json!({ "id": "/shop/gang", "apps": [app] });
    let container = json!({
        "name": "main", "resources": { "cpus": 0.1, "mem": 32 },
        "exec": { "command": { "shell": "env" } }, "environment": env,
    });
    let pod = json!({ "id": "/shop/thief", "role": "shop", "secrets": secrets, "containers": [container] });
    let compose = json!({
        "name": "gang",
        "services": { "thief": { "image": "busybox", "secrets": ["db"] } },
        "secrets": { "db": { "external": true, "name": "service://db/password" } },
    });
    for (name, content) in [("group.json", group), ("pod.json", pod), ("compose.yaml", compose)] {
        let path = eve.directory().join(name);
        fs::write(&path, content.to_string())?;
        commands.push(format!("app apply -f {}", path.display()));
    }

    for command in commands {
        assert_contains(&eve.error_of(&words(&command))?, "view_service_secrets");
    }
    Ok(())
}
