//! Launching, signalling and ending command tasks.

use mezzo_telemetry::chain;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn runs_isolated_command_and_reports_status() {
    let mut f = Fixture::new().await;
    let line = "echo $$ $MESOS_TASK_ID $(pwd); hostname inside 2>/dev/null; whoami >&2; exit 7";
    let mut task = spec("c1", line);
    task.user = "nobody".to_owned();
    f.containers.launch(task);
    let (pid, ticks) = f.expect_started().await;
    assert!(pid > 1 && ticks > 0);
    assert_eq!(f.expect_exited().await, CommandExit::Status(7 << 8));

    let expected = format!("c1 {}\n", f.sandbox("c1").display());
    let stdout = f.output("c1", "stdout");
    let (own_pid, rest) = stdout.split_once(' ').expect("pid and rest");
    assert_eq!(rest, expected);
    assert!(
        own_pid.parse::<i32>().expect("a pid") < 10,
        "the task should have its own pid namespace: {stdout}"
    );
    assert_eq!(f.output("c1", "stderr"), "nobody\n");
    assert_eq!(
        container_cgroups(&f.root),
        ["c1"],
        "the cgroup should remain until the container is destroyed"
    );

    f.containers.destroy(&"c1".into());
    f.expect_destroyed("c1").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn signals_reach_the_command_and_destruction_ends_all_of_it() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("plain", "sleep 1000"));
    // A signal is deferred until the command has started.
    f.containers.signal(&"plain".into(), nix::libc::SIGTERM);
    f.expect_started().await;
    assert_eq!(f.expect_exited().await, CommandExit::Status(nix::libc::SIGTERM));
    f.containers.destroy(&"plain".into());
    f.expect_destroyed("plain").await;

    f.containers.launch(spec(
        "deaf",
        "trap '' TERM; (setsid sleep 1000 &); echo up; while :; do sleep 1000; done",
    ));
    f.expect_started().await;
    f.wait_until("the trap is set", |f| f.output("deaf", "stdout") == "up\n").await;
    f.containers.signal(&"deaf".into(), nix::libc::SIGTERM);
    f.containers.destroy(&"deaf".into());
    assert_eq!(f.expect_exited().await, CommandExit::Status(nix::libc::SIGKILL));
    f.expect_destroyed("deaf").await;

    f.containers.destroy(&"never-was".into());
    f.expect_destroyed("never-was").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_launch_reports_reason() {
    let mut f = Fixture::new().await;

    let mut cases = Vec::new();
    let mut unknown_user = spec("user", "true");
    unknown_user.user = "no-such-user-here".to_owned();
    cases.push((unknown_user, LaunchStage::Task, "user 'no-such-user-here' does not exist"));

    let missing_program = with_task(spec("program", ""), |task| {
        task.command = Some(v1::CommandInfo {
            shell: Some(false),
            value: Some("/no/such/program".to_owned()),
            ..Default::default()
        });
    });
    cases.push((missing_program, LaunchStage::Program, "No such file or directory"));

    let fetch = spec_with_uri("fetch", "/no/such/file");
    cases.push((fetch, LaunchStage::Fetch, "/no/such/file"));

    let docker = with_task(spec("docker", "true"), |task| {
        task.container = Some(v1::ContainerInfo {
            r#type: v1::container_info::Type::Docker as i32,
            ..Default::default()
        });
    });
    cases.push((docker, LaunchStage::Task, "container.docker is missing"));

    let limit = with_task(spec("limit", "true"), |task| {
        task.limits.insert("mem".to_owned(), v1::value::Scalar { value: 16.0 });
    });
    cases.push((limit, LaunchStage::Task, "resource limit 'mem' is 16, less than the 32"));

    cases.push((spec("../up", "true"), LaunchStage::Sandbox, "cannot name a directory"));

    for (spec, expected_stage, expected_message) in cases {
        let id = spec.container_id.clone();
        f.containers.launch(spec);
        match f.next_event().await {
            ContainerEvent::LaunchFailed { container, stage, message } => {
                assert_eq!((&container, stage), (&id, expected_stage), "{message}");
                assert!(message.contains(expected_message), "{message}");
            }
            other => panic!("{id}: {other:?}"),
        }

        f.containers.destroy(&id);
        f.expect_destroyed(id.as_str()).await;
    }
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_memory_hog_is_limited_before_it_exits() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("hog", "exec tail /dev/zero"));
    f.expect_started().await;

    let limitation = match f.next_event().await {
        ContainerEvent::Limited { limitation, .. } => limitation,
        other => panic!("expected a limitation: {other:?}"),
    };
    assert_eq!(limitation.reason, v1::task_status::Reason::ContainerLimitationMemory);
    assert!(
        limitation.message.starts_with("Memory limit exceeded: Requested: 32MB"),
        "{limitation:?}"
    );
    assert_eq!(limitation.resources[0].name, "mem");

    f.containers.destroy(&"hog".into());
    assert_eq!(f.expect_exited().await, CommandExit::Status(nix::libc::SIGKILL));
    f.expect_destroyed("hog").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gpu_is_waited_for_until_its_last_container_is_gone() {
    let options = GpuOptions { devices: vec!["/dev/full".into()], ..GpuOptions::default() };
    let gpus = Gpus::new(discover(&options).expect("a device"), 1);
    let mut f = Fixture::with_gpus(gpus).await;

    let with_gpu = |id: &str, line: &str| {
        let resources = [scalar("cpus", 1.0), scalar("mem", 32.0), scalar("gpus", 1.0)];
        let resources = Resources::from_proto(&resources).expect("resources");
        ContainerSpec { resources, ..spec(id, line) }
    };
    let assign = |f: &Fixture, spec: &ContainerSpec| {
        f.containers.assign_gpus(&spec.container_id, &spec.resources).ok()
    };
    let expected_gpus = Some(vec!["/dev/full".to_owned()]);

    let first = with_gpu("first", "sleep 1000");
    assert_eq!(assign(&f, &first), expected_gpus);
    f.containers.launch(first);
    f.expect_started().await;

    // The only GPU cannot be assigned to "early", because "first" holds it and is not being
    // destroyed yet.
    let early = with_gpu("early", "true");
    assert_eq!(assign(&f, &early), None);
    f.containers.launch(early);
    let ContainerEvent::LaunchFailed { message, .. } = f.next_event().await else {
        panic!("fails")
    };
    assert!(message.starts_with("the task asks for 1 GPUs but was assigned 0"), "{message}");
    f.containers.destroy(&"early".into());
    f.expect_destroyed("early").await;

    f.containers.destroy(&"first".into());
    let next = with_gpu("next", "echo $MEZZO_GPUS");
    assert_eq!(assign(&f, &next), expected_gpus);
    f.containers.launch(next);
    assert_eq!(f.expect_exited().await, CommandExit::Status(nix::libc::SIGKILL));

    // The container "next" needs the GPU of "first", so it starts only after "first" is destroyed
    // and forgotten.
    assert_eq!(f.next_event().await, ContainerEvent::Destroyed { container: "first".into() });
    assert!(f.events.try_recv().is_err());
    f.containers.forget(&"first".into());
    f.expect_started().await;
    assert_eq!(f.expect_exited().await, CommandExit::Status(0));
    assert_eq!(f.output("next", "stdout"), "/dev/full\n");

    // The container "last" waits for the GPU that "next" still holds. Destroying "last" must not
    // wait for that GPU.
    f.containers.destroy(&"next".into());
    let last = with_gpu("last", "true");
    assert_eq!(assign(&f, &last), expected_gpus);
    f.containers.launch(last);
    assert_eq!(f.next_event().await, ContainerEvent::Destroyed { container: "next".into() });
    f.containers.destroy(&"last".into());
    f.expect_destroyed("last").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fifty_concurrent_containers_each_report_one_exit() {
    const COUNT: usize = 50;
    let mut f = Fixture::new().await;
    for number in 0..COUNT {
        f.containers.launch(spec(&format!("c{number}"), &format!("exit {}", number % 5)));
    }

    let mut events_by_container: BTreeMap<ContainerId, Vec<&'static str>> = BTreeMap::new();
    let mut destroyed = 0;
    while destroyed < COUNT {
        let event = f.next_event().await;
        let (container, event_name) = match event {
            ContainerEvent::Started { container, .. } => (container, "started"),
            ContainerEvent::Exited { container, exit } => {
                let number: i32 = container.as_str()[1..].parse().expect("number");
                assert_eq!(exit, CommandExit::Status((number % 5) << 8), "{container}");
                f.containers.destroy(&container);
                (container, "exited")
            }
            ContainerEvent::Destroyed { container } => {
                destroyed += 1;
                f.containers.forget(&container);
                (container, "destroyed")
            }
            other => panic!("{other:?}"),
        };
        events_by_container.entry(container).or_default().push(event_name);
    }

    assert_eq!(events_by_container.len(), COUNT);
    assert!(
        events_by_container.values().all(|events| *events == ["started", "exited", "destroyed"]),
        "{events_by_container:?}"
    );
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn start_error_names_the_invalid_setting() {
    let start = async |change: fn(&mut ContainerizerConfig)| {
        let mut config = ContainerizerConfig::new("/tmp/w", "/tmp/r", "/no/launcher");
        change(&mut config);
        let (sender, _events) = mpsc::channel(1);
        let error = Containerizer::start(config, sender).await.expect_err("must be refused");
        chain(&error).to_string()
    };

    let relative_path_error = start(|config| config.work_dir = "here".into()).await;
    assert_eq!(relative_path_error, "work directory 'here' must be an absolute path");

    let unknown_isolator_error = start(|config| config.isolation = "cpu,magic".to_owned()).await;
    assert!(
        unknown_isolator_error.contains("--isolation names 'magic', which is unknown"),
        "{unknown_isolator_error}"
    );

    let cgroup_root_error = start(|config| config.cgroups_root = "../x".to_owned()).await;
    assert!(cgroup_root_error.contains("cgroup root '../x' is not usable"), "{cgroup_root_error}");
}

fn spec_with_uri(id: &str, uri: &str) -> ContainerSpec {
    with_task(spec(id, "true"), |task| {
        let uri = v1::command_info::Uri { value: uri.to_owned(), ..Default::default() };
        task.command.as_mut().expect("command").uris.push(uri);
    })
}

/// Regression test: a task fetched the output and the environment of another task into its own
/// sandbox.
#[tokio::test(flavor = "multi_thread")]
async fn refuses_to_fetch_files_of_other_tasks_and_of_the_agent() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("victim", "echo secret; sleep 1000"));
    let (pid, _) = f.expect_started().await;

    fs::create_dir_all("/run/user").expect("directory");
    let in_run_user = tempfile::NamedTempFile::new_in("/run/user").expect("a file");
    let cases = [
        (f.sandbox("victim").join("stdout"), "hidden from tasks"),
        (f.temp_dir.path().join("run/exits/victim"), "hidden from tasks"),
        (format!("/proc/{pid}/environ").into(), "files on procfs"),
        (in_run_user.path().to_owned(), "hidden from tasks"),
    ];

    for (number, (path, reason)) in cases.iter().enumerate() {
        let id = format!("thief-{number}");
        f.containers.launch(spec_with_uri(&id, path.to_str().expect("a path")));
        match f.next_event().await {
            ContainerEvent::LaunchFailed { stage: LaunchStage::Fetch, message, .. } => {
                assert!(message.contains(reason), "{message}");
            }
            other => panic!("{}: {other:?}", path.display()),
        }
        f.containers.destroy(&id.as_str().into());
        f.expect_destroyed(&id).await;
    }

    f.containers.destroy(&"victim".into());
    f.expect_exited().await;
    f.expect_destroyed("victim").await;
    f.finish().await;
}

