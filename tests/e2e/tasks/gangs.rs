//! `mezzo run --gang`.

use mezzo_tests_harness::{Cluster, Options, output_of};

use super::resize::mezzo;
use crate::framework::{Probe, task};
use crate::images::succeeded;

fn start() -> Cluster {
    Cluster::start(Options { resources: "cpus:4;mem:1024".to_owned(), ..Options::default() })
        .expect("the cluster should start")
}

#[test]
fn gang_holds_nothing_while_it_waits() {
    let mut cluster = start();
    mezzo(&cluster, "quota set small --limit cpus:2");
    let arguments =
        Vec::from_iter("run --gang --role small --instances 3 --cpus 1 -- true".split(' '));
    let gang = cluster.mezzo_in_background(&arguments).unwrap();
    cluster
        .wait("a conflict", |cluster| {
            cluster.master_metric("master/commits_conflicted").ok().filter(|count| *count > 0.0)
        })
        .unwrap();

    let explanation = mezzo(&cluster, "explain role small");
    assert!(
        explanation.contains("commits: 0 placed") && explanation.contains("limit"),
        "{explanation}"
    );
    assert_eq!(cluster.sandboxes().len(), 0);
    // The run lists its tasks as waiting after it has printed its warning.
    cluster
        .wait("the warning", |cluster| mezzo(cluster, "ps").contains("waiting").then_some(()))
        .unwrap();

    mezzo(&cluster, "quota set small --limit cpus:3");
    let output = output_of(gang).unwrap();
    succeeded(&output);
    assert!(String::from_utf8_lossy(&output.stderr).contains("explain role 'small'"), "{output:?}");
}

#[tokio::test]
async fn gang_takes_hoarded_offers_and_ends_with_its_first_failure() {
    let cluster = start();
    // The probe answers no offers after this launch.
    let mut hoarder = Probe::connect(&cluster).await;
    hoarder.launch(task("large").cpus(2.0).shell("exec sleep 1000"));
    hoarder.until_running("large").await;
    let script = "case $MESOS_TASK_ID in *.2) exit 7;; esac; exec sleep 1000";
    let output =
        cluster.mezzo(&["run", "--gang", "--instances=3", "--", "sh", "-c", script]).unwrap();
    assert_eq!(output.status.code(), Some(7), "{output:?}");
}
