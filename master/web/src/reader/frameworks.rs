//! The table of frameworks, and the details of a framework.

use mezzo_types::{Quantities, Resources};
use serde::Serialize;

use super::selection::{Selection, SortKey};
use super::{Reader, allocation_role, roles};
use crate::cluster::{Framework, FrameworkState};
use crate::content::{Amounts, shortened};
use crate::query::{Column, Filter, Window};

/// Maximum number of roles in a row. The details list all roles.
const ROLES_MAX: usize = 8;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct FrameworkRow {
    pub(super) key: String,
    pub(super) framework_id: String,
    pub(super) name: String,
    pub(super) state: FrameworkState,
    user: String,
    principal: String,
    roles: Vec<String>,
    registered_at: f64,
    ended_at: Option<f64>,
    allocated: Amounts,
    offered: Amounts,
    /// The dominant share of `allocated`, from 0 to 1.
    share: f64,
    tasks: usize,
    offers: usize,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct FrameworkDetail {
    #[serde(flatten)]
    row: FrameworkRow,
    hostname: Option<String>,
    /// Untrusted: may have any scheme.
    web_url: Option<String>,
    failover_timeout_seconds: f64,
    capabilities: Vec<&'static str>,
    /// See [`roles::fair_share`].
    fair_share: f64,
}

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection<FrameworkRow> {
    let frameworks = Vec::from_iter(
        reader.frameworks().filter(|framework| matches(reader, &window.filter, *framework)),
    );
    Selection::new(
        window,
        &frameworks,
        |framework, column| (sort_key(reader, *framework, column), framework.id()),
        |framework| row(reader, *framework),
    )
}

fn matches(reader: &Reader<'_>, filter: &Filter, framework: &dyn Framework) -> bool {
    filter.state.accepts(framework.state().name())
        && filter.framework_id.accepts(framework.id())
        && (filter.role.is_empty()
            || visible_roles(reader, framework).contains(&filter.role.0.as_str()))
        && filter.text.is_in(&[framework.id(), shortened(&framework.info().name)])
}

fn visible_roles<'a>(reader: &Reader<'_>, framework: &'a dyn Framework) -> Vec<&'a str> {
    let mut roles = framework.roles();
    roles.retain(|role| reader.viewer.sees_framework_in(framework, role));
    roles
}

/// Leaves out the resources that a shared scheduler holds for other tenants.
fn visible_amounts(
    reader: &Reader<'_>,
    framework: &dyn Framework,
    resources: &Resources,
) -> Quantities {
    let visible = resources.filter(|resource| {
        let role = resource.allocation_role.as_deref().unwrap_or("*");
        reader.viewer.sees_framework_in(framework, role)
    });
    visible.quantities()
}

fn sort_key<'a>(reader: &Reader<'_>, framework: &'a dyn Framework, column: Column) -> SortKey<'a> {
    match column {
        Column::Time => SortKey::Number(framework.registered_at()),
        Column::Name => SortKey::Text(&framework.info().name),
        Column::State => SortKey::Text(framework.state().name()),
        Column::Tasks => SortKey::Number(reader.tasks_of(framework) as f64),
        _ => SortKey::amount(column, &visible_amounts(reader, framework, &framework.allocated())),
    }
}

fn row(reader: &Reader<'_>, framework: &dyn Framework) -> FrameworkRow {
    let info = framework.info();
    let allocated = visible_amounts(reader, framework, &framework.allocated());
    let offers = framework.offers().filter(|offer| {
        reader.viewer.sees_framework_in(framework, allocation_role(offer.resources))
    });

    FrameworkRow {
        key: framework.id().to_owned(),
        framework_id: framework.id().to_owned(),
        name: shortened(&info.name).to_owned(),
        state: framework.state(),
        user: shortened(&info.user).to_owned(),
        principal: shortened(info.principal()).to_owned(),
        roles: visible_roles(reader, framework)
            .into_iter()
            .take(ROLES_MAX)
            .map(str::to_owned)
            .collect(),
        registered_at: framework.registered_at(),
        ended_at: framework.ended_at(),
        allocated: Amounts(allocated.clone()),
        offered: Amounts(visible_amounts(reader, framework, &framework.offered())),
        share: reader.dominant_share(&allocated),
        tasks: reader.tasks_of(framework),
        offers: offers.count(),
    }
}

pub(super) fn detail(reader: &Reader<'_>, id: &str) -> Option<FrameworkDetail> {
    let framework = reader.frameworks().find(|framework| framework.id() == id)?;
    let info = framework.info();
    let all_roles = visible_roles(reader, framework).into_iter().map(str::to_owned).collect();
    let capabilities = info.capabilities.iter().map(|capability| capability.r#type().as_str_name());
    Some(FrameworkDetail {
        row: FrameworkRow { roles: all_roles, ..row(reader, framework) },
        hostname: info.hostname.clone(),
        web_url: info.webui_url.clone(),
        failover_timeout_seconds: info.failover_timeout(),
        capabilities: capabilities.collect(),
        fair_share: roles::fair_share(&roles::visible(reader), id),
    })
}
