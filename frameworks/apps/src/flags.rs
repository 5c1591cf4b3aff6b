//! Flags of `mezzo app-scheduler`.

use std::net::IpAddr;
use std::time::Duration;

use mezzo_access::SchedulerKind;
use mezzo_types::{parse_duration, parse_size};

/// Settings of the app scheduler. All copies must have the same settings, apart from their
/// addresses.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "marathon_flags")]
#[command(next_help_heading = "Network")]
pub struct Flags {
    /// Port of the API; 0 picks a free port.
    #[arg(long, alias = "http_port", default_value_t = SchedulerKind::APPS.default_port)]
    pub port: u16,

    /// IP address of the HTTP router [default: --ip]
    #[arg(long, value_name = "IP")]
    pub router_ip: Option<IpAddr>,

    /// Port of the HTTP router, which serves the routes of apps; 0 picks a free port.
    #[arg(long, value_name = "PORT", default_value_t = 8088)]
    pub router_port: u16,

    /// Port on which the router serves HTTPS; 0 picks a free port [default: no HTTPS]
    #[arg(long, value_name = "PORT")]
    pub router_https_port: Option<u16>,

    /// True in `mezzo dev`, whose router is meant to share its process.
    #[arg(skip)]
    pub is_dev: bool,

    /// Do not start the HTTP router, because `mezzo router` or another proxy serves the routes.
    #[arg(long)]
    pub no_router: bool,

    /// Turn marathon-lb's labels and the service ports into routes, for the apps with this
    /// HAPROXY_GROUP. The group is stored for later leaders; '' turns the labels off.
    #[arg(long, value_name = "GROUP")]
    pub haproxy_group: Option<String>,

    /// The ports of the other daemons of `mezzo dev`.
    #[arg(skip)]
    pub dev_ports: Vec<u16>,

    /// Name of the framework. Copies with the same name and principal share their apps.
    #[arg(long, alias = "framework_name", value_name = "NAME", default_value = "marathon")]
    #[arg(help_heading = "Availability")]
    pub framework_name: String,

    /// Role of apps that name no role.
    #[arg(long, alias = "mesos_role", value_name = "ROLE", default_value = "marathon")]
    #[arg(help_heading = "Apps")]
    pub mesos_role: String,

    /// Let waiting instances evict the tasks of preemptible roles. The masters need
    /// --preempt-after.
    #[arg(long, help_heading = "Apps")]
    pub preempt: bool,

    /// User of apps if neither the app nor its image names a user.
    #[arg(long, alias = "mesos_user", value_name = "USER", default_value = "root")]
    #[arg(help_heading = "Apps")]
    pub mesos_user: String,

    /// Network of apps that use the mode `container` without a name [default: cluster]
    #[arg(long, alias = "default_network_name", value_name = "NAME", help_heading = "Apps")]
    pub default_network_name: Option<String>,

    /// With `top`, the apps of a new top-level group must use the group's name as their role.
    #[arg(long, alias = "new_group_enforce_role", value_name = "MODE", default_value = "off")]
    #[arg(value_parser = ["off", "top"], help_heading = "Apps")]
    pub new_group_enforce_role: String,

    /// Lowest service port to assign.
    #[arg(long, alias = "local_port_min", value_name = "PORT", default_value_t = 10_000)]
    #[arg(help_heading = "Apps")]
    pub local_port_min: u16,

    /// Highest service port to assign. Each top-level group gets a share of the range.
    #[arg(long, alias = "local_port_max", value_name = "PORT", default_value_t = 20_000)]
    #[arg(help_heading = "Apps")]
    pub local_port_max: u16,

    /// Maximum number of concurrent deployments. Beyond it, each top-level group still gets an
    /// equal share.
    #[arg(long, alias = "max_running_deployments", value_name = "COUNT", default_value_t = 100)]
    #[arg(help_heading = "Apps")]
    pub max_running_deployments: usize,

    /// Time after which a task that has not started is replaced. Includes the download of its
    /// image, except in a gang, for which the time counts from the download's last progress.
    #[arg(long, value_name = "TIME", default_value = "5mins", value_parser = parse_duration)]
    #[arg(help_heading = "Apps")]
    pub task_launch_timeout: Duration,

    /// Time for which a gang waits before it reserves resources as they become free.
    #[arg(long, value_name = "TIME", default_value = "10mins", value_parser = parse_duration)]
    #[arg(help_heading = "Apps")]
    pub gang_reserve_after: Duration,

    /// Time after which a gang that has not started frees its reservation, and waits again.
    #[arg(long, value_name = "TIME", default_value = "1hrs", value_parser = parse_duration)]
    #[arg(help_heading = "Apps")]
    pub gang_reserve_for: Duration,

    /// Maximum size of the built images of a top-level role and its sub-roles. A layer that several
    /// images share counts once, and copies do not count [default: half of the agents' disks]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    #[arg(help_heading = "Apps")]
    pub image_storage_per_role: Option<u64>,

    #[command(flatten)]
    pub shell: mezzo_scheduler_shell::Flags,
}
