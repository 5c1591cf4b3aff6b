//! The example isolator and the example hook.

use mezzo_sdk::resource::scalar;
use mezzo_sdk::v1::task_status::Reason;

use super::calls::{device, may_open};
use super::*;
use crate::framework::task;

#[tokio::test]
async fn isolator_gives_each_device_to_one_task() {
    let mut cluster = start_master();
    let [first, second] = [0, 1].map(|minor| device(&cluster, minor));
    let [firmware, ask, answer] =
        ["firmware", "ask", "answer"].map(|name| cluster.directory().join(name));
    fs::create_dir(&firmware).and_then(|()| fs::write(firmware.join("a.bin"), "")).unwrap();
    let mut plugin = Plugin::example(&cluster, "devices", &[&firmware, &first, &second]);
    assert_eq!(plugin.check(&cluster).matches(" ok ").count(), 6);

    start_agent(&mut cluster, &[&plugin.flag()]);
    mezzo(&cluster, &["run", "--resource=fpgas:1", "--", "ls", "firmware/a.bin"]);

    let mut probe = Probe::connect(&cluster).await;
    let with_device = |id: &str| task(id).resource(scalar("fpgas", 1.0));
    let has_first = may_open(&first);
    let has_second = may_open(&second);
    probe.launch(with_device("holder").shell(format!(
        "until [ -e {ask:?} ]; do sleep 0.1; done; {has_first} && touch {answer:?} && sleep 1000"
    )));
    probe.until_running("holder").await;

    // Each of these tasks gets the resource as soon as its predecessor ends.
    let script =
        format!("{has_second} && ! {has_first} && ls firmware/a.bin && ! touch firmware/b");
    for id in ["a", "b"] {
        probe.launch(with_device(id).shell(&script));
    }
    finishes(&mut probe, with_device("c").shell(&script)).await;
    for id in ["a", "b"] {
        assert_eq!(probe.until_ended(id).await.state(), TaskState::TaskFinished);
    }

    // The device rules hold even if the agent restarts without the plugin.
    plugin.kill();
    kill_agent(&mut cluster);
    cluster.start_agent().unwrap();
    let plain = probe.run_on_new_offers("plain", &format!("! {has_second}")).await;
    assert_eq!(plain.state(), TaskState::TaskFinished, "this task does not need the plugin");
    fs::write(ask, "").unwrap();
    probe.until_seen("the task to open its device after the restart", || answer.exists()).await;

    // The plugin ends the task whose device disappears.
    plugin.restart();
    fs::remove_file(&first).unwrap();
    let status = probe.until_ended("holder").await;
    assert_failed_with(&status, "Limit of plugin 'devices' exceeded");
    assert_eq!(status.reason(), Reason::ContainerLimitation);
}

#[tokio::test]
async fn hook_sets_variables_labels_and_attributes() {
    let mut cluster = start_master();
    let mut plugin = Plugin::example(&cluster, "hook", &["r1".as_ref()]);
    plugin.check(&cluster);
    start_agent(&mut cluster, &[&plugin.flag()]);

    let run = ["run", "--constraint=rack:IS:r1", "--env=RACK=own", "--", "printenv", "RACK"];
    assert_eq!(mezzo(&cluster, &run), "r1");

    let mut probe = Probe::connect_in_role(&cluster, "web/shop").await;
    probe.launch(task("t").label("cost-center", "other").label("own", "1").shell("sleep 1000"));
    probe.until_running("t").await;
    let labels = json!([{"key": "own", "value": "1"}, {"key": "cost-center", "value": "web"}]);
    let has_labels = |cluster: &Cluster| listed_task(cluster, "t")["labels"] == labels;
    probe.until_seen("the labels", || has_labels(&cluster)).await;

    plugin.kill();
    cluster.kill_agent().and_then(|()| cluster.kill_master()).unwrap();
    cluster.start_master().and_then(|()| cluster.start_agent()).unwrap();
    probe.until_seen("the labels after the restarts", || has_labels(&cluster)).await;

    mezzo(&cluster, &["kill", "t"]);
    let has_ended_with_labels = |probe: &Probe| {
        let mut statuses = probe.updates["t"].iter();
        statuses
            .any(|status| status.state() == TaskState::TaskKilled && status.plugin_labels.is_some())
    };
    probe.until("a new status with the labels", has_ended_with_labels).await;
}
