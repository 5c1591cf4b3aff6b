//! Commands accept the names that lists, logs and completion print.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, retry};

fn run(machine: &Machine, line: &str) -> Result<String> {
    machine.run(&Vec::from_iter(line.split(' ')))
}

/// Returns the cells of a table's column.
fn column(machine: &Machine, line: &str, heading: &str) -> Result<Vec<String>> {
    let output = run(machine, line)?;
    let mut rows = output.lines().skip_while(|row| !row.split(' ').any(|word| word == heading));
    let headings = rows.next().with_context(|| format!("no column {heading}:\n{output}"))?;
    let start = format!(" {headings} ").find(&format!(" {heading} ")).context("no heading")?;

    let cells = rows.filter_map(|row| row.get(start..)?.split(' ').next());
    Ok(cells.filter(|cell| !cell.is_empty()).map(str::to_owned).collect())
}

/// Completion offers nothing if a busy cluster takes over a second to answer.
fn await_completion(machine: &Machine, line: &str, name: &str) -> Result<()> {
    retry(line, || {
        let names = run(machine, &format!("completion bash -- mezzo {line}"))?;
        ensure!(names.trim() == name, "offered {names:?}");
        Ok(())
    })
}

#[test]
fn commands_accept_the_printed_names() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let mut agent = cluster.machine()?;
    agent.set_name("a1");
    let mut agent = cluster.join_machine(agent, &cluster.token(&["agent"])?, &[])?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let pipeline = cluster.add_pipeline(&ann, &["--role", "shop"])?;
    let admin = &cluster.first;

    retry("the app scheduler", || run(&ann, "app ls"))?;
    let create = "app create db --instances 2 --persistent-volume data:10M --wait -- sh -c";
    ann.run(&Vec::from_iter(create.split(' ').chain(["echo up; exec sleep 1000"])))?;

    for line in ["ps", "ps --wide", "app show /shop/db", "app volumes ls", "volumes"] {
        assert_eq!(column(admin, line, "AGENT")?, ["a1", "a1"], "{line}");
    }
    assert_eq!(column(admin, "agents", "NAME")?, ["a1"]);
    assert!(column(admin, "cluster ls", "NAME")?.contains(&"a1".to_owned()));
    assert!(run(admin, "top --agent a1 --count 1 --interval 10ms")?.contains(" a1"));
    assert!(run(&ann, "app replace db.0 --dry-run")?.contains(" on a1 "));
    assert_eq!(admin.rows(&["ps"])?[0]["agent"], agent.ip().to_string());

    let mut volumes = column(admin, "volumes", "VOLUME")?;
    volumes.sort();
    assert_eq!(volumes, ["data[0]", "data[1]"]);

    let mut instances = column(&ann, "ps", "TASK")?;
    instances.sort();
    assert_eq!(instances, ["/shop/db.0", "/shop/db.1"]);
    for name in instances.iter().chain(&column(&ann, "ps", "ID")?) {
        run(&ann, &format!("exec {name} -- true"))?;
    }
    retry("the logs", || {
        ensure!(run(&ann, "logs db")?.contains("/shop/db.1 | up"));
        Ok(())
    })?;

    // The next task of an instance with volumes has almost the same full id.
    run(&ann, "kill /shop/db.0")?;
    let later = retry("the next task", || {
        let ids = column(&ann, "ps --all", "ID")?;
        ids.into_iter().find(|id| id.ends_with(".2")).context("no second task")
    })?;
    assert!(
        run(&ann, &format!("explain task {}", later.trim_end_matches(".2")))?.contains("killed")
    );
    assert!(!run(&ann, &format!("explain task {later}"))?.contains("killed"));

    await_completion(&ann, "app scale d", "db")?;
    await_completion(&pipeline, "app scale d", "db")?;
    await_completion(admin, "drain a", "a1")?;
    let contexts = ann.rows(&["context", "ls"])?;
    await_completion(&ann, "context use c", contexts[0]["name"].as_str().context("no name")?)?;

    agent.power_off()?;
    run(admin, "mark-agent-gone a1 --force --delete-data")?;
    run(admin, "cluster rm a1")?;
    assert_eq!(admin.rows(&["cluster", "ls"])?.len(), 1);
    Ok(())
}
