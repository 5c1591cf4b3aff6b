//! The flags that only apps have: instances, ports, health and updates.

use std::time::Duration;

use mezzo_apps_model::defaults::{EXCLUSIVE_UPGRADE, HEALTH_CHECK};
use mezzo_apps_model::{
    AppDefinition, ContainerVolume, GiveUp, HealthCheck, HealthCommand, HealthProtocol,
    InstanceRule, OnFailure, Patch, PortDefinition, PreStop, Promote, Protocol, RestartPolicy,
    Seconds, VolumeMode, persistent_volume_name,
};
use mezzo_sdk::{CheckPort, Port};
use mezzo_types::parse_seconds;

use super::autoscale::AutoscaleFlags;
use super::routes::RouteFlags;
use super::{Draft, SpecificFlags, network, one_of, ports, whole_seconds};
use crate::arguments::values::{positive_duration, positive_megabytes};
use crate::output::failure::{Failure, warn};
use crate::task::run::{HealthArguments, parse_published_port};

const PROMOTIONS: &[(&str, Promote)] = &[("manual", Promote::Manual), ("auto", Promote::Auto)];
const FAILURE_ACTIONS: &[(&str, OnFailure)] = &[
    ("rollback", OnFailure::Rollback),
    ("rollback-with-data", OnFailure::RollbackWithData),
    ("pause", OnFailure::Pause),
];

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Service")]
#[command(mut_arg("health_delay", |flag| flag.help("Time before the first check. With up to 1s, an instance can become healthy at once [default: 1s]")))]
#[command(mut_arg("health_interval", |flag| flag.help("Time between checks [default: 2s]")))]
#[command(mut_arg("health_start_period", |flag| flag.help("Time that an instance has to become healthy [default: 60s]")))]
pub(crate) struct ServiceFlags {
    /// Number of instances, or `every` for one instance on each agent [default: 1]
    #[arg(long, value_name = "N", value_parser = parse_instances)]
    instances: Option<InstancesFlag>,

    /// Port to open to routers and to clients outside the cluster; may be repeated. Without
    /// HOSTPORT, each instance gets any free port of its agent. With IP, the port is open on only
    /// that address, as in 127.0.0.1:8000:80 or 127.0.0.1::80.
    #[arg(short, long, value_name = "[[IP:]HOSTPORT:]PORT[/udp]", value_parser = parse_published_port)]
    publish: Vec<Port>,

    /// Number of ports on the host's network, passed in the variables PORT0, PORT1 and so on.
    #[arg(long, value_name = "N", conflicts_with = "publish")]
    ports: Option<u8>,

    /// Give each instance a volume that survives restarts and binds it to its agent, such as
    /// /data:10G; may be repeated.
    #[arg(long, value_name = "TARGET:SIZE", value_parser = parse_persistent_volume)]
    persistent_volume: Vec<(String, u64)>,

    /// Give up when this many failed instances have been replaced [default: never]
    #[arg(long, value_name = "N")]
    max_restarts: Option<u32>,

    /// Start a spare for an instance whose machine stops answering; both may then run [default:
    /// true for stateless apps, after 10 s if the app has one instance]
    #[arg(long, value_name = "BOOL")]
    spare: Option<bool>,

    /// Shell command to run in an instance before its stop signal.
    #[arg(long, value_name = "LINE")]
    pre_stop: Option<String>,

    /// Time in which a stopping instance gets no new requests but keeps running [default: 2s with
    /// --route or on the cluster network]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    pre_stop_wait: Option<Duration>,

    #[command(flatten)]
    routes: RouteFlags,

    #[command(flatten)]
    autoscale: AutoscaleFlags,

    #[command(flatten)]
    updates: UpdateFlags,

    #[command(flatten)]
    health: HealthArguments,

    /// Do not check the health. By default, the image's HEALTHCHECK must pass. Without it, or with
    /// a command, the app's first port must accept TCP connections.
    #[arg(long, conflicts_with = "health")]
    no_health_check: bool,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Updates")]
struct UpdateFlags {
    /// Number of new instances that each update starts before it waits for promotion [default: 0]
    #[arg(long, value_name = "N")]
    canary: Option<u32>,

    /// Apply changes of only --cpus and --mem to the running instances, without a restart [default:
    /// false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    resize_in_place: Option<bool>,

