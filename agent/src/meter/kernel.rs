//! Converts a task's eBPF counters to API messages.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use mezzo_agent_accounting::{
    Counters, DELAY_BUCKETS, Denial, DeviceKind, EventKind, Feature, Flow, Flows, Transport, Usage,
    delay_bound_ns,
};
use mezzo_agent_containerizer::accounts::DeniedAccess;
use mezzo_proto::v1;
use mezzo_proto::v1::agent as proto;
use mezzo_proto::v1::cgroup_info::blkio;

/// IANA protocol numbers.
const TCP: u32 = 6;
const UDP: u32 = 17;

/// Builds Mezzo's statistics message. Fields of features that are off stay unset.
pub(super) fn statistics(usage: &Usage, enabled: &BTreeSet<Feature>) -> proto::KernelStatistics {
    let counters = &usage.counters;
    let is_on = |feature| enabled.contains(&feature);
    let has_access_control = is_on(Feature::Ports) || is_on(Feature::Devices);

    proto::KernelStatistics {
        network: is_on(Feature::Network).then(|| proto::NetworkStatistics {
            ipv4: Some(family_traffic(&counters.ipv4)),
            ipv6: Some(family_traffic(&counters.ipv6)),
            tcp_rtt_samples: counters.tcp_rtt_samples,
            tcp_rtt_sum_us: counters.tcp_rtt_sum_us,
            tcp_rtt_mean_us: usage.tcp_rtt_us(),
        }),
        tcp_retransmits: is_on(Feature::Retransmits).then_some(counters.tcp_retransmits),
        scheduler: is_on(Feature::Scheduler).then(|| proto::SchedulerStatistics {
            on_cpu_ns: counters.on_cpu_ns,
            run_delay_ns: counters.run_delay_ns,
            voluntary_switches: counters.voluntary_switches,
            involuntary_switches: counters.involuntary_switches,
            run_delays: delays(usage),
            run_delay_p50_ns: usage.delay_quantile_ns(0.5),
            run_delay_p99_ns: usage.delay_quantile_ns(0.99),
        }),
        block: is_on(Feature::Block).then_some(proto::BlockStatistics {
            read_bytes: counters.read_bytes,
            read_operations: counters.read_operations,
            written_bytes: counters.written_bytes,
            write_operations: counters.write_operations,
        }),
        processes: is_on(Feature::Processes).then_some(proto::ProcessStatistics {
            forks: counters.forks,
            execs: counters.execs,
            exits: counters.exits,
        }),
        oom_kills: is_on(Feature::OomKills).then_some(counters.oom_kills),
        ports: is_on(Feature::Ports).then_some(proto::PortStatistics {
            denials: counters.port_denials,
            listen_drops: counters.listen_drops,
            udp_unassigned: counters.udp_unassigned,
        }),
        device_denials: is_on(Feature::Devices).then_some(counters.device_denials),
        unreported_denials: has_access_control.then_some(counters.unreported_denials),
    }
}

fn family_traffic(flows: &Flows) -> proto::FamilyTraffic {
    let traffic = |incoming: &Flow, outgoing: &Flow| {
        Some(proto::Traffic {
            bytes_in: incoming.bytes,
            packets_in: incoming.packets,
            bytes_out: outgoing.bytes,
            packets_out: outgoing.packets,
        })
    };
    proto::FamilyTraffic {
        tcp: traffic(&flows.tcp_in, &flows.tcp_out),
        udp: traffic(&flows.udp_in, &flows.udp_out),
        other: traffic(&flows.other_in, &flows.other_out),
    }
}

fn delays(usage: &Usage) -> Vec<proto::DelayBucket> {
    let buckets = &usage.delays.buckets;
    // Every task that has run has waited for a CPU at least once. So if all buckets are empty, the
    // run queue histogram is disabled.
    if buckets.iter().all(|count| *count == 0) {
        return Vec::new();
    }

    let bucket = |(index, count): (usize, &u64)| proto::DelayBucket {
        below_ns: (index + 1 < DELAY_BUCKETS).then(|| delay_bound_ns(index)),
        count: *count,
    };
    buckets.iter().enumerate().map(bucket).collect()
}

