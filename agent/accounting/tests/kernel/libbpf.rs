//! Cross-checks the kernel's state with libbpf, an independent implementation.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsFd;

use libbpf_rs::query::{LinkInfo, LinkInfoIter, LinkTypeInfo, ProgInfoIter};
use libbpf_rs::{MapCore, MapFlags, MapHandle, ProgramAttachType};
use mezzo_agent_accounting::{Counters, Delays};
use mezzo_agent_sys::{bpf_open, bpf_run_time_statistics};

use crate::fixture::{Fixture, eventually};
use crate::network::{DATAGRAMS, RECEIVER, send};

/// Returns the ids of the eBPF programs that are attached to the cgroup with the id `root`, keyed
/// by attach type.
fn attached_programs(root: u64) -> BTreeMap<String, u32> {
    let root_program = |link: LinkInfo| match link.info {
        LinkTypeInfo::Cgroup(cgroup) if cgroup.cgroup_id == root => {
            Some((format!("{:?}", cgroup.attach_type), link.prog_id))
        }
        _ => None,
    };
    LinkInfoIter::default().filter_map(root_program).collect()
}

fn program_names() -> BTreeMap<u32, String> {
    let name = |program: libbpf_rs::query::ProgramInfo| {
        (program.id, program.name.to_string_lossy().into_owned())
    };
    ProgInfoIter::default().map(name).collect()
}

/// Returns the run count of each program.
fn run_counts(programs: &BTreeMap<String, u32>) -> BTreeMap<String, u64> {
    let counts: BTreeMap<u32, u64> =
        ProgInfoIter::default().map(|program| (program.id, program.run_cnt)).collect();
    programs.iter().map(|(attach_type, id)| (attach_type.clone(), counts[id])).collect()
}

#[test]
fn libbpf_sees_expected_programs_links_and_pins() {
    let fixture = Fixture::new("witness");
    let accounting = fixture.open();
    let root =
        std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(&fixture.root).expect("a cgroup"));

    let links = attached_programs(root);
    let names = program_names();
    let by_type: BTreeMap<&str, &str> = links
        .iter()
        .map(|(attach_type, program)| (attach_type.as_str(), names[program].as_str()))
        .collect();

    let expected = [
        (ProgramAttachType::CgroupDevice, "device"),
        (ProgramAttachType::CgroupInet4Bind, "bind4"),
        (ProgramAttachType::CgroupInet6Bind, "bind6"),
        (ProgramAttachType::CgroupInet4PostBind, "post_bind4"),
        (ProgramAttachType::CgroupInet6PostBind, "post_bind6"),
        (ProgramAttachType::CgroupInet4Connect, "connect4"),
        (ProgramAttachType::CgroupInet6Connect, "connect6"),
        (ProgramAttachType::CgroupUdp4Sendmsg, "sendmsg4"),
        (ProgramAttachType::CgroupUdp6Sendmsg, "sendmsg6"),
        (ProgramAttachType::CgroupUdp4Recvmsg, "recvmsg4"),
        (ProgramAttachType::CgroupUdp6Recvmsg, "recvmsg6"),
        (ProgramAttachType::CgroupInet4Getpeername, "getpeername4"),
        (ProgramAttachType::CgroupInet6Getpeername, "getpeername6"),
        (ProgramAttachType::CgroupInetIngress, "ingress"),
        (ProgramAttachType::CgroupInetEgress, "egress"),
    ]
    .map(|(attach_type, name)| (format!("{attach_type:?}"), name));
    let expected: BTreeMap<&str, &str> =
        expected.iter().map(|(attach_type, name)| (attach_type.as_str(), *name)).collect();
    assert_eq!(by_type, expected);

    // Each pinned link refers to the program that it is named after.
    let layout = std::fs::read_dir(fixture.options().pins).expect("lists").flatten().next();
    let layout = layout.expect("a layout").path();
    let mut pinned = BTreeSet::new();
    for entry in std::fs::read_dir(&layout).expect("lists").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some(program) = name.strip_prefix("link_") {
            let link = bpf_open(&entry.path()).expect("opens");
            let info = LinkInfo::from_fd(link.as_fd()).expect("a link");
            assert_eq!(names[&info.prog_id], program);
            pinned.insert(program.to_owned());
        } else {
            let map = MapHandle::from_pinned_path(entry.path()).expect("a map");
            // The kernel keeps only the first 15 characters of a name.
            assert_eq!(map.name().to_string_lossy(), format!("{name:.15}"));
        }
    }
    assert_eq!(pinned.len(), 23, "{pinned:?}");

    accounting.discard().expect("the accounting should be discarded");
    eventually("the kernel to let go", || attached_programs(root).is_empty().then_some(()));
}

#[test]
fn libbpf_run_counts_and_map_values_match_usage() {
    let fixture = Fixture::new("runs");
    let accounting = fixture.open();
    let _statistics = bpf_run_time_statistics().expect("statistics");
    let sender = fixture.unrestricted_task(&accounting, "sender");
    let receiver = fixture.unrestricted_task(&accounting, "receiver");
    let root =
        std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(&fixture.root).expect("a cgroup"));
    let programs = attached_programs(root);

    let before = run_counts(&programs);
    let server = receiver.serve(RECEIVER);
    send(&sender, "127.0.0.1", &server.first_line);
    let after = run_counts(&programs);

    let run_count = |attach_type: ProgramAttachType| {
        let attach_type = format!("{attach_type:?}");
        after[&attach_type] - before[&attach_type]
    };
    // The egress and ingress programs each run exactly once per datagram that the task sent. They
    // are attached to this test's root cgroup, so they see no other traffic.
    assert_eq!(run_count(ProgramAttachType::CgroupInetEgress), DATAGRAMS);
    assert_eq!(run_count(ProgramAttachType::CgroupInetIngress), DATAGRAMS);
    assert_eq!(
        run_count(ProgramAttachType::CgroupInet6Bind),
        1,
        "only the receiver binds an IPv6 socket"
    );
    assert_eq!(run_count(ProgramAttachType::CgroupInet4Bind), 0);

    let layout = std::fs::read_dir(fixture.options().pins).expect("lists").flatten().next();
    let counters = layout.expect("a layout").path().join("COUNTERS");
    let map = MapHandle::from_pinned_path(counters).expect("a map");
    assert_eq!(map.value_size() as usize, size_of::<Counters>());

    let key = sender.id.0.to_ne_bytes();
    let copies = map.lookup_percpu(&key, MapFlags::ANY).expect("reads").expect("a task");
    let offset = std::mem::offset_of!(Counters, ipv4.udp_out.packets);
    let packets: u64 = copies
        .iter()
        .map(|copy| u64::from_ne_bytes(copy[offset..offset + 8].try_into().expect("eight bytes")))
        .sum();
    assert_eq!(packets, DATAGRAMS);
    assert_eq!(sender.usage(&accounting).counters.ipv4.udp_out.packets, packets);
    assert_eq!(size_of::<Delays>(), 8 * mezzo_agent_accounting::DELAY_BUCKETS);
}
