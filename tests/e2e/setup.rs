//! `mezzo cluster`, `mezzo users` and `mezzo login`, used as `docs/operate/install.md`
//! describes.

use std::fs;

use anyhow::{Context, Result, anyhow};
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, http_request, retry};
use nix::sys::signal::{Signal, kill};
use serde_json::Value;

pub(crate) const EXAMPLE_PACKAGE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../frameworks/services/example");

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns the arguments of the `mezzo` commands that `output` asks the operator to run.
fn printed_commands<const N: usize>(output: &str) -> Result<[Vec<&str>; N]> {
    let commands = output.lines().filter_map(|line| line.trim().strip_prefix("mezzo "));
    Vec::from_iter(commands.map(words))
        .try_into()
        .map_err(|_| anyhow!("expected {N} commands: {output}"))
}

/// Waits until `mezzo LIST` shows `count` rows whose state ends with `state`, and returns these
/// rows.
fn wait_for(client: &Machine, list: &str, count: usize, state: &str) -> Result<Vec<Value>> {
    eventually(&format!("{count} times {state} in `mezzo {list}`"), || {
        let mut rows = client.rows(&[list]).ok()?;
        rows.retain(|row| row["state"].as_str().is_some_and(|shown| shown.ends_with(state)));
        (rows.len() == count).then_some(rows)
    })
    .with_context(|| format!("{:?}\n{}", client.run(&[list]), client.log()))
}

#[track_caller]
fn assert_refused(machine: &Machine, command: &str, reason: &str) {
    let error = machine.error_of(&words(command)).unwrap();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn five_commands_build_a_cluster_that_runs_the_app_of_a_developer() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let instructions = cluster.instructions.clone();
    let [agent, second, third, _] = printed_commands(&instructions)?;

    let mut machines = Vec::new();
    for command in [&second, &third, &agent, &agent] {
        let mut machine = cluster.machine()?;
        machine.launch(command)?;
        machines.push(machine);
    }
    for machine in &mut machines {
        machine.wait_until_ready()?;
    }
    wait_for(&cluster.first, "masters", 2, "following")?;
    wait_for(&cluster.first, "agents", 2, "active")?;

    let laptop = cluster.machine()?;
    let invitation = machines[0].run(&words("users add ann --role shop"))?;
    laptop.run(&printed_commands::<1>(&invitation)?[0])?;
    for master in [&cluster.first, &machines[0], &machines[1]] {
        master.wait_for_user("ann")?;
    }

    let mut app = words("web --instances 2 --route web.example.org --wait -- sh -c");
    app.push("exec python3 -m http.server $PORT0");
    let deploy = |verb: &str| laptop.run(&[&["app", verb], &app[..]].concat());
    // During an election, `create` may fail whether or not it has created the app.
    retry("the app", || deploy("create").or_else(|error| deploy("update").context(error)))?;
    wait_for(&cluster.first, "ps", 2, "RUNNING")?;

    let router = machines[1].router_address();
    eventually("the route", || {
        let reply = laptop.host().run(|| http_request(&router, "web.example.org", "GET", "/", ""));
        reply.ok().filter(|reply| reply.status == 200)
    })?;

    // A later agent joins with the same command, and no master restarts.
    let mut added = cluster.machine()?;
    let pids = || {
        [&cluster.first, &machines[0], &machines[1]].map(|machine| machine.pid("master").unwrap())
    };
    let before = pids();
    added.start(&agent)?;
    wait_for(&laptop, "agents", 3, "active")?;
    let run = format!("run --agent {} -- id -un", added.ip());
    assert_eq!(retry("a task on the new agent", || laptop.run(&words(&run)))?, "nobody\n");
    assert_eq!(pids(), before);
    Ok(())
}

#[test]
fn cluster_restarts_without_the_master_that_its_tokens_name() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let tokens = [cluster.token(&["master"])?, cluster.token(&["master"])?];
    let agent = cluster.add_agent()?;
    let mut masters = [cluster.join(&tokens[0])?, cluster.join(&tokens[1])?];
    for (machine, daemon) in [(&agent, "agent"), (&masters[0], "master"), (&masters[1], "master")] {
        let list = machine.config_dir().join(daemon).join("masters");
        eventually("the list of masters", || {
            fs::read_to_string(&list).ok().filter(|list| list.split(',').count() == 3)
        })?;
    }

    cluster.first.run(&words("run --detach -- sleep 1000"))?;
    wait_for(&cluster.first, "ps", 1, "RUNNING")?;
    // Both followers must have stored the entries that made them voters.
    eventually("the followers to catch up", || {
        cluster.first.rows(&["masters"]).ok()?.iter().all(|row| row["behind"] == 0).then_some(())
    })?;

    for master in &mut masters {
        master.kill();
    }
    cluster.first.kill();
    for (master, token) in masters.iter_mut().zip(&tokens) {
        master.launch(&["cluster", "join", token])?;
    }
    wait_for(&masters[0], "agents", 1, "active")?;
    wait_for(&masters[1], "ps", 1, "RUNNING")?;
    Ok(())
}

