//! `mezzo app` and `mezzo job`.

mod files;
mod jobs;
mod lifecycle;
mod logs;
mod ports;
mod problems;
mod projects;
mod responses;
mod restore;
mod routes;
mod sleep;
mod transfers;
mod volumes;

use std::io::{BufRead, BufReader};
use std::process::Output;

use mezzo_tests_harness::{Cluster, Marathon, Options, Registry};
use serde_json::{Value, json};

use super::{Fixture, WEB_SERVER, items, routed, text, wait};
use crate::images::{assert_failed, succeeded};

impl Fixture {
    /// Runs `mezzo` with the words of `line`. Text after ` -- ` is a shell script for the task.
    fn try_cli(&self, line: &str) -> Output {
        let (flags, script) = line.split_once(" -- ").unwrap_or((line, ""));
        let mut arguments = Vec::from_iter(flags.split(' '));
        if !script.is_empty() {
            arguments.extend(["--", "sh", "-c", script]);
        }
        self.cluster.mezzo(&arguments).expect("mezzo should run")
    }

    #[track_caller]
    fn cli(&self, line: &str) -> String {
        succeeded(&self.try_cli(line))
    }

    #[track_caller]
    fn cli_json(&self, line: &str) -> Value {
        serde_json::from_str(&self.cli(&format!("{line} --output json")))
            .expect("the output should be JSON")
    }

    /// Returns a path that tasks without an image can use too.
    fn scratch_path(&self, name: &str) -> String {
        self.cluster.directory().join(name).display().to_string()
    }

    /// Writes a file, and returns its path.
    fn scratch_file(&self, name: &str, content: &str) -> String {
        let path = self.scratch_path(name);
        std::fs::write(&path, content).expect("the file should be written");
        path
    }

    fn web_page(&self) -> Option<String> {
        routed(self.marathon.router_address(), "web.localhost")
    }
}

#[track_caller]
fn assert_contains(text: &str, fragment: &str) {
    assert!(text.contains(fragment), "{fragment:?} is not in:\n{text}");
}

#[test]
fn image_is_served_and_a_broken_version_rolls_back() {
    let fixture = Fixture::start();
    let registry = Registry::start().unwrap();
    let image = registry.push_busybox("web", "", &[]).unwrap();
    let script = "mkdir /www; hostname > /www/index.html; exec httpd -f -h /www";
    let created = fixture.try_cli(&format!("app create web --image {image} -p 80 --instances 3 --route web.localhost --wait -- {script}"));
    assert_eq!(succeeded(&created), "/web: create");
    assert_contains(&String::from_utf8_lossy(&created.stderr), "/web: 3 of 3 ready");
    assert!(fixture.web_page().is_some());
    wait("the last instance to answer", || fixture.web_page().filter(|page| page == "web-2\n"));

    let tasks = fixture.task_ids("/web");
    let broken = fixture.try_cli("app update web --wait -- echo no database; exit 3");
    assert_failed(&broken, "failed and was rolled back");
    assert_failed(&broken, "status 3");
    assert_eq!(fixture.task_ids("/web"), tasks);
    assert_eq!(fixture.cli("app logs web --failed"), "no database");
    for typo in ["app logs wbe", "exec wbe -- true"] {
        assert_failed(&fixture.try_cli(typo), "did you mean /web?");
    }
    assert_contains(&fixture.cli("app logs web --failed --timestamps"), "Z no database");
    assert_failed(&fixture.try_cli("app rollback web"), "no earlier release");
}

#[test]
fn only_instance_that_never_listens_rolls_back_without_retries() {
    let fixture = Fixture::start();
    fixture.cli("app create web --ports 1 --wait -- exec busybox httpd -f -p $PORT0");
    let check = "--health-tcp PORT0 --health-start-period 0 --health-retries 1";
    let broken = fixture.try_cli(&format!("app update web {check} --wait -- exec sleep 1000"));
    assert_failed(&broken, "rolled back: /web: 1 new instance failed");
    assert_failed(&broken, "last failure on 127.0.0.1: The health check failed");
}

