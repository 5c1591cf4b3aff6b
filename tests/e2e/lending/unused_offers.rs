//! Offers that a stopped `mezzo run` holds.

use mezzo_tests_harness::{Cluster, output_of};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{mezzo, options, start_sleepers, wait_for_running, wait_for_text};

#[test]
fn stopped_run_gives_up_its_offer_and_launches_after_it_continues() {
    let mut cluster =
        Cluster::start(options("--rescind-after 200ms", "")).expect("the cluster should start");
    // The limit keeps the run waiting, so that it gets an offer only after it has stopped.
    mezzo(&cluster, "quota set held --limit cpus:0;mem:0");
    let run = ["run", "--name", "held", "--role", "held", "--", "true"];
    let child = cluster.mezzo_in_background(&run).expect("mezzo should start");
    let pid = Pid::from_raw(child.id().cast_signed());
    wait_for_text(&mut cluster, "explain role held", "quota limit");
    kill(pid, Signal::SIGSTOP).expect("the run should stop");
    mezzo(&cluster, "quota set held --limit cpus:4");
    wait_for_text(&mut cluster, "explain role held", "100.0% of");

    start_sleepers(&cluster, "--name web");
    wait_for_running(&mut cluster, &["web"]);
    assert_eq!(cluster.master_metric("master/offers_reclaimed").ok(), Some(1.0));

    // A commit cannot take the offer of a role that comes earlier in the allocation order.
    mezzo(&cluster, "weights set held=1000");
    wait_for_text(&mut cluster, "explain role held", "% of");
    start_sleepers(&cluster, "--name gang --gang");
    wait_for_running(&mut cluster, &["gang", "web"]);

    kill(pid, Signal::SIGCONT).expect("the run should continue");
    assert!(output_of(child).expect("the run should end").status.success());
}
