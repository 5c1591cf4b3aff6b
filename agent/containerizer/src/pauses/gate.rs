//! Decides when pauses and the other activities of containers may proceed.
//!
//! The gate works like a read-write lock for each volume and container. A pause excludes everything
//! that overlaps with it, so no cgroup is ever frozen by two pauses.

use std::collections::BTreeSet;
use std::sync::Arc;

use mezzo_types::{ContainerId, Resource};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The containers and volumes that a pause or an activity concerns.
#[derive(Debug)]
pub(crate) struct Scope {
    /// Outermost containers. Each stands for its nested containers too, which can reach its
    /// volumes.
    containers: BTreeSet<String>,
    /// Persistence ids and roles.
    volumes: BTreeSet<(String, String)>,
}

impl Scope {
    /// Ignores the `resources` that are not persistent volumes.
    pub(crate) fn new<'a>(
        containers: impl IntoIterator<Item = ContainerId>,
        resources: impl IntoIterator<Item = &'a Resource>,
    ) -> Self {
        let volumes = resources.into_iter().filter_map(Resource::volume_key);
        Scope {
            containers: containers.into_iter().map(|id| outermost(&id).to_owned()).collect(),
            volumes: volumes.map(|(id, role)| (id.to_owned(), role.to_owned())).collect(),
        }
    }

    fn covers(&self, id: &ContainerId) -> bool {
        self.containers.contains(outermost(id))
    }

    fn overlaps(&self, other: &Scope) -> bool {
        !self.containers.is_disjoint(&other.containers) || !self.volumes.is_disjoint(&other.volumes)
    }
}

fn outermost(id: &ContainerId) -> &str {
    id.as_str().split_once('.').map_or(id.as_str(), |(outermost, _)| outermost)
}

#[derive(Debug)]
struct Entry {
    scope: Scope,
    /// Cancelled if a pause must end early.
    interruption: CancellationToken,
}

impl Entry {
    fn new(scope: Scope) -> Arc<Self> {
        Arc::new(Entry { scope, interruption: CancellationToken::new() })
    }
}

/// The number of containers bounds both lists.
#[derive(Debug, Default)]
struct Entries {
    pauses: Vec<Arc<Entry>>,
    activities: Vec<Arc<Entry>>,
}

impl Entries {
    fn is_paused(&self, id: &ContainerId) -> bool {
        self.pauses.iter().any(|pause| pause.scope.covers(id))
    }
}

/// The pauses of an agent, and the activities that a pause must wait for.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    entries: watch::Sender<Entries>,
}

impl Gate {
    /// Waits until no pause overlaps with `scope`. Later pauses wait for the ticket, so a new
    /// writer can become known to them.
    pub(crate) async fn enter(&self, scope: Scope) -> Ticket {
        let entry = Entry::new(scope);
        let try_add = |entries: &mut Entries| {
            if entries.pauses.iter().any(|pause| pause.scope.overlaps(&entry.scope)) {
                return None;
            }
            entries.activities.push(Arc::clone(&entry));
            Some(Arc::clone(&entry))
        };
        self.wait_to_add(try_add).await
    }

    /// Waits until nothing overlaps with a pause. `scope` is called for each attempt, because the
    /// writers change meanwhile.
    pub(super) async fn enter_as_pause(&self, scope: impl Fn() -> Scope) -> Ticket {
        let try_add = |entries: &mut Entries| {
            let scope = scope();
            let mut others = entries.pauses.iter().chain(&entries.activities);
            if others.any(|other| other.scope.overlaps(&scope)) {
                return None;
            }

            let entry = Entry::new(scope);
            entries.pauses.push(Arc::clone(&entry));
            Some(entry)
        };
        self.wait_to_add(try_add).await
    }

    /// Interrupts the pause of a container that must stop, because it could not use its grace
    /// period while it is frozen. Later pauses wait for the ticket.
    pub(crate) fn enter_to_stop(&self, id: &ContainerId) -> Ticket {
        let entry = Entry::new(Scope::new([id.clone()], []));
        self.entries.send_modify(|entries| {
            for pause in entries.pauses.iter().filter(|pause| pause.scope.covers(id)) {
                pause.interruption.cancel();
            }
            entries.activities.push(Arc::clone(&entry));
        });
        Ticket { entries: self.entries.clone(), entry }
    }

    /// Runs `work` while the container is not paused. If a pause begins meanwhile, cancels the work
    /// and repeats it afterwards.
    pub(crate) async fn between_pauses<F: Future>(
        &self,
        id: &ContainerId,
        work: impl Fn() -> F,
    ) -> F::Output {
        loop {
            self.wait_until_thawed(id).await;
            tokio::select! {
                biased;
                () = self.wait_until(|entries| entries.is_paused(id)) => {}
                output = work() => return output,
            }
        }
    }