    /// Promotion of canaries: by `mezzo app promote`, or when they are healthy [default: manual]
    #[arg(long, value_name = "MODE", value_parser = one_of(PROMOTIONS))]
    promote: Option<Promote>,

    /// Time for which a new instance must stay ready before it replaces an old instance [default:
    /// 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    min_healthy_time: Option<Duration>,

    /// Fail an update that answers nearly all requests with 5xx, and report a route that mostly
    /// does so [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    check_responses: Option<bool>,

    /// Share of the instances that stay healthy during an update, from 0 to 1 [default: 1]
    #[arg(long, value_name = "SHARE", value_parser = parse_share)]
    min_capacity: Option<f64>,

    /// Share of additional instances during an update, from 0 to 1. With 0, replicas that share a
    /// volume stop first [default: 1]
    #[arg(long, value_name = "SHARE", value_parser = parse_share)]
    max_surge: Option<f64>,

    /// Time without a further ready instance after which an update fails [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    progress_deadline: Option<Duration>,

    /// Reaction to a failed update. `rollback` pauses instead if the update has run on the app's
    /// data [default: rollback]
    #[arg(long, value_name = "ACTION", value_parser = one_of(FAILURE_ACTIONS))]
    on_failure: Option<OnFailure>,
}

#[derive(Clone, Copy, Debug)]
enum InstancesFlag {
    Count(u32),
    Every,
}

impl SpecificFlags for ServiceFlags {
    fn write(&self, draft: &mut Draft) -> Result<(), Failure> {
        self.write_lifecycle(&mut draft.changes);
        self.autoscale.write(draft);
        self.routes.write(draft);

        let volumes = self
            .persistent_volume
            .iter()
            .flat_map(|(target, size)| persistent_volume(target, *size));
        draft.add_volumes(volumes.collect());

        let had_port = draft.first_protocol().is_some();
        self.write_ports(draft);
        warn_about_routed_address(draft);
        self.write_health_check(draft, had_port);

        // These flags override the strategy that fixed host ports imply.
        self.updates.write(&mut draft.changes);
        Ok(())
    }
}

impl ServiceFlags {
    fn write_lifecycle(&self, changes: &mut AppDefinition) {
        match self.instances {
            Some(InstancesFlag::Count(count)) => changes.instances = Some(count),
            Some(InstancesFlag::Every) => changes.mezzo.instances = Some(InstanceRule::Every),
            None => {}
        }

        let settings = &mut changes.mezzo;
        if let Some(attempts) = self.max_restarts {
            settings.restart = Some(RestartPolicy { attempts, within: None, then: GiveUp::Stop });
        }
        settings.spare = self.spare;
        settings.pre_stop =
            PreStop { wait: self.pre_stop_wait.map(Seconds), command: self.pre_stop.clone() };
    }

    fn write_health_check(&self, draft: &mut Draft, had_port: bool) {
        let is_listening = draft.first_protocol().is_some_and(|protocol| protocol != Protocol::Udp);
        let gains_port = is_listening && !had_port && !draft.is_new();
        let needs_check = gains_port && !draft.has_health_checks();

        if self.no_health_check {
            draft.changes.health_checks = Patch::Remove;
            draft.changes.mezzo.healthcheck = Patch::Remove;
        } else if let Some(check) = health_check(&self.health, needs_check) {
            draft.changes.health_checks = Patch::Set(vec![check]);
        }
    }

    fn write_ports(&self, draft: &mut Draft) {
        if self.ports.is_none() {
            network::join_default(draft);
        }
        if !self.publish.is_empty() {
            self.write_mappings(draft);
            return;
        }

        // An app without ports gets the ports that its routes and its health check name.
        let routed = self.routes.port_indexes();
        let needed_by_routes = routed.iter().max().map_or(0, |index| index.saturating_add(1));
        let needed = self.health.ports_needed().max(needed_by_routes);
        let implied =
            (needed > 0 && draft.first_protocol().is_none()).then_some(needed.min(u8::MAX.into()));
        if self.ports.is_none() && implied.is_some() && draft.has_docker() {
            warn("without --publish, the image must listen on the port in $PORT0");
        }

        let count = self.ports.map(usize::from).or(implied);
        if draft.joins_cluster() {
            ports::number_on_cluster(count, &routed, draft);
        } else if let Some(count) = count {
            draft.changes.port_definitions = Patch::Set(vec![PortDefinition::default(); count]);
        }
    }

