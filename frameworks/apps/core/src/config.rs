//! Settings of the scheduler.

use std::ops::RangeInclusive;
use std::time::Duration;

use mezzo_apps_model::routing::RouterSettings;
use mezzo_limits::share_of;

/// Settings of a [`Scheduler`](crate::Scheduler). The defaults are Marathon's where it has the
/// setting.
#[derive(Clone, Debug)]
pub struct Config {
    /// The scheduler's name, which determines the domains of the apps' DNS names.
    pub framework_name: String,
    /// Role that the framework has even if no app uses it.
    pub default_role: String,
    /// Value of `enforceRole` for a new top-level group.
    pub new_group_enforce_role: bool,
    /// The framework's principal, which reservations and volumes must name.
    pub principal: Option<String>,
    /// True if the master may evict tasks for waiting instances.
    pub preempt: bool,
    /// True if no task starts and no deployment advances, so that an administrator can remove an
    /// app.
    pub no_launches: bool,
    /// The master's description of its full disk, if that is the reason for `no_launches`.
    pub disk_shortage: Option<String>,
    /// Range from which service ports are assigned.
    pub service_ports: RangeInclusive<u16>,
    /// The group of marathon-lb whose labels become routes. `None` keeps the stored group, and an
    /// empty name ends it.
    pub haproxy_group: Option<String>,
    /// The routers' settings until an administrator changes them.
    pub default_router_settings: RouterSettings,
    /// Maximum number of hosts that routes use, or that roles keep after their removal. The
    /// top-level roles get shares of this number. The default needs about 12 MiB of records.
    pub route_hosts_max: usize,
    /// Maximum number of running deployments. Beyond it, a tenant still gets an equal share of this
    /// number.
    pub deployments_max: usize,
    /// Maximum number of versions of each app and group. Versions that are in use are kept in
    /// addition.
    pub versions_max: usize,
    /// Time after which a task that does not run yet is replaced.
    pub launch_timeout: Duration,
    /// Time before an agent's maintenance window from which the agent gets no new instances.
    pub maintenance_lead: Duration,
    /// Time for which a gang waits before it keeps the resources that become free.
    pub gang_reserve_after: Duration,
    /// Time after which a gang gives those resources up, and waits again.
    pub gang_reserve_for: Duration,
    /// Size of all records above which apps cannot be created or grow. It must leave room in the
    /// masters' store for the instances that have yet to start. The tenants get
    /// [shares](mezzo_limits::Shares) of this size.
    pub stored_bytes_max: usize,
    /// Maximum size of a [`Batch`](crate::Batch). A value has at most half of this size.
    pub batch_bytes_max: usize,
    /// Maximum size of the built images of a top-level role and its sub-roles. Each blob counts
    /// once, regardless of its copies. The default is a share of the agents' disks.
    pub image_bytes_max: Option<usize>,
    /// The secret from which the tokens of gangs are derived. It must be random, and independent of
    /// the scheduler's seed, which the ids of tasks give away.
    pub token_key: [u8; 16],
}

impl Config {
    /// Returns the size of all records at which new instances, scaling down and rollbacks end too,
    /// because they also add records. The rest of the masters' store is left for replacing
    /// instances and removing apps.
    pub(crate) fn stored_bytes_ceiling(&self) -> usize {
        self.stored_bytes_max.saturating_add(self.stored_bytes_max / 10)
    }

    /// Returns the same limit for the records of one tenant. The rest is left for the other
    /// tenants.
    pub(crate) fn tenant_bytes_ceiling(&self) -> usize {
        share_of(self.stored_bytes_ceiling())
    }
}

impl Default for Config {
    fn default() -> Config {
        Config {
            framework_name: mezzo_types::PRIMARY_ZONE.to_owned(),
            default_role: "*".to_owned(),
            new_group_enforce_role: false,
            principal: None,
            preempt: false,
            no_launches: false,
            disk_shortage: None,
            service_ports: 10_000..=20_000,
            haproxy_group: None,
            default_router_settings: RouterSettings::default(),
            route_hosts_max: 20_000,
            deployments_max: 100,
            versions_max: 50,
            launch_timeout: Duration::from_secs(300),
            maintenance_lead: Duration::from_secs(300),
            gang_reserve_after: Duration::from_secs(600),
            gang_reserve_for: Duration::from_secs(3600),
            stored_bytes_max: 200 << 20,
            batch_bytes_max: 4 << 20,
            image_bytes_max: None,
            token_key: [0; 16],
        }
    }
}
