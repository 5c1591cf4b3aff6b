//! Permissions by role, for users whose tasks all run as `nobody`.

use std::process::Command;

use anyhow::{Context, Result};
use mezzo_tests_harness::{JoinedCluster, Machine, Registry, eventually, output};
use serde_json::{Value, json};

const DENIED: &str = "Not authorized";
/// Leaves the word `confidential` in the log, the sandbox and the command line of a task.
const SCRIPT: &str = "echo confidential >file; cat file; sleep 1000; true";

/// Runs a `mezzo` command that must succeed. Its arguments contain no spaces.
fn run(user: &Machine, command: &str) -> Result<String> {
    user.run(&Vec::from_iter(command.split(' ')))
}

/// Like [`run`], with a shell script as the task's command.
fn shell(user: &Machine, command: &str, script: &str) -> Result<String> {
    user.run(&Vec::from_iter(command.split(' ').chain(["--", "sh", "-c", script])))
}

#[track_caller]
fn assert_fails(user: &Machine, command: &str, expected: &str) {
    let error = user.error_of(&Vec::from_iter(command.split(' '))).expect("a failure");
    assert!(error.contains(expected), "{command}: {error}");
}

/// Sends a request with the user's certificate, to bypass the lookups of `mezzo`. Returns the body
/// and the status.
fn request(user: &Machine, url: &str, body: Option<&Value>) -> Result<String> {
    let context = user.rows(&["context", "ls"])?.remove(0);
    let name = context["name"].as_str().context("no context")?;
    let mut curl = Command::new("curl");
    curl.args(["-sSk", "--noproxy", "*", "-w", " %{http_code}", &format!("https://{url}")]);
    curl.current_dir(user.directory().join("contexts.identities").join(name));
    curl.args(["--cert", "cert.pem", "--key", "key.pem"]);
    if let Some(body) = body {
        curl.args(["--json", &body.to_string()]);
    }
    Ok(String::from_utf8(user.host().run(|| output(&mut curl))?.stdout)?)
}

fn add_developer(cluster: &mut JoinedCluster, name: &str, role: &str) -> Result<Machine> {
    cluster.add_user(name, &["--permissions", "developer", "--role", role])
}

/// Waits until the user sees `count` running tasks, and returns their framework ids and task ids.
fn running(user: &Machine, count: usize) -> Result<Vec<[String; 2]>> {
    let rows = eventually("the tasks to run", || {
        let rows = user.rows(&["ps"]).ok()?;
        (rows.len() == count && rows.iter().all(|row| row["state"] == "TASK_RUNNING"))
            .then_some(rows)
    })?;
    let ids = |row: &Value| {
        ["framework_id", "task_id"].map(|field| row[field].as_str().unwrap_or_default().to_owned())
    };
    Ok(rows.iter().map(ids).collect())
}

#[test]
fn commands_accept_names_of_apps_and_machines() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let name = "a1";
    let mut agent = cluster.machine()?;
    agent.set_name(name);
    let _agent = cluster.join_machine(agent, &cluster.token(&["agent"])?, &[])?;
    let ann = add_developer(&mut cluster, "ann", "shop")?;
    let script = "echo number $MEZZO_INSTANCE_INDEX; sleep 1000";
    shell(&ann, "app create web --instances 2 --wait", script)?;

    for (command, expected) in
        [("exec web", "0"), ("exec web.1", "1"), ("app exec /shop/web.1", "1")]
    {
        assert_eq!(shell(&ann, command, "echo $MEZZO_INSTANCE_INDEX")?.trim(), expected);
    }

    eventually("a line of each instance", || {
        run(&ann, "logs web").ok().filter(|logs| logs.lines().count() == 2)
    })?;
    assert_eq!(run(&ann, "logs web.1")?.trim(), "number 1");
    assert!(run(&ann, "stats web.1 --interval 10ms --output json")?.contains("shop_web"));
    run(&ann, "cp /etc/passwd /shop/web.1:copy")?;
    assert!(run(&ann, "cp web.1:copy -")?.contains("root:"));
    assert_fails(&ann, "port-forward web.2 80", "/shop/web has no instance 2");

    for command in ["ps", "agents"] {
        let table = run(&cluster.first, command)?;
        assert!(table.lines().all(|line| line.chars().count() <= 100), "{table}");
    }

    run(&ann, "app scale web 0 --wait")?;
    assert_fails(&ann, "exec web -- true", "/shop/web has no running instance");
    run(&ann, "run --detach --cpus 0.1 --name web -- sleep 1000")?;
    assert_fails(&ann, "logs web", "matches both the app /shop/web and the task web");

    // A decoy wins neither through its container's name, nor against an app without tasks.
    run(&ann, "run --detach --cpus 0.1 --name proxy -- sleep 1000")?;
    assert_fails(&ann, "logs /shop/web --container proxy", "/shop/web has no container");
    run(&ann, "app create proxy --instances 0 -- sleep 1000")?;
    for command in ["logs proxy", "exec proxy --container proxy -- true"] {
        assert_fails(&ann, command, "matches both the app /shop/proxy and the task proxy");
    }

    run(&cluster.first, &format!("drain {name} --now --allow-downtime"))?;
    running(&ann, 0)?;

    run(&cluster.first, &format!("maintenance schedule {name}"))?;
    run(&cluster.first, &format!("maintenance start {name}"))?;
    eventually("the agent to leave", || {
        cluster.first.rows(&["agents"]).ok()?.is_empty().then_some(())
    })?;
    run(&cluster.first, &format!("maintenance stop {name}")).map(drop)
}

