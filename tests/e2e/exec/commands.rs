//! The context, the errors and the end of executed commands.

use std::io::Seek;
use std::time::Duration;

use mezzo_tests_harness::{Cluster, Options, Registry, first_line};

use super::Fixture;
use crate::api::http::{JSON, request_to};
use crate::apps::wait;
use crate::images::{assert_failed, succeeded};
use crate::security::access::Keys;

#[test]
fn command_has_the_context_of_the_launch_not_of_the_tasks_process() {
    let fixture = Fixture::empty();
    let describe = "id; pwd; echo $WORD; cat /proc/self/limits /proc/self/cgroup; \
        readlink /proc/self/ns/*; grep -E '^(Cap|NoNewPrivs|Seccomp:)' /proc/self/status";
    let script =
        format!("{describe}; cd /; ulimit -n 20; WORD=forged exec sh -c 'echo end; sleep 1000'");
    let flags =
        ["run", "--detach", "--name=app", "--user=nobody", "--network=none", "--env=WORD=launch"];
    fixture.mezzo(&[&flags[..], &["--", "sh", "-c", &script]].concat());

    let launched = wait("the output", || {
        Some(fixture.mezzo(&["logs", "app"]).strip_suffix("\nend")?.to_owned())
    });
    assert_eq!(fixture.mezzo(&["exec", "app", "--", "sh", "-c", describe]), launched);
}

#[test]
fn exit_codes_pass_through_and_errors_name_their_cause() {
    let fixture = Fixture::start("-- sleep 1000");
    for (command, code, stderr) in [
        (&["sh", "-c", "echo $WORD >&2; cat; exit 7"][..], 7, "given"),
        (&["sh", "-c", "kill -9 $$"], 137, ""),
        (&["no-such-program"], 127, "no-such-program"),
        (&["/etc/passwd"], 126, "Permission denied"),
    ] {
        let output =
            fixture.try_mezzo(&[&["exec", "-e", "WORD=given", "box", "--"], command].concat());
        assert_failed(&output, stderr);
        assert_eq!((output.status.code(), &*output.stdout), (Some(code), &[][..]), "{command:?}");
    }

    fixture.mezzo(&["run", "--name=done", "--", "true"]);
    assert_failed(&fixture.try_mezzo(&["exec", "done", "true"]), "has ended with TASK_FINISHED");
}

#[test]
fn killed_client_leaves_no_process_even_if_its_input_is_unread() {
    let fixture = Fixture::start("-- sleep 1000");
    let mut input = tempfile::tempfile().expect("the file should be created");
    input.set_len(1 << 30).expect("the file should grow");
    let stdin = input.try_clone().expect("the descriptor should be copied");
    let mut client = fixture.spawn(
        &["exec", "-i", "box", "sh", "-c", "(setsid sleep 1001 &); echo; sleep 1002"],
        stdin,
    );
    first_line(&mut client).expect("the command should start");

    wait("the input to stall", || {
        let before = input.stream_position().ok()?;
        // No event announces a stall.
        std::thread::sleep(Duration::from_millis(50));
        (before > 0 && input.stream_position().ok()? == before).then_some(())
    });

    client.kill().and_then(|()| client.wait()).expect("the client should end");
    wait("the commands to end", || {
        let processes = fixture.mezzo(&["exec", "box", "busybox", "ps"]);
        (processes.contains("sleep 1000")
            && !processes.contains("sleep 1001")
            && !processes.contains("sleep 1002"))
        .then_some(())
    });
}

#[test]
fn debug_brings_tools_to_an_image_without_a_shell() {
    let registry = Registry::start().expect("the registry should start");
    let push = |name, script| {
        registry.push_busybox(name, script, &[]).expect("the image should be pushed")
    };
    let bare = push("bare", "mv bin/busybox httpd; rm -r bin; echo hello > index.html");
    let tools = format!("--image={}", push("tools", ""));
    let fixture =
        Fixture::start(&format!("--image={bare} --network=none -- /httpd -f -p 8000 -h /"));
    let containers = fixture.cluster.container_cgroups().len();
    assert_eq!(fixture.try_mezzo(&["exec", "box", "sh"]).status.code(), Some(127));

    let script =
        b"pidof httpd >&2 || exit; until wget -qO- 127.0.0.1:8000; do sleep 0.1; done; exit 5";
    let output = fixture.pipe(script, &["debug", "box", &tools]);
    assert_eq!((output.status.code(), &*output.stdout), (Some(5), &b"hello\n"[..]), "{output:?}");
    wait("the tools to be removed", || {
        let layers =
            std::fs::read_dir(fixture.cluster.agent_work_dir().join("rootfs")).ok()?.count();
        (layers == 1 && fixture.cluster.container_cgroups().len() == containers).then_some(())
    });
}

#[test]
fn sessions_need_their_own_permission_and_are_logged() {
    check_permissions(true);
}

#[test]
fn acls_of_the_master_protect_the_tasks_of_an_agent_without_acls() {
    check_permissions(false);
}

fn check_permissions(agent_has_acls: bool) {
    let keys = Keys::new();
    keys.write("bob", r#"{"principal": "bob", "secret": "hunter2"}"#);
    // The ACLs are permissive, and mention neither bob nor the container API.
    let rule = r#"[{"principals": {"type": "NONE"}, "users": {"values": ["daemon"]}}]"#;
    let acls =
        format!(r#"--acls={{"administrators": {{"values": ["ops"]}}, "run_tasks": {rule}}}"#);
    let known = keys.flag("credentials", "known");
    let master_flags = vec![known, acls.clone()];
    let access = if agent_has_acls { acls } else { keys.flag("http-credentials", "known") };
    let agent_flags = vec![keys.flag("credential", "agent"), access];

    let mut cluster = Cluster::prepare(Options { master_flags, agent_flags, ..Options::default() })
        .expect("the cluster should be set up");
    cluster
        .start_master()
        .and_then(|()| cluster.start_agent_alone())
        .expect("the cluster should start");
    let mezzo = |principal, line: &str| {
        let line = format!("{} {line}", keys.flag("credential", principal));
        cluster.mezzo(&Vec::from_iter(line.split(' '))).expect("mezzo should run")
    };

    succeeded(&mezzo("bob", "run --detach --name=box -- sleep 1000"));
    succeeded(&mezzo("bob", "cp box:stdout -"));
    for line in
        ["exec box echo denied", "cp box:/etc/passwd -", "debug box --image=tools", "run -i -- cat"]
    {
        assert_failed(&mezzo("bob", line), "bob");
    }

    // Bypassing the master does not help bob.
    let headers = [JSON, ("Authorization", "Basic Ym9iOmh1bnRlcjI=")];
    let call =
        br#"{"type": "LAUNCH_CONTAINER", "launch_container": {"container_id": {"value": "a"}}}"#;
    let refusal = request_to(cluster.agent_address(), "POST", "/api/v1", &headers, call).body();
    assert!(refusal.contains("may not launch_standalone_containers"), "{refusal}");

    succeeded(&mezzo("ops", "exec box echo allowed"));
    for (principal, command) in [("bob", "echo denied"), ("ops", "echo allowed")] {
        wait("the audit log", || {
            let log = std::fs::read_to_string(cluster.directory().join("agent.log")).ok()?;
            log.lines().any(|line| line.contains(principal) && line.contains(command)).then_some(())
        });
    }
}