#[test]
fn app_is_updated_scaled_rolled_back_restarted_and_removed() {
    let fixture = Fixture::start();
    let create = format!(
        "app create web -e TEXT=one --route web.localhost --min-healthy-time 0 --pre-stop-wait 0 --wait -- echo up; {WEB_SERVER}"
    );
    fixture.cli(&create);
    assert_failed(&fixture.try_cli("app create web -- true"), "exists");
    assert_eq!(fixture.cli("app logs web"), "up");

    let plan = "/web: replace all instances\n  ~ env.TEXT";
    assert_eq!(
        fixture.cli("app update web -e TEXT=two --dry-run --show-values"),
        format!(r#"{plan}: "one" -> "two""#)
    );
    assert_eq!(fixture.cli("app update web -e TEXT=two --wait"), plan);
    assert_eq!(fixture.web_page().unwrap(), "two");
    fixture.cli("app scale web 2 --wait");
    assert_eq!(fixture.cli_json("app versions web")[0]["changes"], "~ instances: 1 -> 2");
    assert_eq!(fixture.cli_json("app versions web")[1]["changes"], "~ env.TEXT");
    assert_contains(&fixture.cli("app versions web --show-values"), r#""one" -> "two""#);
    fixture.cli("app rollback web --wait");
    assert_eq!(fixture.web_page().unwrap(), "one");
    assert_contains(&fixture.cli("app show web"), "running, 2 of 2 ready");

    let tasks = fixture.task_ids("/web");
    fixture.cli("app update web --unset mezzo.routes --wait");
    assert_eq!((fixture.web_page(), &fixture.task_ids("/web")), (None, &tasks));
    fixture.cli("app restart web --wait");
    assert!(fixture.task_ids("/web").is_disjoint(&tasks));
    fixture.cli("app rm web --dry-run");
    assert_contains(&fixture.cli("app ls"), "2/2");
    fixture.cli("app rm web --wait");
    assert_eq!(fixture.cli_json("app ls"), json!([]));
}

#[test]
fn canary_waits_for_rollback_or_promotion() {
    let fixture = Fixture::start();
    fixture.cli(
        "app create web --instances 2 --canary 1 --min-healthy-time 0 --wait -- exec sleep 1000",
    );
    let old = fixture.task_ids("/web");
    fixture.cli("app update web -e V=2 --wait");
    assert_eq!(fixture.cli_json("app ls")[0]["state"], "canary");
    assert_eq!(fixture.task_ids("/web").symmetric_difference(&old).count(), 1);
    fixture.cli("app update web --min-capacity 0.5 --wait");
    assert_eq!(fixture.cli_json("app ls")[0]["state"], "canary");
    fixture.cli("app rollback web --wait");
    assert_eq!(fixture.task_ids("/web"), old);

    fixture.cli("app update web -e V=3 --wait");
    fixture.cli("app promote web --wait");
    assert_eq!(fixture.task_ids("/web").symmetric_difference(&old).count(), 4);
}

#[test]
fn missing_resources_are_explained() {
    let fixture = Fixture::start();
    assert_failed(
        &fixture.try_cli("app create big --cpus 100 --wait --wait-timeout 1s -- true"),
        "stopped waiting",
    );
    let summary = wait("an offer to be declined", || {
        let explanation = fixture.cli_json("app explain big");
        items(&explanation["agents"]).first().map(|_| text(&explanation["summary"]).to_owned())
    });
    assert!(summary.contains("100") && summary.contains("64"), "{summary}");
}

#[test]
fn events_are_limited_to_the_named_group() {
    let fixture = Fixture::start();
    let mut events = fixture.cluster.mezzo_in_background(&["app", "events", "shop"]).unwrap();
    BufReader::new(events.stderr.take().unwrap()).read_line(&mut String::new()).unwrap();
    fixture.cli("app create other -- exec sleep 1000");
    fixture.cli("app create shop/web -- exec sleep 1000");
    let lines = BufReader::new(events.stdout.take().unwrap()).lines().map(Result::unwrap);
    let seen: String = lines.take_while(|line| !line.ends_with("deployment succeeded")).collect();
    events.kill().unwrap();
    events.wait().unwrap();
    assert!(seen.contains(" running on ") && !seen.contains("other"), "{seen}");
}

#[test]
fn wait_continues_with_the_next_leader() {
    let Fixture { marathon, cluster } =
        Fixture::start_with(Options::default(), &["--lease-timeout=3secs"]);
    let gate = cluster.directory().join("gate");
    let check = format!("--health-cmd=test -e {}", gate.display());
    let create = ["app", "create", "web", &check, "--wait", "--", "sleep", "1000"];
    let mut waiting = cluster.mezzo_in_background(&create).unwrap();
    BufReader::new(waiting.stderr.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    drop(marathon);
    let _successor = Marathon::start(cluster.address(), &[]).unwrap();
    std::fs::write(gate, "").unwrap();
    succeeded(&waiting.wait_with_output().unwrap());
}

#[test]
fn scheduler_with_another_name_needs_its_address() {
    let cluster = Cluster::start(Options::default()).unwrap();
    let marathon = Marathon::start(cluster.address(), &["--framework-name=other"]).unwrap();
    assert_failed(&cluster.mezzo(&["app", "ls"]).unwrap(), "start it with `mezzo app-scheduler`");
    succeeded(&cluster.mezzo(&["app", "ls", "--scheduler", marathon.address()]).unwrap());
}

#[test]
fn instances_are_resized_in_place() {
    let fixture = Fixture::start();
    fixture.cli("app create web --instances 2 --mem 32 --wait -- exec sleep 1000");
    let tasks = fixture.task_ids("/web");

    for (flags, action) in [
        ("--dry-run --mem 64", "replace all"),
        ("--dry-run --resize-in-place", "change settings"),
        ("--dry-run --resize-in-place --mem 64 -- true", "replace all"),
        ("--resize-in-place --mem 64 --wait", "resize all"),
    ] {
        let summary = fixture.cli(&format!("app update web {flags}"));
        assert!(summary.contains(action), "{flags}: {summary}");
    }

    assert_eq!(fixture.task_ids("/web"), tasks);
    wait("the new size", || {
        fixture.cluster.master_metric("master/mem_used").ok().filter(|used| *used == 128.0)
    });
}
