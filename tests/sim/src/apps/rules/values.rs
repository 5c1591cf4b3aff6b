//! `no-values`: no answer to a viewer, and no plan, contains the planted password.

use std::fmt::Debug;

use mezzo_apps_core::{Plan, Scheduler};
use mezzo_apps_model::{AppChange, PathId};
use mezzo_free_text::Values;
use mezzo_types::Now;

use crate::host::PASSWORD;
use crate::invariants::Failure;

/// Checks a plan, and the answers about all apps at the time of that plan.
pub(crate) fn check_values(core: &Scheduler, plan: &Plan, now: Now) -> Result<(), Failure> {
    check(&core.effects(plan, true))?;
    for entry in core.journal().after(0) {
        check(&entry.summary)?;
    }
    for transition in plan.apps.values() {
        if let Some(new) = &transition.new {
            check(&AppChange::between(transition.old.as_deref(), new, Values::Hidden))?;
        }
    }

    for app in core.catalog().apps(&PathId::root()) {
        check(&Values::Hidden.of(&core.status(now, &app.id, |_| true)))?;
        check(&Values::Hidden.of(&core.explain(now, &app.id, |_| true)))?;
    }
    Ok(())
}

fn check(answer: &impl Debug) -> Result<(), Failure> {
    let text = format!("{answer:?}");
    if text.contains(PASSWORD) {
        return Err(Failure::new("no-values", format!("the password appears in {text}")));
    }
    Ok(())
}
