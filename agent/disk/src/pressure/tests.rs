use super::*;
use crate::{Reserve, Space};

fn mib(amount: u64) -> Usage {
    Usage { bytes: amount << 20, inodes: 0 }
}

/// Returns the shortage of a disk whose reserve is 1,024 MiB and 16,384 inodes.
fn shortage(free_mib: u64, free_inodes: u64) -> Shortage {
    let total = Usage { inodes: 1_000_000, ..mib(100_000) };
    let free = Usage { inodes: free_inodes, ..mib(free_mib) };
    Reserve::Automatic.shortage_of(Space { total, free }).unwrap()
}

fn files(amount: u64) -> Footprint {
    Footprint { files: mib(amount), ..Footprint::default() }
}

fn logs(amount: u64) -> Footprint {
    Footprint { logs: mib(amount), ..Footprint::default() }
}

fn volumes(amount: u64, cpu_ns: u64) -> Footprint {
    Footprint { volumes: mib(amount), cpu_ns: Some(cpu_ns), ..Footprint::default() }
}

/// Returns the index of the victim after these `rounds` of measurements, which are [`RELEASE_TIME`]
/// apart. The first round precedes the shortage.
fn victim_of(shortage: Shortage, rounds: &[&[Footprint]]) -> Option<usize> {
    let mut rounds = rounds.iter().map(|round| round.iter().copied().enumerate().collect());
    let before: BTreeMap<usize, Footprint> = rounds.next().unwrap();
    let mut growth = Growth::new(&shortage, &before, rounds.next().unwrap());
    let mut now = Instant::now();
    for round in rounds {
        now += RELEASE_TIME;
        growth.observe(now, round);
    }
    growth.victim(now, &shortage).map(|(index, _)| *index)
}

fn victim(free_mib: u64, rounds: &[&[Footprint]]) -> Option<usize> {
    victim_of(shortage(free_mib, 20_000), rounds)
}

#[test]
fn spares_idle_containers_at_any_shortage() {
    let idle = [files(5000), logs(40), volumes(60, 1)];
    for free_mib in [1019, 0] {
        assert_eq!(victim(free_mib, &[&idle, &idle, &idle]), None);
    }
}

#[test]
fn chooses_the_largest_growth_of_the_missing_resource() {
    let start = [files(5000), files(0), files(0)];
    let empty_files = Footprint { files: Usage { bytes: 0, inodes: 300 }, ..files(0) };
    let rounds: [&[Footprint]; 3] = [&start, &start, &[files(5020), files(30), empty_files]];
    assert_eq!(victim(900, &rounds), Some(1));
    assert_eq!(victim_of(shortage(2000, 100), &rounds), Some(2));
}

#[test]
fn growth_before_the_shortage_counts_only_if_its_removal_is_the_cure() {
    assert_eq!(victim(900, &[&[files(0)], &[files(200)]]), Some(0));
    assert_eq!(victim(900, &[&[files(0)], &[files(100)]]), None);
    assert_eq!(victim(700, &[&[volumes(0, 1)], &[volumes(900, 2)], &[volumes(900, 3)]]), None);
}

#[test]
fn volume_counts_only_in_a_serious_shortage_and_for_a_container_that_has_run() {
    let start = [volumes(0, 1); 2];
    let rounds: [&[Footprint]; 3] = [&start, &start, &[volumes(50, 2), volumes(50, 1)]];
    assert_eq!((victim(768, &rounds), victim(767, &rounds)), (None, Some(0)));
}

#[test]
fn logs_count_from_their_trimmed_size_and_only_in_a_critical_shortage() {
    let rounds: [&[Footprint]; 4] = [&[logs(400)], &[logs(400)], &[logs(1)], &[logs(100)]];
    assert_eq!((victim(512, &rounds), victim(511, &rounds)), (None, Some(0)));
}

#[test]
fn negligible_growth_of_many_containers_adds_up() {
    let start = [files(0); 20];
    assert_eq!(victim(700, &[&start, &start, &[files(12); 20]]), None);
    assert!(victim(700, &[&start, &start, &[files(16); 20]]).is_some());
}

#[test]
fn waits_for_a_container_whose_end_frees_enough() {
    let start = [files(0), files(200)];
    let with = |ending| [files(50), Footprint { ending: Some(ending), ..files(200) }];
    let stopping = with(Ending::Stop);
    let killed = with(Ending::Kill);
    let gone = [files(50)];
    assert_eq!(victim(900, &[&start, &start, &stopping, &stopping]), None);
    assert_eq!(victim(800, &[&start, &start, &stopping]), Some(0));
    for ended in [&killed[..], &gone] {
        assert_eq!(victim(900, &[&start, &start, ended]), None);
        assert_eq!(victim(900, &[&start, &start, ended, ended]), Some(0));
    }
}

#[test]
fn first_measurement_is_growth_unless_the_container_was_recovered() {
    assert_eq!(victim(900, &[&[], &[], &[files(200)]]), Some(0));
    assert_eq!(victim(900, &[&[], &[Footprint { is_recovered: true, ..files(200) }]]), None);
}
