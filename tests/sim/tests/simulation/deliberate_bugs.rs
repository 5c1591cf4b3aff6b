//! Checks that the simulation finds each deliberate bug, through any invariant, and that the same
//! seed passes without the bug.

use mezzo_tests_sim::{STEPS, Tier};
use mezzo_types::deliberate_bug::{Bug, switch};

/// Number of seeds within which each bug must be found.
const SEEDS: u64 = 200;

/// Finds the first seed that exposes `bug` and checks that it passes without the bug.
fn check(tier: Tier, bug: Bug) {
    switch(Some(bug));
    let mut runs = (0..SEEDS).map(|seed| tier.run(seed, STEPS, false));
    let failed_run = runs.find(|run| run.failure.is_some());
    switch(None);
    let failed_run = failed_run.unwrap_or_else(|| {
        panic!("the simulation did not find the bug {bug:?} within {SEEDS} seeds")
    });
    let failure = failed_run.failure.as_ref().expect("the run should have failed");
    println!("{bug:?}: seed {}, `{}`: {}", failed_run.seed, failure.name, failure.detail);
    let without_bug = tier.run(failed_run.seed, STEPS, false);
    assert_eq!(without_bug.failure, None, "{}", without_bug.report().unwrap_or_default());
}

macro_rules! found {
    ($tier:ident: $($test:ident: $bug:ident,)*) => {$(
        #[test]
        fn $test() {
            check(Tier::$tier, Bug::$bug);
        }
    )*};
}

found! {
    Cores:
    allocator_forgets_use: AllocatorForgetsUse,
    allocator_keeps_filters: AllocatorKeepsFilters,
    allocator_ignores_reservations: AllocatorIgnoresReservations,
    master_launches_early: MasterLaunchesEarly,
    master_acknowledges_early: MasterAcknowledgesEarly,
    master_acknowledges_unread: MasterAcknowledgesOnForward,
    master_misses_no_launch: MasterIgnoresLostLaunch,
    master_admits_later_terms: MasterAdmitsLaterTerms,
    master_forgets_kills: MasterForgetsKills,
    master_leaves_orphans: MasterLeavesOrphans,
    master_subscribes_early: MasterSubscribesEarly,
    master_splits_commits: MasterSplitsCommits,
    master_shrinks_early: MasterShrinksEarly,
    agent_forgets_updates: AgentForgetsUpdates,
    agent_destroys_orphans: AgentOrphansRunningContainers,
    agent_launches_unwritten: AgentLaunchesBeforeCheckpoint,
    agent_removes_early: AgentRemovesEarly,
    agent_ignores_reboots: AgentIgnoresReboots,
    allocator_preempts_any_role: AllocatorPreemptsAnyRole,
    agent_evicts_regular_tasks: AgentEvictsRegularTasks,
    agent_launches_before_eviction: AgentLaunchesBeforeEviction,
    updates_out_of_order: UpdatesOutOfOrder,
    updates_not_resent: UpdatesNotResent,
}

found! {
    Masters:
    log_forgets_votes: LogForgetsVotes,
    log_confirms_unsynced: LogConfirmsUnsynced,
    log_votes_twice: LogVotesTwice,
    log_installs_in_two: LogInstallsInTwoWrites,
    log_forgets_members: LogForgetsMembers,
    log_reads_alone: LogReadsWithoutQuorum,
}

/// Each bug of the engine must break its own invariant, under each scheduler alone.
mod schedulers {
    use mezzo_instances::deliberate_bug::{Bug, switch};
    use mezzo_tests_sim::STEPS;
    use mezzo_tests_sim::apps::{SchedulerId, run, run_with};

    fn check(bug: Bug, invariant: &str) {
        for faulty in [SchedulerId::Apps, SchedulerId::Services] {
            let enable = move |scheduler| switch((scheduler == faulty).then_some(bug));
            let seed = (0..super::SEEDS).find(|seed| {
                let failure = run_with(*seed, STEPS, false, Box::new(enable)).failure;
                failure.is_some_and(|failure| failure.name == invariant)
            });
            switch(None);

            let seed = seed.unwrap_or_else(|| panic!("no seed finds {bug:?} in {faulty:?}"));
            assert_eq!(run(seed, STEPS, false).report(), None);
        }
    }

    #[test]
    fn scheduler_deletes_idle_volumes() {
        check(Bug::DeletesIdleVolumes, "deletion-requested");
    }

    #[test]
    fn scheduler_kills_strays() {
        check(Bug::KillsStrays, "hold-respected");
    }
}

/// One bug in the grants must give tasks outdated data, on both kinds of volume.
#[test]
fn grant_ignores_doubts() {
    use mezzo_instances::deliberate_bug::{Bug, switch};
    use mezzo_tests_sim::apps::run_data;

    for app in ["web_shop_", "web_old."] {
        switch(Some(Bug::GrantsDoubtfulVolumes));
        let seed = (0..SEEDS).find(|seed| {
            let failure = run_data(*seed, STEPS, false).failure;
            failure.is_some_and(|own| own.name == "data-is-current" && own.detail.starts_with(app))
        });
        switch(None);

        let seed = seed.unwrap_or_else(|| panic!("no seed finds the bug in {app}"));
        assert_eq!(run_data(seed, STEPS, false).report(), None);
    }
}

/// Each bug of gangs must break its own invariant in tier 4.
mod gangs {
    use mezzo_instances::deliberate_bug::{Bug, switch};
    use mezzo_tests_sim::STEPS;
    use mezzo_tests_sim::apps::run_gangs;

    fn check(bug: Bug, invariant: &str) {
        switch(Some(bug));
        let seed = (0..super::SEEDS).find(|seed| {
            run_gangs(*seed, STEPS, false).failure.is_some_and(|failure| failure.name == invariant)
        });
        switch(None);

        let seed = seed.unwrap_or_else(|| panic!("no seed finds {bug:?}"));
        assert_eq!(run_gangs(seed, STEPS, false).report(), None);
    }

    #[test]
    fn scheduler_spares_ranks() {
        check(Bug::SparesRanks, "gang-whole");
    }

    #[test]
    fn scheduler_overlaps_attempts() {
        check(Bug::OverlapsAttempts, "attempt-alone");
    }

    #[test]
    fn scheduler_keeps_reservations() {
        check(Bug::KeepsGangReservations, "reservation-ends");
    }

    #[test]
    fn scheduler_awaits_lost_tasks() {
        check(Bug::AwaitsLostTasks, "gang-whole");
    }

    #[test]
    fn gang_yields_to_all() {
        check(Bug::GangYieldsToAll, "reservation-holds");
    }

    #[test]
    fn gang_yields_to_nothing() {
        check(Bug::GangYieldsToNothing, "reservation-yields");
    }
}
