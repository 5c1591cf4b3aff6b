//! The keys that have no equivalent. A key is an error if the service would be wrong or less safe
//! without it.

use super::Service;

/// Keys with their remedies.
const REFUSED: &[(&[&str], &str)] = &[
    (&["label_file"], "list the labels in `labels`"),
    (
        &["post_start", "pre_start"],
        "run the command in the entrypoint, or as a service with `restart: \"no\"`",
    ),
    (&["pre_stop"], "use x-mezzo.preStop.command"),
    (&["device_cgroup_rules"], "list the devices in the agents' --allowed-devices"),
    (&["userns_mode", "uts"], "remove it, because Mezzo chooses these namespaces itself"),
    (&["credential_spec", "isolation"], "remove it, because agents run only Linux containers"),
    (&["models", "provider", "use_api_socket"], "remove it, because agents have no Docker daemon"),
];

/// Keys that only Docker's tools read. Each agent pulls the image for its own `platform`, and the
/// dry run checks that this image exists.
const ACCEPTED: &[&str] = &["annotations", "attach", "develop", "platform", "pull_refresh_after"];

/// Keys with the reasons why they have no effect.
const IGNORED: &[(&[&str], &str)] = &[
    (&["domainname", "mac_address"], "the cluster network assigns names and addresses"),
    (&["blkio_config", "cgroup_parent", "storage_opt"], "the agent sets these limits"),
    (&["pids_limit"], "the agent's --pids-limit applies"),
    (
        &[
            "cpu_count",
            "cpu_percent",
            "cpu_period",
            "cpu_quota",
            "cpu_rt_period",
            "cpu_rt_runtime",
            "cpu_shares",
            "cpuset",
        ],
        "only `cpus` and deploy.resources control the use of CPUs",
    ),
    (
        &["mem_swappiness", "memswap_limit", "oom_kill_disable", "oom_score_adj"],
        "only the limit and the reservation control the use of memory",
    ),
];

pub(super) fn report(service: &mut Service<'_>) {
    service.node.accept(ACCEPTED);
    for (keys, remedy) in REFUSED {
        service.node.refuse(keys, remedy);
    }
    for (keys, reason) in IGNORED {
        service.node.ignore(keys, reason);
    }
}
