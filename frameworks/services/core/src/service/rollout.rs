//! Decides which release each node runs. A node keeps its release until its own step of an update
//! begins.
//!
//! A rollback goes back only once, and never to a package that lacks a present node type. If the
//! rollback of a successful update fails, another rollback returns to that update. After a
//! cancelled update, each node keeps its release.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Service;
use crate::context::Services;
use crate::definition::Definition;
use crate::node::{Goal, Mode, Node};
use crate::plan::{Origin, Plan};
use crate::release::{AppliedRelease, Release, Releases};
use crate::{Error, Package, StepState, Values};

/// Maximum number of releases in a service's record. Only unfinished updates leave more than three
/// releases.
const RELEASES_MAX: usize = 16;

impl Service {
    pub(crate) fn releases(&self) -> &Releases {
        &self.releases
    }

    pub(crate) fn releases_mut(&mut self) -> &mut Releases {
        &mut self.releases
    }

    /// Returns the definition and the node as they were in the node's release.
    pub(super) fn as_applied(&self, node: &Node) -> (Definition, Node) {
        let mut definition = self.definition.clone();
        let mut node = node.clone();
        if node.applied.number != self.releases.newest
            && let Some(release) = self.releases.by_number.get(&node.applied.number)
        {
            definition.package = Arc::clone(&release.package);
            definition.parameters.clone_from(&release.parameters);
            node.settings = release.settings.get(&node.name).cloned().unwrap_or_default();
        }
        (definition, node)
    }

    /// Returns whether the definition, or the release of a node, uses the service `other`.
    pub(crate) fn depends_on(&self, other: &str) -> bool {
        let names_other =
            |definition: &Definition| definition.uses().any(|(_, name)| name == other);
        names_other(&self.definition)
            || self.nodes.values().any(|node| names_other(&self.as_applied(node).0))
    }

    /// Makes the definition the newest release.
    pub(super) fn record_release(&mut self) -> Result<(), Error> {
        self.releases.push(self.snapshot());
        for node in self.nodes.values_mut().filter(|node| !node.is_outdated()) {
            node.apply(self.releases.newest);
        }
        if self.releases.is_cancelled {
            self.assign_stable_release();
        }
        // A node whose sizes depend on another service advances when the service settles.
        self.advance_idle_nodes(&Services::new());
        self.prune_releases();
        Error::check_limit("configurations in use", self.releases.by_number.len(), RELEASES_MAX)
    }

    fn snapshot(&self) -> Release {
        let settings = self.nodes.values().map(|node| (node.name.clone(), node.settings.clone()));
        Release {
            parameters: self.definition.parameters.clone(),
            settings: settings.collect(),
            package_hash: self.definition.package.hash,
            package: Arc::clone(&self.definition.package),
        }
    }

    /// Completes a record from a version without releases. Its nodes can only restart with the
    /// definition.
    pub(crate) fn add_first_release(&mut self) {
        if !self.releases.by_number.is_empty() {
            return;
        }

        self.releases.push(self.snapshot());
        let is_updating = self.has_plan(Origin::Configuration);
        for node in self.nodes.values_mut() {
            let running = node.pod.as_ref().filter(|pod| pod.server().is_some());
            let fingerprint = running.map_or(node.fingerprint, |pod| pod.fingerprint);
            let is_settled = node.mode == Mode::Restart && node.claim.is_none();
            let has_worked = node.is_serving() || is_settled;
            let number = self.releases.newest;
            node.applied = AppliedRelease { number, fingerprint, volume_mb: 0.0, has_worked };
            node.volume_mb = node.mounted_volume_mb();
        }
        self.releases.is_cancelled = !is_updating && self.nodes.values().any(Node::is_outdated);
    }

    pub(super) fn settle_releases(&mut self, services: &Services) {
        if !self.releases.is_stable() && self.works_with_newest_release() {
            self.releases.promote();
        }
        self.advance_idle_nodes(services);
        self.prune_releases();
    }

    /// A stopped or drained node cannot try the release, so a peer with the same settings stands in
    /// for that node.
    fn works_with_newest_release(&self) -> bool {
        let works = |node: &Node| node.applied.has_worked && !node.is_outdated();
        let is_away = |node: &Node| {
            matches!(node.goal, Goal::Stopped | Goal::Maintenance) && node.claim.is_none()
        };
        let has_working_peer = |node: &Node| {
            self.of_type(&node.kind).any(|peer| works(peer) && peer.settings == node.settings)
        };
        let mut staying = self.nodes.values().filter(|node| !node.is_leaving);
        staying.all(|node| works(node) || (is_away(node) && has_working_peer(node)))
    }

    /// Gives the newest release to the nodes that have no working server to lose.
    fn advance_idle_nodes(&mut self, services: &Services) {
        let has_room = |node: &Node| matches!(self.needs_more_room(node, services), Ok(false));
        let advancing = self
            .nodes
            .values()
            .filter(|node| self.may_advance(node) && (!node.applied.has_worked || has_room(node)));
        let names = BTreeSet::from_iter(advancing.map(|node| node.name.clone()));
        for node in self.nodes.values_mut().filter(|node| names.contains(&node.name)) {
            node.may_have_surplus |= !node.is_blank();
            node.apply(self.releases.newest);
        }
    }

