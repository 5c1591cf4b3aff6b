//! The streaming calls: sessions, and attaching to input and output.

use mezzo_proto::v1::agent::ProcessIo;
use mezzo_proto::v1::agent::process_io::Data;
use mezzo_proto::{json, recordio};
use mezzo_sdk::Image;
use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::Registry;
use serde_json::{Value, json};

use super::{Fixture, in_container, parent, shell};
use crate::api::http::HttpResponse;

const SESSION: &str = "LAUNCH_NESTED_CONTAINER_SESSION";

/// A response with `ProcessIO` records.
pub(super) struct Output(HttpResponse);

impl Output {
    #[track_caller]
    fn of(response: HttpResponse) -> Output {
        assert!(response.code == 200, "{}", response.body());
        assert_eq!(response.header("message-content-type"), Some("application/json"));
        Output(response)
    }

    /// Returns the data of the next record, or `None` at the end.
    fn read(&mut self) -> Option<String> {
        let chunk = self.0.chunk();
        let record = chunk.splitn(2, |byte| *byte == b'\n').nth(1)?;
        let message: ProcessIo = json::from_slice(record).expect("the record should parse");
        Some(String::from_utf8_lossy(message.data.unwrap_or_default().data()).into_owned())
    }

    pub(super) fn text(mut self) -> String {
        std::iter::from_fn(|| self.read()).collect()
    }
}

impl Fixture {
    #[track_caller]
    pub(super) fn session(&self, id: &str, fields: Value) -> Output {
        Output::of(self.call(SESSION, id, fields))
    }

    async fn until_only_the_task_runs(&mut self) {
        let is_relevant = |leak: &&String| {
            [": mezzo-init", ": mezzo-check", ": sleep"].iter().any(|name| leak.ends_with(name))
        };
        let processes = || self.cluster.leaks().iter().filter(is_relevant).count();
        self.probe.until_seen("the session's processes to end", || processes() == 2).await;
    }

    pub(super) fn input<const N: usize>(&self, id: &str, messages: [Value; N]) -> HttpResponse {
        let first = json!({ "type": "CONTAINER_ID", "container_id": self.id(id) });
        let rest = messages.map(|message| json!({ "type": "PROCESS_IO", "process_io": message }));
        let calls = [first].into_iter().chain(rest).map(
            |input| json!({ "type": "ATTACH_CONTAINER_INPUT", "attach_container_input": input }),
        );
        let body =
            Vec::from_iter(calls.flat_map(|call| recordio::encode(call.to_string().as_bytes())));

        self.post(
            &[
                ("Content-Type", "application/recordio"),
                ("Message-Content-Type", "application/json"),
            ],
            &body,
        )
    }
}

fn stdin(text: &'static str) -> Value {
    let data = json::to_vec(&Data { data: Some(text.into()), ..Data::default() });
    let data: Value = serde_json::from_slice(&data).expect("the JSON should parse");
    json!({ "type": "DATA", "data": { "type": "STDIN", "data": data["data"] } })
}

#[tokio::test]
async fn session_takes_input_and_signals_and_ends_with_its_connection() {
    let mut f = Fixture::start(parent().env("GREETING", "hello"), &[]).await;
    let output = f.session("P.cat", shell("echo $GREETING $(whoami) $(cat) >&2; exit 3"));
    assert_eq!(f.input("P.cat", [stdin("one ")]).code, 200);
    assert_eq!(f.input("P.cat", [stdin("two"), stdin("")]).code, 200);
    assert_eq!(output.text(), "hello nobody one two\n");
    assert_eq!(f.wait("P.cat")["exit_status"], 3 << 8);

    for (id, signal) in [("P.term", 15), ("P.kill", 9)] {
        let output = f.session(id, shell("exec sleep 1000"));
        f.expect("KILL_CONTAINER", id, json!({ "signal": signal }), 200, "");
        assert_eq!(output.text(), "");
        assert_eq!(f.wait(id)["exit_status"], signal);
    }

    // Closing the connection also kills a process that has detached itself with `setsid`.
    let mut output = f.session("P.left", shell("setsid sleep 1000 & echo started; wait"));
    output.read();
    drop(output);
    f.until_only_the_task_runs().await;

    f.expect(
        SESSION,
        "P.a",
        json!({ "command": { "shell": false, "value": "nope" } }),
        400,
        "could not execute 'nope'",
    );
    f.expect(
        SESSION,
        "P.b",
        json!({ "command": { "value": "id", "user": "root" } }),
        400,
        "its parent's user",
    );
    assert!(f.input("P", []).body().contains("accepts no input"));

    assert!(f.cluster.mezzo(&["kill", "parent"]).unwrap().status.success());
    f.probe.until_ended("parent").await;
    f.expect(SESSION, "P.c", shell("true"), 409, "not running");
}

#[tokio::test]
async fn input_and_terminal_survive_agent_and_launcher() {
    let mut f = Fixture::start(parent().open_stdin().shell("test $(cat) = onetwo"), &[]).await;
    let size = |rows| json!({ "window_size": { "rows": rows, "columns": 90 } });
    f.launch(
        "P.terminal",
        in_container(
            "read word; echo $word $(stty size)",
            json!({ "type": "MESOS", "tty_info": size(30) }),
        ),
    );
    assert_eq!(f.input("P", [stdin("one")]).code, 200);
    f.cluster.kill_launcher().unwrap();
    f.restart_agent();

    let output = Output::of(f.call("ATTACH_CONTAINER_OUTPUT", "P.terminal", json!({})));
    let resize =
        json!({ "type": "CONTROL", "control": { "type": "TTY_INFO", "tty_info": size(40) } });
    assert_eq!(f.input("P.terminal", [resize, stdin("size\n")]).code, 200);
    assert_eq!(output.text(), "size\r\nsize 40 90\r\n");

    assert_eq!(f.session("P.exec", shell("whoami")).text(), "nobody\n");
    assert_eq!(f.input("P", [stdin("two"), stdin("")]).code, 200);
    assert_eq!(f.wait("P")["exit_status"], 0);
    assert_eq!(f.probe.until_ended("parent").await.state(), TaskState::TaskFinished);
}

#[tokio::test]
async fn session_with_image_sees_the_task_and_ends_with_the_agent() {
    let registry = Registry::start().unwrap();
    let image = registry.push_busybox("busybox", "", &[]).unwrap();
    let mut f = Fixture::start(parent().image(Image::named(&image)).user("root"), &[]).await;
    let debug =
        |script| in_container(script, json!({ "type": "DOCKER", "docker": { "image": image } }));
    assert_eq!(f.session("P.write", shell("echo task >/file")).text(), "");
    assert_eq!(
        f.session("P.read", debug("test -e /file || cat /proc/2/root/file")).text(),
        "task\n"
    );

    f.probe
        .until_seen("the session's sandbox to be removed", || f.cluster.sandboxes().len() == 1)
        .await;

    let _output = f.session("P.open", debug("exec sleep 1000"));
    f.restart_agent();
    f.until_only_the_task_runs().await;
}
