//! Selects the default tests that can run on this machine.
//!
//! Tests are described by [filtersets](https://nexte.st/docs/filtersets). The suite `fresh` fails
//! if a test that needs root or the suite `ecosystem` is not listed here.

use anyhow::Result;

use crate::host;
use crate::nextest::{Report, Run};
use crate::packages::{CURL, FINCORE, JAVA, OPENSSL, PYTHON, Package, ZOOKEEPER};
use crate::preflight::{Preflight, Requirement};
use crate::scope::Scope;

/// The suite `ecosystem`. The default tests are the rest of nextest's default profile, so CI cannot
/// miss a test.
pub const ECOSYSTEM: &str = "binary(e2e) & (
    test(/^(conformance::pymesos|clients::python_sdk|languages::jni|plugins|services::zookeeper)::/)
    | test(/^(apps::dashboard|web::browser|zookeeper::(intruder|kazoo))::/)
    | test(/^apps::clients::(traefik|prometheus|python)_/)
    | test(/^https::(pebble_|authorities::|sharing::group_gets|switch::)/)
    | test(/^services::ports::/)
    | test(/::(pymesos_|executor_crash_fails|open_or_read_only|web_pages_of_other)/))";

/// Tests that share a requirement.
struct Group {
    description: &'static str,
    requirement: Requirement,
    filterset: &'static str,
}

/// The tests that need privileges. An end-to-end test needs them unless it is excepted here.
const PRIVILEGED: &[Group] = &[
    Group {
        description: "most end-to-end tests, and the crash and outage tests",
        requirement: Requirement::Privileges,
        filterset: "binary(short_run) | binary(e2e) - (
            test(/^(conformance|api::framework_state|recovery::masters)::/)
            | test(/^zookeeper::(announcements|election|ensemble)::/)
            | test(/^zookeeper::(masters::(zookeeper_|masters_warn|leader_survives)|verification::only_)/)
            | test(/^api::web_socket::every_master/)
            | test(/^clients::(cli::master_with_cred|sdk_examples::documentation_)/)
            | test(/^clients::contexts::(flags|contexts|concurrent|invalid)_/)
            | test(/^diagnostics::connections::finds_(wrong|faults|master)_/)
            | test(/^diagnostics::(startup::(master_and|restored)|status::(names|warns))_/)
            | test(/^recovery::log_tools::(recovers|torn|rejects)_/)
            | test(/^relay::sessions::(session|new_password|logins)_/)
            | test(/^relay::scheduler::(scheduler|relay|framework|port)_/)
            | test(/^security::access::(masters_auth|tls_works)/))",
    },
    Group {
        description: "the tests of containers, cgroups, networks, images and eBPF",
        requirement: Requirement::Privileges,
        filterset: "binary(kernel) | binary(launcher) | binary(images) - test(/^references::/)
            | package(mezzo-benches) & test(/^api::tests::/)
            | package(mezzo-tests-harness) & test(syncs_of_this_process)
            | package(mezzo-agent-containerizer) & (
                test(/^(kernel_tests|accounts::pin_directory|host::user_namespace)::/)
                | test(/^volumes::(link|host_paths|views)::|in_any_bpffs/)
                | test(/^cgroups::tests::(a_tree|destroy_|enforces_|oom_kill|total_pids|limits_the|v1_|root_is)/))",
    },
    Group {
        description: "the unit tests that mount file systems, enter namespaces or act as other users",
        requirement: Requirement::Privileges,
        filterset: "package(mezzo-agent-containerizer) & (
                test(/^volumes::disks::.*another_user/)
                | test(/::(connects_in_network|check_is_unavailable_without|detects_only_gpus|builds_inventory)/)
                | test(/::(creates_sandbox_with|removes_sandboxes_when_the_disk|skips_mount_and|rejects_escapes_and)/)
                | test(/::(refuses_other_names_of_root|refuses_the_user_of_the_master)/)
                | test(/::(removes_immutable|frees_disk_without|deletes_volume_in_place|last_user_waits_until)/))
            | package(mezzo-access) & test(/::(knows_its_addresses|connection_that_root|hidden_socket)/)
            | package(mezzo-access) & test(/::(sockets_of_other|rejects_directory_of_another|fails_at_once_if_a_server)/)
            | package(mezzo-agent) & test(/::(reports_that_a_task_holds|reaches_the_master_when|agent_restarts_while)/)
            | package(mezzo-agent-disk) & test(/::(does_not_enter_bind_mount|finds_open_and_mapped|denies_changes_of)/)
            | package(mezzo-agent-fetcher) & test(/::(files_belong_to|task_with_image_fetches|refuses_files_o[nf]_)/)
            | package(mezzo-agent-fetcher) & test(/::task_can_read_all_files|in_any_bpffs/)
            | package(mezzo-agent-images) & test(reserves_space_for_data)
            | package(mezzo-agent-launcher) & test(bind_mounted_ptmx)
            | package(mezzo-agent-sys) & test(/^(file_access|net)::/)
            | package(mezzo-plugins) & test(rejects_plugin_of_another_user)
            | package(mezzo-store) & test(/^(writes_wait|lack_of_inodes|exceeded_quota|kill_9_on_full|a_read_only)/)
            | package(mezzo-tests-harness) & test(cuts_each_direction)",
    },
    Group {
        description: "the unit tests of log rotation and of stored disk limits",
        requirement: Requirement::ExtendedAttributes,
        filterset: "package(mezzo-agent-containerizer)
            & test(/^sandbox::(log|rotation)::tests::|::(limit_of_executor_grows|times_survive_rotation)/)",
    },
];

