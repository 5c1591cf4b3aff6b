//! The table of frameworks, and the details of a framework.

use serde_json::{Value, json};

use super::selection::{Selection, SortKey};
use super::{Reader, roles};
use crate::cluster::Framework;
use crate::content::{amounts, shortened};
use crate::query::{Column, Filter, Window};

/// Maximum number of roles in a row. The details list all roles.
const ROLES_MAX: usize = 8;

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection {
    let frameworks =
        Vec::from_iter(reader.frameworks().filter(|framework| matches(&window.filter, *framework)));
    Selection::new(
        window,
        &frameworks,
        |framework, column| (sort_key(reader, *framework, column), framework.id()),
        |framework| row(reader, *framework),
    )
}

fn matches(filter: &Filter, framework: &dyn Framework) -> bool {
    filter.state.accepts(framework.state().name())
        && filter.framework_id.accepts(framework.id())
        && (filter.role.is_empty() || framework.roles().contains(&filter.role.0.as_str()))
        && filter.text.is_in(&[framework.id(), shortened(&framework.info().name)])
}

fn sort_key<'a>(reader: &Reader<'_>, framework: &'a dyn Framework, column: Column) -> SortKey<'a> {
    match column {
        Column::Time => SortKey::Number(framework.registered_at()),
        Column::Name => SortKey::Text(&framework.info().name),
        Column::State => SortKey::Text(framework.state().name()),
        Column::Tasks => SortKey::Number(reader.tasks_of(framework) as f64),
        _ => SortKey::amount(column, &framework.allocated().quantities()),
    }
}

fn row(reader: &Reader<'_>, framework: &dyn Framework) -> Value {
    let (info, allocated) = (framework.info(), framework.allocated().quantities());
    json!({
        "key": framework.id(),
        "frameworkId": framework.id(),
        "name": shortened(&info.name),
        "state": framework.state().name(),
        "user": shortened(&info.user),
        "principal": shortened(info.principal()),
        "roles": Vec::from_iter(framework.roles().into_iter().take(ROLES_MAX)),
        "registeredAt": framework.registered_at(),
        "endedAt": framework.ended_at(),
        "allocated": amounts(&allocated),
        "offered": amounts(&framework.offered().quantities()),
        "share": reader.dominant_share(&allocated),
        "tasks": reader.tasks_of(framework),
        "offers": framework.offers().count(),
    })
}

pub(super) fn detail(reader: &Reader<'_>, id: &str) -> Option<Value> {
    let framework = reader.frameworks().find(|framework| framework.id() == id)?;
    let (info, mut detail) = (framework.info(), row(reader, framework));
    detail["roles"] = framework.roles().into();
    detail["hostname"] = info.hostname.as_deref().into();
    detail["webUrl"] = info.webui_url.as_deref().into();
    detail["failoverTimeoutSeconds"] = info.failover_timeout().into();
    detail["capabilities"] =
        info.capabilities.iter().map(|capability| capability.r#type().as_str_name()).collect();
    detail["fairShare"] = roles::fair_share(&roles::visible(reader), id).into();
    Some(detail)
}
