//! The clients that an app admits on the cluster network.
//!
//! A task keeps its segments until it ends. A release that moves two apps from one segment to
//! another would thus cut the new tasks of each app off from the old tasks of the other app. A
//! *peering* closes that gap with two further segments of each release: the first has the release's
//! tasks, and these tasks admit the second. A later task admits the first segment, and joins the
//! second. The peers of a release gain no access to each other, and a peering ends with the
//! release's tasks.

use std::borrow::Cow;

use mezzo_proto::v1;
use mezzo_types::SEGMENT_BYTES_MAX;

use crate::{AllowFrom, App, Timestamp};

/// Maximum number of peerings of a task. Each status update repeats them. A task cannot reach the
/// further old releases until they are replaced.
pub const PEERINGS_MAX: usize = 64;
/// Number of characters of an app's name that fit into the names of its release's segments.
const STEM_LENGTH_MAX: usize = 96;

/// Returns whether `mezzo.segments` may contain `name`. The segments of peerings have other names.
pub fn is_segment_name(name: &str) -> bool {
    (1..=SEGMENT_BYTES_MAX).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

impl App {
    /// Returns whether the app has segments.
    pub fn has_segments(&self) -> bool {
        !self.mezzo.segments.is_empty()
    }

    /// Returns whether the tasks need daemons that know segments.
    pub fn needs_segments(&self) -> bool {
        self.has_segments() || self.mezzo.internal
    }

    /// Returns whether both apps are in a segment.
    pub fn shares_segment_with(&self, other: &App) -> bool {
        self.role == other.role && !self.mezzo.segments.is_disjoint(&other.mezzo.segments)
    }

    /// Returns whether both apps have segments, but none in common.
    pub fn is_separated_from(&self, other: &App) -> bool {
        self.has_segments() && other.has_segments() && !self.shares_segment_with(other)
    }

    /// Returns `mezzo.allowFrom`. A gang also admits its own role, in which its ranks are. Without
    /// the setting, it admits no other role, because the ports of training frameworks accept
    /// commands without authentication.
    pub fn allowed_clients(&self) -> Option<Cow<'_, AllowFrom>> {
        let listed = self.mezzo.allow_from.as_ref();
        if self.gang().is_none() || self.has_segments() {
            return listed.map(Cow::Borrowed);
        }

        let mut clients = listed.cloned().unwrap_or(AllowFrom::Roles([].into()));
        if let AllowFrom::Roles(roles) = &mut clients {
            roles.insert(self.role.clone());
        }
        Some(Cow::Owned(clients))
    }

    /// Returns whether the tasks of `client` may connect to this app on the cluster network.
    /// `isolate_roles` is the cluster's default policy.
    pub fn admits(&self, client: &App, isolate_roles: bool) -> bool {
        let has_allowed_role = match self.allowed_clients().as_deref() {
            Some(AllowFrom::All) => return true,
            Some(AllowFrom::Roles(roles)) => roles.contains(&client.role),
            None if self.has_segments() => false,
            None if isolate_roles => client.role == self.role,
            None => return true,
        };
        let has_allowed_segment =
            self.has_segments() && client.role == self.role && !self.is_separated_from(client);
        client.joins_cluster() && (has_allowed_role || has_allowed_segment)
    }

    /// Returns the name of the segment with the tasks that were launched with this app's `release`.
    pub fn release_name(&self, release: Timestamp) -> String {
        let stem = self.id.segments().next_back().unwrap_or_default();
        format!("{stem:.STEM_LENGTH_MAX$}@{release}")
    }

    /// Completes a task's entry for the cluster network, which already has the allowed roles.
    pub(crate) fn add_segments(&self, peerings: &[String], info: &mut v1::NetworkInfo) {
        info.internal = self.mezzo.internal.then_some(true);
        if !self.has_segments() {
            return;
        }

        let own = self.release_name(self.config_version());
        let allowed = info.allow_from.get_or_insert_default();
        if !allowed.all() {
            allowed.segments.extend(self.mezzo.segments.iter().chain(peerings).cloned());
            allowed.segments.push(peers_of(&own));
        }

        info.segments.extend(self.mezzo.segments.iter().cloned());
        info.segments.extend(peerings.iter().map(|release| peers_of(release)));
        info.segments.push(own);
    }
}

/// Returns the name of the segment with the tasks that have a peering with a release.
fn peers_of(release: &str) -> String {
    format!("{release}/peers")
}
