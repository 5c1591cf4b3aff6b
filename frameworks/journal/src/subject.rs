//! The things that entries are about.

use serde::{Deserialize, Serialize};

/// The app, job, project, service or part of the cluster that an entry is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Subject {
    pub kind: SubjectKind,
    /// An id such as `/shop/web`, the name of a service, or a part of the cluster, such as a
    /// machine.
    pub name: String,
    /// The full role, which decides who may view a service. A part of the cluster has no role.
    pub role: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum SubjectKind {
    App,
    Job,
    Project,
    Service,
    Cluster,
}

impl Subject {
    pub fn new(kind: SubjectKind, name: impl Into<String>, role: impl Into<String>) -> Subject {
        Subject { kind, name: name.into(), role: Some(role.into()) }
    }

    pub fn cluster(name: impl Into<String>) -> Subject {
        Subject { kind: SubjectKind::Cluster, name: name.into(), role: None }
    }
}

impl SubjectKind {
    pub fn as_str(self) -> &'static str {
        match self {
            SubjectKind::App => "app",
            SubjectKind::Job => "job",
            SubjectKind::Project => "project",
            SubjectKind::Service => "service",
            SubjectKind::Cluster => "cluster",
        }
    }
}