#[test]
fn developers_cannot_see_enter_or_stop_tasks_of_other_roles() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let agent = cluster.add_agent()?;
    let ann = add_developer(&mut cluster, "ann", "shop")?;
    let bob = add_developer(&mut cluster, "bob", "bank")?;
    let viewer = cluster.add_user("eve", &["--permissions", "viewer"])?;

    shell(&ann, "run --detach --cpus 0.1 --name checkout-trial", SCRIPT)?;
    shell(&ann, "app create checkout --wait", SCRIPT)?;
    run(&bob, "app create ledger --wait -- sleep 1000")?;
    let tasks = running(&ann, 2)?;
    let [_, ledger] = running(&bob, 1)?.remove(0);
    running(&viewer, 3)?;

    let master = cluster.first.master_address();
    let agent_api = format!("{}:5051", agent.ip());
    let apps = format!("{}:8080", cluster.first.ip());
    for (server, path, call) in [
        (&master, "state", None),
        (&master, "tasks", None),
        (&master, "api/v1", Some("GET_STATE")),
        (&agent_api, "state", None),
        (&agent_api, "containers", None),
        (&agent_api, "monitor/statistics", None),
        (&agent_api, "api/v1", Some("GET_STATE")),
        (&apps, "v2/apps", None),
        (&apps, "v2/groups", None),
    ] {
        let url = format!("{server}/{path}");
        let call = call.map(|call| json!({ "type": call }));
        let seen = request(&bob, &url, call.as_ref())?;
        assert!(seen.contains("ledger") && !seen.contains("checkout"), "{url}: {seen}");
    }

    for ids @ [framework, task] in &tasks {
        let has_logged = |log: &String| log.contains("confidential");
        eventually("the log", || run(&ann, &format!("logs {task}")).ok().filter(has_logged))?;
        assert_eq!(run(&ann, &format!("cp {task}:file -"))?, "confidential\n");
        assert_eq!(run(&ann, &format!("exec {task} -- id -un"))?, "nobody\n");

        check_agent_refuses(&agent_api, ids, &ann, [&bob, &viewer])?;
        assert_fails(&bob, &format!("kill {task}"), "not found");
        assert_fails(&bob, &format!("kill {task} --framework {framework}"), "not found");
        assert_fails(&viewer, &format!("kill {task}"), DENIED);
        let teardown =
            json!({"type": "TEARDOWN", "teardown": {"framework_id": {"value": framework}}});
        assert!(request(&bob, &format!("{master}/api/v1"), Some(&teardown))?.ends_with("403"));

        // Bob's tasks run as the same Unix user as Ann's, but cannot reach her sandbox.
        let sandbox = run(&ann, &format!("exec {task} -- pwd -P"))?;
        let spy =
            format!("id -un; cat {}/file /proc/*/cwd/file /proc/*/cmdline; true", sandbox.trim());
        let seen = shell(&bob, &format!("exec {ledger}"), &spy)?;
        assert!(seen.starts_with("nobody\n") && !seen.contains("confidential"), "{seen}");
        assert_fails(
            &bob,
            &format!("run --cpus 0.1 --uri {}/file -- true", sandbox.trim()),
            "fetch",
        );
    }

    let restart =
        request(&bob, &format!("{apps}/v2/apps/shop/checkout/restart"), Some(&json!({})))?;
    assert!(restart.contains(DENIED), "{restart}");
    assert_fails(&bob, "run --role shop -- true", DENIED);
    assert_fails(&ann, "frameworks remove marathon --allow-downtime", DENIED);
    assert_eq!(running(&ann, 2)?, tasks);

    for [_, task] in &tasks {
        run(&ann, &format!("kill {task}"))?;
    }
    run(&ann, "app rm checkout")?;
    running(&ann, 0)?;
    check_services(&cluster.first, &ann, &bob)
}

