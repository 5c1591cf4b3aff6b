//! Bugs of the schedulers that the simulation's tests enable, in the way of
//! [`mezzo_types::deliberate_bug`]. Without the feature `deliberate-bugs`, they are compiled out.

/// A bug that tests can inject into the schedulers. Only the app scheduler has projects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Deletes the volumes of an instance or a node when its task ends.
    DeletesIdleVolumes,
    /// Kills the tasks that the records lack, although they hold their owner.
    KillsStrays,
    /// Creates a further volume of a project's set on any agent.
    SplitsSets,
    /// Forgets the volumes of projects when the master removes their agent.
    ForgetsVolumesOfLostAgents,
    /// Deletes a project's volume when no definition mounts it any more.
    DeletesUnmountedVolumes,
    /// Grants a launch on a volume whose place another volume may have taken.
    GrantsDoubtfulVolumes,
    /// Gives a set its new volumes while its tasks still run on the old volumes.
    SwitchesWithoutStop,
    /// Starts a set again after the last pass of a move, as after that of a backup.
    RestartsBeforeSwitch,
    /// Takes a finished task as proof that its agent has paused the writers.
    AssumesPause,
    /// Removes the built images that only earlier versions of apps name.
    RemovesImagesOfRollbacks,
    /// Does not replace the copies on a drained agent.
    ReliesOnDrainedHolders,
    /// Leaves the built images without a record on an agent that returns.
    KeepsOrphanedImages,
    /// Lets the images of the last working releases give way to new work.
    GivesUpRecentImages,
    /// Lets an app name the built image of another role.
    IgnoresRoleOfImage,
    /// Lets the other tasks of a gang run on after one task has failed.
    SparesRanks,
    /// Starts the next attempt of a gang while the tasks of the previous attempt still stop.
    OverlapsAttempts,
    /// Keeps the reservations of a gang that no longer needs them.
    KeepsGangReservations,
    /// Waits for ever for the return of an unreachable task.
    AwaitsLostTasks,
    /// Frees the reservation of a gang for a task that could not use it.
    GangYieldsToAll,
    /// Keeps the reservation of a gang from all waiting tasks.
    GangYieldsToNothing,
}

#[cfg(feature = "deliberate-bugs")]
thread_local! {
    static ON: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Enables `bug` on this thread and disables any other bug.
#[cfg(feature = "deliberate-bugs")]
pub fn switch(bug: Option<Bug>) {
    ON.set(bug);
}

/// Returns whether `bug` is enabled on this thread.
#[cfg(feature = "deliberate-bugs")]
pub fn is_on(bug: Bug) -> bool {
    ON.get() == Some(bug)
}

/// Always returns false, because the feature is disabled.
#[cfg(not(feature = "deliberate-bugs"))]
#[inline(always)]
pub const fn is_on(_bug: Bug) -> bool {
    false
}