    pub(crate) async fn wait_until_thawed(&self, id: &ContainerId) {
        self.wait_until(|entries| !entries.is_paused(id)).await;
    }

    async fn wait_until(&self, condition: impl FnMut(&Entries) -> bool) {
        // The wait cannot fail, because `self` has the sender.
        let _ = self.entries.subscribe().wait_for(condition).await;
    }

    /// Calls `try_add` after each change, until it has added an entry.
    async fn wait_to_add(&self, try_add: impl Fn(&mut Entries) -> Option<Arc<Entry>>) -> Ticket {
        let mut changes = self.entries.subscribe();
        loop {
            let mut added = None;
            self.entries.send_if_modified(|entries| {
                added = try_add(entries);
                added.is_some()
            });
            if let Some(entry) = added {
                return Ticket { entries: self.entries.clone(), entry };
            }

            let _ = changes.changed().await;
        }
    }
}

/// A pause or an activity that has passed the gate. Dropping the ticket ends it.
#[derive(Debug)]
pub(crate) struct Ticket {
    entries: watch::Sender<Entries>,
    entry: Arc<Entry>,
}

impl Ticket {
    pub(super) fn covers(&self, id: &ContainerId) -> bool {
        self.entry.scope.covers(id)
    }

    /// Waits until a container of this pause must stop. Cancel-safe.
    pub(super) async fn interrupted(&self) {
        self.entry.interruption.cancelled().await;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.entries.send_modify(|Entries { pauses, activities }| {
            for list in [pauses, activities] {
                list.retain(|entry| !Arc::ptr_eq(entry, &self.entry));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures::FutureExt;
    use mezzo_types::Resources;

    use super::*;

    fn scope(container: &str, role: &str) -> Scope {
        let json = format!(
            r#"[{{"name": "disk", "type": "SCALAR", "scalar": {{"value": 64}},
                "reservations": [{{"type": "DYNAMIC", "role": "{role}"}}],
                "disk": {{"persistence": {{"id": "v"}},
                    "volume": {{"mode": "RW", "container_path": "data"}}}}}}]"#
        );
        Scope::new([container.into()], Resources::parse(&json, "*").unwrap().iter())
    }

    fn pause(gate: &Gate, container: &str, role: &str) -> Option<Ticket> {
        gate.enter_as_pause(|| scope(container, role)).now_or_never()
    }

    #[test]
    fn pause_excludes_its_volumes_and_the_containers_of_its_pods() {
        let gate = Gate::default();
        let ticket = pause(&gate, "pod.db", "shop").unwrap();

        for (container, role, may_enter) in
            [("new", "shop", false), ("pod.web", "blog", false), ("pod2", "blog", true)]
        {
            assert_eq!(gate.enter(scope(container, role)).now_or_never().is_some(), may_enter);
            assert_eq!(pause(&gate, container, role).is_some(), may_enter);
        }

        let mut launch = pin!(gate.enter(scope("new", "shop")));
        assert!(launch.as_mut().now_or_never().is_none());
        drop(ticket);
        let _launch = launch.now_or_never().unwrap();
        assert!(pause(&gate, "pod.db", "shop").is_none());
    }

    #[test]
    fn stop_interrupts_the_pause_and_delays_the_next() {
        let gate = Gate::default();
        let ticket = pause(&gate, "db", "shop").unwrap();
        let _other = gate.enter_to_stop(&"web".into());
        assert!(ticket.interrupted().now_or_never().is_none());

        let stop = gate.enter_to_stop(&"db".into());
        assert!(ticket.interrupted().now_or_never().is_some());

        drop(ticket);
        assert!(pause(&gate, "db", "shop").is_none());
        drop(stop);
        assert!(pause(&gate, "db", "shop").is_some());
    }

    #[test]
    fn work_that_overlaps_with_a_pause_is_repeated() {
        let gate = Gate::default();
        let id = ContainerId::from("db");
        let done = CancellationToken::new();
        let attempts = Cell::new(0);
        let work = || async {
            attempts.set(attempts.get() + 1);
            done.cancelled().await;
        };
        let mut check = pin!(gate.between_pauses(&id, work));
        assert!(check.as_mut().now_or_never().is_none());

        let ticket = pause(&gate, "db", "shop");
        done.cancel();
        assert!(check.as_mut().now_or_never().is_none());

        drop(ticket);
        assert!(check.now_or_never().is_some());
        assert_eq!(attempts.get(), 2);
    }
}