    fn write_mappings(&self, draft: &mut Draft) {
        ports::publish(&self.publish, draft);
        // A new instance may have to wait for the host port of an old instance.
        if self.publish.iter().any(|port| port.host_port().is_some()) {
            draft.changes.upgrade_strategy = EXCLUSIVE_UPGRADE;
        }
    }
}

impl UpdateFlags {
    fn write(&self, changes: &mut AppDefinition) {
        let settings = &mut changes.mezzo;
        settings.canary = self.canary;
        settings.resize_in_place = self.resize_in_place;
        settings.promote = self.promote;
        settings.min_healthy_time = self.min_healthy_time.map(Seconds);
        settings.check_responses = self.check_responses;
        settings.progress_deadline = self.progress_deadline.map(Seconds);
        settings.on_failure = self.on_failure;

        let strategy = &mut changes.upgrade_strategy;
        strategy.minimum_health_capacity = self.min_capacity.or(strategy.minimum_health_capacity);
        strategy.maximum_over_capacity = self.max_surge.or(strategy.maximum_over_capacity);
    }
}

fn parse_share(text: &str) -> Result<f64, &'static str> {
    let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
    share.ok_or("must be a number from 0 to 1")
}

fn warn_about_routed_address(draft: &Draft) {
    if let Some([mapping, ..]) = draft.port_mappings()
        && let Some(address) = mapping.host_ip
        && !draft.routes().is_empty()
    {
        warn(&format!(
            "the router reaches the app only if {address} is the address that its agent advertises"
        ));
    }
}

/// Returns the check that the flags describe. Without flags, `by_default` gives a TCP check, which
/// keeps requests away from an instance that does not listen yet.
fn health_check(flags: &HealthArguments, by_default: bool) -> Option<HealthCheck> {
    let (protocol, port, path) =
        match (&flags.health_cmd, flags.health_http.clone(), flags.health_https.clone()) {
            (Some(_), _, _) => (HealthProtocol::Command, None, None),
            (_, Some((port, path)), _) => (HealthProtocol::MesosHttp, Some(port), Some(path)),
            (_, _, Some((port, path))) => (HealthProtocol::MesosHttps, Some(port), Some(path)),
            _ if by_default || flags.health_tcp.is_some() => {
                (HealthProtocol::MesosTcp, flags.health_tcp, None)
            }
            _ => return None,
        };

    let (port, port_index) = match port {
        Some(CheckPort::Number(number)) => (Some(number), None),
        Some(CheckPort::Own(index)) => (None, Some(index)),
        None => (None, None),
    };

    Some(HealthCheck {
        protocol,
        path,
        port,
        port_index,
        command: flags.health_cmd.clone().map(|value| HealthCommand { value, shell: None }),
        delay_seconds: flags.health_delay.map_or(HEALTH_CHECK.delay_seconds, whole_seconds),
        interval_seconds: flags
            .health_interval
            .map_or(HEALTH_CHECK.interval_seconds, whole_seconds),
        timeout_seconds: flags.health_timeout.map_or(HEALTH_CHECK.timeout_seconds, whole_seconds),
        grace_period_seconds: flags
            .health_start_period
            .map_or(HEALTH_CHECK.grace_period_seconds, whole_seconds),
        max_consecutive_failures: flags
            .health_retries
            .unwrap_or(HEALTH_CHECK.max_consecutive_failures),
        ..HEALTH_CHECK
    })
}

/// Returns Marathon's notation: the volume lies in the sandbox, and a second entry mounts it at the
/// target.
fn persistent_volume(target: &str, size: u64) -> Vec<ContainerVolume> {
    let name = persistent_volume_name(target);
    let mut entries = vec![ContainerVolume::persistent(&name, size)];
    if name != target {
        entries.push(ContainerVolume::host(target, &name, VolumeMode::Rw));
    }
    entries
}

fn parse_persistent_volume(text: &str) -> Result<(String, u64), String> {
    let (target, size) = text.rsplit_once(':').ok_or("use TARGET:SIZE, for example /data:10G")?;
    Ok((target.to_owned(), positive_megabytes(size)?.ceil() as u64))
}

fn parse_instances(text: &str) -> Result<InstancesFlag, &'static str> {
    match text {
        "every" => Ok(InstancesFlag::Every),
        _ => {
            text.parse().map(InstancesFlag::Count).map_err(|_| "must be a whole number or 'every'")
        }
    }
}