/// Copies the eBPF counters into the matching fields of Mesos' `ResourceStatistics`. The `rx`
/// fields count traffic into the container. The percentiles of the TCP round-trip time stay unset,
/// because only the mean is known.
pub(super) fn fill_mesos_statistics(
    statistics: &mut v1::ResourceStatistics,
    counters: &Counters,
    enabled: &BTreeSet<Feature>,
) {
    if enabled.contains(&Feature::Network) {
        let sum = |select_flows: fn(&Flows) -> [&Flow; 3]| {
            let mut bytes = 0_u64;
            let mut packets = 0_u64;
            for flow in [&counters.ipv4, &counters.ipv6].into_iter().flat_map(select_flows) {
                bytes = bytes.saturating_add(flow.bytes);
                packets = packets.saturating_add(flow.packets);
            }
            (Some(bytes), Some(packets))
        };
        (statistics.net_rx_bytes, statistics.net_rx_packets) =
            sum(|flows| [&flows.tcp_in, &flows.udp_in, &flows.other_in]);
        (statistics.net_tx_bytes, statistics.net_tx_packets) =
            sum(|flows| [&flows.tcp_out, &flows.udp_out, &flows.other_out]);
    }

    if enabled.contains(&Feature::Block) {
        statistics.blkio_statistics = Some(blkio_statistics(counters));
    }
}

/// Converts the eBPF block I/O counters to Mesos' blkio throttling statistics, because both count
/// operations as they enter the block layer. The result has one entry, which names no device and is
/// the sum over all devices.
fn blkio_statistics(counters: &Counters) -> blkio::Statistics {
    let values = |read: u64, written: u64| {
        let value = |op: blkio::Operation, value: u64| blkio::Value {
            op: Some(op.into()),
            value: Some(value),
        };
        vec![
            value(blkio::Operation::Read, read),
            value(blkio::Operation::Write, written),
            value(blkio::Operation::Total, read.saturating_add(written)),
        ]
    };
    let throttling = blkio::throttling::Statistics {
        device: None,
        io_serviced: values(counters.read_operations, counters.write_operations),
        io_service_bytes: values(counters.read_bytes, counters.written_bytes),
    };
    blkio::Statistics { throttling: vec![throttling], ..blkio::Statistics::default() }
}