/// Regression test: eight downloads that never ended blocked the launch of every other task that
/// fetched files.
#[tokio::test(flavor = "multi_thread")]
async fn slow_downloads_delay_only_their_own_framework() {
    let mut f = Fixture::new().await;
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let uri = format!("http://{}/x", server.local_addr().expect("an address"));

    let slow_ids: Vec<String> = (0..9).map(|number| format!("slow-{number}")).collect();
    for id in &slow_ids {
        f.containers.launch(spec_with_uri(id, &uri));
    }
    let mut stalled_connections = Vec::new();
    for _ in 0..8 {
        stalled_connections.push(server.accept().await.expect("a download"));
    }

    let mut other = spec_with_uri("other", "/etc/hosts");
    other.framework_id = "other".into();
    f.containers.launch(other);
    f.expect_started().await;
    f.expect_exited().await;
    f.containers.destroy(&"other".into());
    f.expect_destroyed("other").await;

    // Destroy the slow containers in reverse order. This starts with the ninth container, whose
    // launch still waits for a download slot.
    for id in slow_ids.iter().rev() {
        f.containers.destroy(&id.as_str().into());
        f.expect_destroyed(id).await;
    }
    f.finish().await;
}

/// Regression test: a task can hold the kernel's lock on its stdout pipe by blocking in splice(2).
/// The agent used to wait for that lock before it killed the task, so the kill hung.
#[tokio::test(flavor = "multi_thread")]
async fn destroys_a_task_that_keeps_its_output_pipe_locked() {
    let mut f = Fixture::new().await;
    let program = "import os, signal, socket; signal.alarm(40); ends = socket.socketpair(); \
                   os.mkdir('ready'); os.splice(ends[0].fileno(), 1, 1)";
    f.containers.launch(spec("c1", &format!("exec python3 -c \"{program}\"")));
    f.expect_started().await;
    f.wait_until("the task is about to lock its pipe", |f| f.sandbox("c1").join("ready").exists())
        .await;
    tokio::time::sleep(Duration::from_millis(200)).await;

    let start = std::time::Instant::now();
    f.containers.destroy(&"c1".into());
    assert_eq!(f.expect_exited().await, CommandExit::Status(nix::libc::SIGKILL));
    assert!(start.elapsed() < Duration::from_secs(20), "the kill waited for the task's alarm");
    f.expect_destroyed("c1").await;
    f.finish().await;
}