/// The attack: the strangers have learned the ids of the owner's task, and call its agent.
fn check_agent_refuses(
    agent: &str,
    [framework, task]: &[String; 2],
    owner: &Machine,
    strangers: [&Machine; 2],
) -> Result<()> {
    let listing = request(owner, &format!("{agent}/containers"), None)?;
    let containers: Vec<Value> = serde_json::from_str(listing.trim_end_matches("200"))?;
    let container = containers.iter().find(|row| row["executor_id"] == *task).context("no row")?;
    let id = json!({ "value": container["container_id"] });
    let child = json!({"container_id": {"parent": id, "value": "spy"}, "command": {"value": "id"}});

    let path = format!("/frameworks/{framework}/executors/{task}/runs/latest/file");
    for (name, fields) in [
        ("read_file", json!({ "path": path, "offset": 0 })),
        ("launch_container", child.clone()),
        ("launch_nested_container_session", child),
        ("attach_container_output", json!({ "container_id": id })),
        ("kill_container", json!({ "container_id": id })),
    ] {
        let call = json!({ "type": name.to_uppercase(), name: fields });
        for stranger in strangers {
            let reply = request(stranger, &format!("{agent}/api/v1"), Some(&call))?;
            assert!(reply.ends_with("403"), "{name}: {reply}");
        }
    }
    Ok(())
}

fn check_services(admin: &Machine, ann: &Machine, bob: &Machine) -> Result<()> {
    // No agent matches, so that nothing is downloaded.
    let create = "service create zookeeper --insecure --set placement=rack:IS:none --name";
    run(ann, &format!("{create} locks"))?;
    assert_eq!(ann.rows(&["service", "ls"])?.len(), 1);
    assert_eq!(bob.rows(&["service", "ls"])?.len(), 0);

    assert_fails(bob, "service delete locks", DENIED);
    assert_fails(bob, &format!("{create} other --set role=shop"), DENIED);
    assert_fails(
        bob,
        "service create hdfs --insecure --set zookeeper=locks",
        "may not read the passwords of services",
    );

    // The attack: Bob takes the name that the profile gives to a dependency.
    run(bob, &format!("{create} hdfs-zookeeper"))?;
    let with_dependency = "service create hdfs --profile dev --insecure --dry-run";
    assert_fails(admin, with_dependency, "'hdfs-zookeeper' already exists");
    run(bob, with_dependency)?;
    run(admin, &format!("{with_dependency} --name files"))?;
    run(ann, "service delete locks").map(drop)
}

#[test]
fn developer_is_root_only_inside_images() -> Result<()> {
    // With this setting, only the ACLs keep the developer from running as root.
    let mut cluster = JoinedCluster::init_with(&[], &[("MEZZO_MASTER_ROOT_SUBMISSIONS", "true")])?;
    let agent = cluster.add_agent()?;
    let registry = agent.host().run(Registry::start)?;
    let image = agent.host().run(|| registry.push_busybox("busybox", "", &[]))?;
    let ann = add_developer(&mut cluster, "ann", "shop")?;

    assert_eq!(run(&ann, "run -- echo hi")?, "hi\n");
    assert_eq!(run(&ann, &format!("run --image {image} -- id -u"))?, "0\n");
    run(&ann, &format!("app create web --image {image} --wait -- sleep 1000"))?;
    let [_, web] = running(&ann, 1)?.remove(0);
    assert_eq!(run(&ann, &format!("exec {web} -- id -u"))?, "0\n");

    for command in ["run", "app create attack"] {
        for flags in ["--user root", "--user daemon"] {
            assert_fails(&ann, &format!("{command} {flags} -- true"), DENIED);
        }
    }

    let container = json!({"type": "DOCKER", "docker": {"image": image, "privileged": true}});
    let app = json!({ "id": "/shop/attack", "container": container });
    let reply = request(&ann, &format!("{}:8080/v2/apps", cluster.first.ip()), Some(&app))?;
    assert!(reply.contains(DENIED), "{reply}");

    // The agent's key is out of reach by path, by URI and by volume.
    let key = agent.config_dir().join("agent/key.pem");
    assert!(key.exists());
    let key = key.display();
    assert_eq!(shell(&ann, "run", &format!("cat {key}; true"))?, "");
    assert_fails(&ann, &format!("run --image {image} --uri {key} -- true"), "fetch");
    assert_fails(&ann, &format!("run --image {image} -v {key}:/key -- true"), "allowed-host-paths");

    // Ann cannot enter a task that runs as root on the host, even in her own role.
    run(&cluster.first, "run --detach --name backup --role shop --user root -- sleep 1000")?;
    running(&ann, 2)?;
    assert_fails(&ann, "exec backup -- true", DENIED);
    assert_fails(&ann, "users add mallory --permissions admin", "only administrators");
    let roster = format!("{}/cluster/v1/roster", cluster.first.master_address());
    assert!(request(&ann, &roster, Some(&json!({})))?.ends_with("403"));

    assert_fails(&cluster.first, "users add bob --role Data_Science", "--role data-science");
    Ok(())
}