#[test]
fn interrupted_join_is_repeated_with_a_token_that_works_once() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let mut machine = cluster.machine()?;
    let join = format!("cluster join {}", cluster.token(&["master"])?);

    // A directory in the place of a file ends the join at that step.
    for file in ["master/ca.pem", "services/cert.pem", "marathon.env"] {
        let obstacle = machine.config_dir().join(file);
        fs::create_dir_all(&obstacle)?;
        assert_refused(&machine, &format!("{join} --foreground"), file);
        fs::remove_dir(obstacle)?;
    }

    let port = machine.host().run(|| std::net::TcpListener::bind((machine.ip(), 8080)))?;
    assert_refused(&machine, &format!("{join} --foreground"), "the app scheduler failed");
    drop(port);

    machine.start(&words(&join))?;
    wait_for(&machine, "masters", 1, "following")?;
    assert_eq!(eventually("a leader", || machine.rows(&["masters"]).ok())?.len(), 2);
    assert_eq!(retry("the machines", || machine.rows(&["cluster", "ls"]))?.len(), 2);

    machine.remove_member(&cluster.first)?;
    assert_eq!(
        wait_for(&machine, "masters", 1, "leading")?[0]["address"],
        machine.master_address()
    );
    Ok(())
}

#[test]
fn single_machine_serves_tasks_services_and_the_web_interface() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent", "--master-port", "6060"])?;
    let admin = cluster.machine()?;
    admin.run(&printed_commands::<4>(&cluster.instructions)?[3])?;
    let developer = cluster.add_user("ann", &["--role", "shop"])?;
    wait_for(&admin, "agents", 1, "active")?;

    for client in [&cluster.first, &admin, &developer] {
        assert_eq!(client.run(&words("run -- id -un"))?, "nobody\n");
        assert!(client.run(&["ui", "--direct"])?.contains(":6060/ui/#ticket="));
    }

    admin.run(&words("app create nap --wait -- sleep 1000"))?;
    let flags = words("--profile dev --set runtime=host --set servers=1 --wait");
    admin.run(&[&["service", "create", EXAMPLE_PACKAGE], &flags[..]].concat())?;
    developer.run(&words("service create zookeeper --profile dev --insecure --dry-run"))?;

    // A new token must not widen or reset the user's permissions.
    admin.run(&words("users add ann --permissions viewer"))?;
    admin.run(&words("users add ann"))?;
    let users = admin.rows(&["users", "ls"])?;
    let ann = users.iter().find(|user| user["name"] == "ann").unwrap();
    assert_eq!([&ann["permissions"], &ann["roles"]], ["viewer", "shop"]);
    assert_refused(&admin, "users add bob", "--role");
    Ok(())
}

#[test]
fn repeated_init_keeps_the_cluster_and_refuses_conflicts() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let own = cluster.token(&["agent"])?;
    let foreign = JoinedCluster::init(&[])?.token(&["master"])?;
    let first = &mut cluster.first;
    let tokens = first.rows(&words("cluster token ls"))?;

    assert_refused(first, "cluster init --foreground", "stop that command first");
    first.stop()?;
    assert_refused(first, "cluster init --foreground --hostname m1", "already a master");
    assert_refused(first, "cluster init --foreground --ip 192.0.2.1", "address of this machine");
    assert_refused(first, &format!("cluster join --foreground {own}"), "in this cluster");
    assert_refused(first, &format!("cluster join --foreground {foreign}"), "in another cluster");
    assert_refused(first, &format!("login {own}"), "mezzo cluster join");
    first.start(&["cluster", "init"])?;

    let killed = first.pid("master").unwrap();
    kill(killed, Signal::SIGKILL)?;
    eventually("a new master", || first.pid("master").filter(|pid| *pid != killed))?;
    wait_for(first, "masters", 1, "leading")?;
    assert_eq!(first.rows(&words("cluster token ls"))?, tokens);
    Ok(())
}

#[test]
fn daemons_end_with_a_killed_supervisor_and_tasks_survive() -> Result<()> {
    let mut machine = JoinedCluster::init(&["--agent"])?.first;
    wait_for(&machine, "agents", 1, "active")?;
    machine.run(&words("run --detach --name nap -- sleep 1000"))?;
    wait_for(&machine, "ps", 1, "RUNNING")?;

    let daemons = ["master", "agent", "router", "app-scheduler", "service-scheduler"]
        .map(|name| machine.pid(name).unwrap());
    machine.signal(Signal::SIGKILL)?;
    for pid in daemons {
        eventually("a daemon to end", || {
            let Ok(status) = fs::read_to_string(format!("/proc/{pid}/status")) else {
                return Some(());
            };
            (status.contains("State:\tZ") && status.contains("Threads:\t1\n")).then_some(())
        })?;
    }

    machine.kill();
    machine.start(&["cluster", "init"])?;
    eventually("the task", || machine.run(&words("exec nap true")).ok()).map(drop)
}