    /// Returns whether the node may get the newest release without a step, provided that it has
    /// room.
    pub(super) fn may_advance(&self, node: &Node) -> bool {
        if !node.is_outdated() || self.releases.is_cancelled {
            return false;
        }
        let is_awaited = node.claim.is_some_and(|claim| !claim.expects_exit);
        match node.goal {
            Goal::Running if node.is_serving() || !node.is_confirmed() => false,
            Goal::Running if is_awaited && !node.applied.has_worked => !self.is_joining(node),
            Goal::Running => node.is_crash_looping() && !self.is_suspect_for(node),
            _ => !node.applied.has_worked || self.releases.is_stable(),
        }
    }

    /// Returns whether a new server may be copying its data, with a release that works on a peer.
    fn is_joining(&self, node: &Node) -> bool {
        let proves_release = |peer: &Node| {
            peer.applied.has_worked
                && peer.applied.number == node.applied.number
                && peer.settings == node.settings
        };
        matches!(node.mode, Mode::Join | Mode::Replace)
            && node.server().is_some()
            && !node.is_crash_looping()
            && !self.steps().any(|step| step.node == node.name && step.state == StepState::Failed)
            && self.of_type(&node.kind).any(proves_release)
    }

    /// Returns whether the newest release is too doubtful for a node that keeps crashing.
    fn is_suspect_for(&self, node: &Node) -> bool {
        // The nodes of a broken cluster may need the cure together, to form a majority.
        let is_broken = !self.of_type(&node.kind).any(Node::is_ready);
        let raises_doubt = |other: &Node| {
            let may_need_majority = is_broken && other.kind == node.kind;
            other.starts.failures > 0 || (other.is_on_trial() && !may_need_majority)
        };
        let mut untried =
            self.nodes.values().filter(|other| !other.is_outdated() && !other.applied.has_worked);
        self.update_plan().is_some_and(|plan| plan.is_paused || plan.has(StepState::Failed))
            || untried.any(raises_doubt)
    }

    fn update_plan(&self) -> Option<&Plan> {
        self.plans.iter().find(|plan| plan.header.origin == Origin::Configuration)
    }

    /// Gives the new nodes a release while the update is cancelled: the stable release, if it can
    /// describe them.
    fn assign_stable_release(&mut self) {
        let is_new = |node: &&Node| node.is_blank() && node.volume.is_none();
        for mut node in Vec::from_iter(self.nodes.values().filter(is_new).cloned()) {
            match self.stable_release_for(&node) {
                Some(applied) => node.applied = applied,
                None => node.apply(self.releases.newest),
            }
            self.nodes.insert(node.name.clone(), node);
        }
    }

    fn stable_release_for(&self, node: &Node) -> Option<AppliedRelease> {
        if !node.settings.is_empty() {
            return None;
        }
        let number = self.releases.stable?;
        let applied = AppliedRelease { number, ..AppliedRelease::default() };
        let (definition, node) = self.as_applied(&Node { applied, ..node.clone() });
        if !definition.package.types.contains(&node.kind) {
            return None;
        }
        let (fingerprint, sizes) = definition.rehearse_node(&node).ok()?;
        Some(AppliedRelease { fingerprint, volume_mb: sizes.volume_mb.to_f64(), ..applied })
    }

    /// Refuses new settings for the nodes `names` if the new release would continue a cancelled
    /// update on other nodes.
    pub(super) fn check_not_cancelled(&self, names: &BTreeSet<String>) -> Result<(), Error> {
        let mut others = self.nodes.values().filter(|node| !names.contains(&node.name));
        if self.releases.is_cancelled && others.any(Node::is_outdated) {
            return Err(Error::Cancelled(self.name().to_owned()));
        }
        Ok(())
    }

    fn prune_releases(&mut self) {
        let applied = BTreeSet::from_iter(self.nodes.values().map(|node| node.applied.number));
        self.releases.prune(applied);
    }

    /// Returns whether running nodes lack the newest release, although no update is planned or
    /// cancelled.
    pub(super) fn needs_update(&self) -> bool {
        let is_left_behind =
            |node: &Node| node.goal == Goal::Running && node.is_outdated() && !node.is_leaving;
        !self.releases.is_cancelled
            && !self.has_plan(Origin::Configuration)
            && self.nodes.values().any(is_left_behind)
    }

    /// Prepares the return to the last release that worked. Returns its package and its parameters,
    /// with the present numbers of nodes.
    pub(crate) fn begin_rollback(&mut self) -> Result<(Arc<Package>, Values), Error> {
        let is_unfinished = |node: &Node| node.is_outdated() || node.is_on_trial();
        let has_failed = self.update_plan().is_some_and(|plan| plan.has(StepState::Failed));
        let number = match self.releases.rollback_target(has_failed) {
            Some(number) => number,
            // A repeated command continues the rollback.
            None if self.releases.is_stable() && self.nodes.values().any(is_unfinished) => {
                self.releases.newest
            }
            None => return Err(Error::NoRelease(self.name().to_owned())),
        };

        let release = self.releases.by_number[&number].clone();
        self.releases.return_to(number);
        for plan in self.plans.iter_mut().filter(|plan| plan.header.origin == Origin::Configuration)
        {
            plan.is_paused = false;
        }
        for node in self.nodes.values_mut() {
            node.settings = release.settings.get(&node.name).cloned().unwrap_or_default();
        }

        let mut parameters = release.parameters;
        for (name, kind) in &release.package.spec.nodes {
            if let Some(count) = parameters.get_mut(&kind.count) {
                *count = self.staying(name).into();
            }
        }
        Ok((release.package, parameters))
    }
}