/// Further requirements of the tests in [`PRIVILEGED`].
const KERNEL_FEATURES: &[Group] = &[
    Group {
        description: "the tests of full, slow and damaged disks, and of access to loop devices",
        requirement: Requirement::LoopDevices,
        filterset: "binary_id(mezzo-tests-outages::short_run)
            | package(mezzo-store) & test(/^(writes_wait|exceeded_quota|kill_9_on_full)/)
            | binary(images) & test(/^(collection::(full_disk_|sizes_that)|crashes::power_loss)/)
            | test(/^(apps::full_disks|attacks::disk_attacks|disks::(growth|reserve|slow))::/)
            | test(/^disks::(damaged::(task_survives|full_|agent_recovers)|limits::space_that_xfs)/)
            | test(/^apps::refusals::update_on_a_full_disk/)
            | test(/^disks::faults::(full_|agent_without|copy_to|unmounted|read_only)/)
            | test(/^diagnostics::(host::finds_disk|status::shows_full)/)
            | test(/^images::(confinement::privileged_|volumes::(named_volumes_outlive|host_paths_must))/)",
    },
    Group {
        description: "the tests of exhausted disk quotas",
        requirement: Requirement::FileSystem("btrfs"),
        filterset: "test(agent_recovers_from_exhausted_quota) | test(exceeded_quota_holds_writes)",
    },
    Group {
        description: "the test of disk limits on XFS",
        requirement: Requirement::FileSystem("xfs"),
        filterset: "test(space_that_xfs_preallocates)",
    },
];

/// The packages that the tests outside [`PRIVILEGED`] need.
const UNPRIVILEGED_PACKAGES: &[Group] = &[
    Group {
        description: "the tests of the relay and of TLS",
        requirement: Requirement::Package(CURL),
        filterset: "binary(e2e) & test(/^(relay::|security::access::tls_works)/)",
    },
    Group {
        description: "the tests of the relay, of TLS and of signed tokens",
        requirement: Requirement::Package(OPENSSL),
        filterset: "binary(e2e) & test(/^(relay::|security::access::tls_works)/)
            | package(mezzo-access) & test(/^tokens::/)",
    },
    Group {
        description: "the test of a session's WebSocket",
        requirement: Requirement::Package(PYTHON),
        filterset: "test(relay::sessions::session_and_its_socket)",
    },
    Group {
        description: "the tests with a ZooKeeper server",
        requirement: Requirement::Package(ZOOKEEPER),
        filterset: "binary(e2e) & test(/^zookeeper::/)",
    },
    Group {
        description: "the tests with a ZooKeeper server",
        requirement: Requirement::Package(JAVA),
        filterset: "binary(e2e) & test(/^zookeeper::/)",
    },
    Group {
        description: "the tests of the page cache",
        requirement: Requirement::Package(FINCORE),
        filterset: "package(mezzo-agent-fetcher) & test(/^tests::eviction::/)",
    },
];

/// The default tests without those that cannot run.
pub struct Selection {
    is_privileged: bool,
    filterset: String,
}

impl Selection {
    /// Checks the machine, and records in `preflight` which tests are left out.
    pub fn for_this_machine(preflight: &mut Preflight) -> Selection {
        let is_privileged = Requirement::Privileges.check().is_ok();
        let further_groups = if is_privileged { KERNEL_FEATURES } else { UNPRIVILEGED_PACKAGES };
        let mut filterset = format!("not ({ECOSYSTEM})");
        for group in PRIVILEGED.iter().chain(further_groups) {
            if !preflight.allows(group.description, group.requirement) {
                filterset.push_str(&format!(" & not ({})", group.filterset));
            }
        }
        Selection { is_privileged, filterset }
    }

    /// Installs the packages of the selected tests.
    ///
    /// # Errors
    /// As [`host::prepare`].
    pub fn install_packages(&self) -> Result<()> {
        if self.is_privileged {
            return host::prepare_to_test(&[]);
        }
        let mut packages: Vec<Package> = Vec::new();
        for group in UNPRIVILEGED_PACKAGES {
            if let Requirement::Package(package) = group.requirement {
                packages.push(package);
            }
        }
        host::prepare_with_optional(&packages)
    }

    /// Runs the selected tests of `scope` whose names contain one of the `filters`, if any are
    /// given.
    ///
    /// # Errors
    /// When a test fails, or no test is selected.
    pub fn run(&self, scope: &Scope, filters: &[String], report: &mut Report) -> Result<()> {
        if !filters.is_empty() {
            println!(
                "The filter applies to the default tests. For the tests of a suite, such as ecosystem, add --suite NAME."
            );
        }
        let filterset = format!("({}) & {}", scope.filterset(), self.filterset);
        Run::new("default", scope)?.filterset(&filterset).execute(filters, report)
    }
}