/// Converts a denied port or device access to its API message. Returns `None` for other events.
pub(super) fn denial(access: &DeniedAccess) -> Option<proto::Denial> {
    let (enforced, detail) = match access.kind {
        EventKind::PortDenied { denial, transport, ipv6, port, enforced } => {
            let way = match denial {
                Denial::Bind => proto::port_denial::Way::Bind,
                Denial::BindEphemeral => proto::port_denial::Way::BindEphemeral,
                Denial::Listen => proto::port_denial::Way::Listen,
            };
            let protocol = match transport {
                Transport::Tcp => TCP,
                Transport::Udp => UDP,
                Transport::Other(number) => u32::try_from(number).unwrap_or(u32::MAX),
            };
            let denial =
                proto::PortDenial { way: way.into(), protocol, ipv6, port: u32::from(port) };
            (enforced, proto::denial::What::Port(denial))
        }
        EventKind::DeviceDenied(device) => {
            let denial = proto::DeviceDenial {
                block: device.kind == DeviceKind::Block,
                major: device.major,
                minor: device.minor.unwrap_or_default(),
                read: device.access.read,
                write: device.access.write,
                mknod: device.access.mknod,
            };
            (true, proto::denial::What::Device(denial))
        }
        EventKind::OomKill { .. } | EventKind::FirstExit { .. } => return None,
    };

    Some(proto::Denial {
        timestamp: access.time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
        process: access.process,
        command: access.command.clone(),
        enforced,
        what: Some(detail),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mezzo_agent_accounting::{Access, Delays, Device};

    use super::*;

    fn sample_usage() -> Usage {
        let flow = |bytes, packets| Flow { bytes, packets };
        let mut usage = Usage::default();
        usage.counters.ipv4.tcp_in = flow(1000, 10);
        usage.counters.ipv4.udp_out = flow(56, 2);
        usage.counters.ipv6.other_in = flow(100, 1);
        usage.counters.ipv6.tcp_out = flow(60, 1);
        usage.counters.tcp_rtt_sum_us = 90;
        usage.counters.tcp_rtt_samples = 3;
        usage.counters.read_bytes = 8192;
        usage.counters.read_operations = 2;
        usage.counters.written_bytes = 4096;
        usage.counters.write_operations = 1;
        usage.counters.port_denials = 5;
        usage
    }

    #[test]
    fn mesos_fields_have_mesos_units_and_directions() {
        let all = BTreeSet::from(Feature::ALL);
        let mut statistics = v1::ResourceStatistics::default();
        fill_mesos_statistics(&mut statistics, &sample_usage().counters, &all);
        assert_eq!((statistics.net_rx_bytes, statistics.net_rx_packets), (Some(1100), Some(11)));
        assert_eq!((statistics.net_tx_bytes, statistics.net_tx_packets), (Some(116), Some(3)));
        assert_eq!(statistics.net_tcp_rtt_microsecs_p50, None);

        let blkio = statistics.blkio_statistics.expect("block I/O is counted");
        let [totals] = blkio.throttling.try_into().expect("one entry");
        assert_eq!(totals.device, None);
        let pairs = |values: Vec<blkio::Value>| {
            Vec::from_iter(values.iter().map(|value| (value.op(), value.value())))
        };
        use blkio::Operation::{Read, Total, Write};
        assert_eq!(pairs(totals.io_serviced), [(Read, 2), (Write, 1), (Total, 3)]);
        assert_eq!(pairs(totals.io_service_bytes), [(Read, 8192), (Write, 4096), (Total, 12288)]);
    }

    #[test]
    fn omits_disabled_features() {
        let mut statistics_off = v1::ResourceStatistics::default();
        fill_mesos_statistics(&mut statistics_off, &sample_usage().counters, &BTreeSet::new());
        assert_eq!(statistics_off, v1::ResourceStatistics::default());
        assert_eq!(
            statistics(&sample_usage(), &BTreeSet::new()),
            proto::KernelStatistics::default()
        );
        let reported = statistics(&sample_usage(), &BTreeSet::from([Feature::Ports]));
        assert_eq!(reported.ports.map(|ports| ports.denials), Some(5));
        assert_eq!((reported.device_denials, reported.unreported_denials), (None, Some(0)));
        assert_eq!(reported.network, None);
    }

    #[test]
    fn delays_have_bounds_and_quantiles() {
        let all = BTreeSet::from(Feature::ALL);
        let scheduler_statistics =
            |usage: &Usage| statistics(usage, &all).scheduler.expect("scheduler statistics");
        assert_eq!(scheduler_statistics(&sample_usage()).run_delays, []);
        assert_eq!(scheduler_statistics(&sample_usage()).run_delay_p99_ns, None);

        let mut usage = sample_usage();
        usage.delays = Delays { buckets: [0; DELAY_BUCKETS] };
        usage.delays.buckets[1] = 98;
        usage.delays.buckets[DELAY_BUCKETS - 1] = 2;
        let reported = scheduler_statistics(&usage);
        assert_eq!(reported.run_delays.len(), DELAY_BUCKETS);
        assert_eq!(reported.run_delays[1], proto::DelayBucket { below_ns: Some(2048), count: 98 });
        assert_eq!(
            reported.run_delays.last(),
            Some(&proto::DelayBucket { below_ns: None, count: 2 })
        );
        assert_eq!(reported.run_delay_p50_ns, Some(2048));
        assert_eq!(reported.run_delay_p99_ns, Some(delay_bound_ns(DELAY_BUCKETS - 1)));
    }

    #[test]
    fn denials_say_what_was_refused() {
        let denied_access = |kind| DeniedAccess {
            time: UNIX_EPOCH + Duration::from_millis(1500),
            process: 12,
            command: "nginx".to_owned(),
            kind,
        };

        let port = EventKind::PortDenied {
            denial: Denial::BindEphemeral,
            transport: Transport::Udp,
            ipv6: true,
            port: 40000,
            enforced: false,
        };
        let reported = denial(&denied_access(port)).expect("a denial");
        assert_eq!(
            (reported.timestamp, reported.process, reported.command.as_str()),
            (1.5, 12, "nginx")
        );
        assert!(!reported.enforced);
        let expected = proto::PortDenial {
            way: proto::port_denial::Way::BindEphemeral.into(),
            protocol: 17,
            ipv6: true,
            port: 40000,
        };
        assert_eq!(reported.what, Some(proto::denial::What::Port(expected)));

        let device = EventKind::DeviceDenied(Device::character(10, 200, Access::READ_WRITE));
        let reported = denial(&denied_access(device)).expect("a denial");
        assert!(reported.enforced);
        let expected = proto::DeviceDenial {
            major: 10,
            minor: 200,
            read: true,
            write: true,
            ..proto::DeviceDenial::default()
        };
        assert_eq!(reported.what, Some(proto::denial::What::Device(expected)));

        assert_eq!(denial(&denied_access(EventKind::FirstExit { status: 0 })), None);
    }
}
