//! `mezzo service delete`.

use hyper::{Method, StatusCode};
use mezzo_harms::{Action, Harm};
use mezzo_services_core::api::ServiceState;
use serde_json::json;

use super::change::Change;
use super::flags::{Delete, Mode, Name, Target};
use super::show;
use crate::app::service_references;
use crate::client::impact::Schedulers;
use crate::client::scheduler::{Client, RequestError};
use crate::output::failure::{Failure, note};
use crate::output::{Format, print_text};

pub(super) async fn delete(client: &Client, mut flags: Delete) -> Result<(), Failure> {
    flags.data |= client.global.consent.delete_data;
    if !flags.force {
        client.global.consent.ask_in_spite_of_flag();
    }

    let dry_run = flags.mode.dry_run;
    let has_several = flags.services.len() > 1;
    let (order, harms) = if has_several {
        checked_order(client, &flags).await?
    } else {
        (flags.services.clone(), Vec::new())
    };

    // All questions come before the first deletion.
    if !dry_run {
        client.global.consent.obtain(&harms, flags.force).await?;
    }
    for service in &order {
        confirm_effects_on_apps(client, service, dry_run).await?;
    }

    for (index, service) in order.iter().enumerate() {
        if has_several && dry_run && client.global.output == Format::Table {
            print_text(&format!("{service}:\n"))?;
        }

        let later = &order[index + 1..];
        // The next service may be in use until this deletion has ended.
        let wait = flags.mode.wait || !(later.is_empty() || dry_run);
        let change = deletion(&flags, service, Mode { wait, dry_run }, &order[..index]);
        let outcome = change.send(client).await;
        if outcome.is_err() && !later.is_empty() {
            note(&format!("skipped {}", later.join(", ")));
        }
        outcome?;
    }
    Ok(())
}

async fn confirm_effects_on_apps(
    client: &Client,
    name: &str,
    dry_run: bool,
) -> Result<(), Failure> {
    let status = match show::fetch(client, name).await {
        Ok(status) if status.state != ServiceState::Deleted => status,
        Err(error) if error.is_temporary() => return Err(error.into()),
        // The deletion gives its own refusal, and also reaches a service without a readable record.
        _ => return Ok(()),
    };

    let role = service_references::role_of_apps(&status).to_owned();
    let action = Action::RemoveService { name: name.to_owned(), role };
    let master = client.global.connect().await?;
    let schedulers = Schedulers::new(&client.global, &master);
    if !dry_run {
        return schedulers.confirm(&action, false).await;
    }

    let harms = schedulers.impact(&action).await?.harms;
    for line in client.global.consent.preview(&harms, false).lines() {
        note(line);
    }
    Ok(())
}

/// Checks all deletions with dry runs. Returns each service before the services that it uses,
/// and all harms.
async fn checked_order(
    client: &Client,
    flags: &Delete,
) -> Result<(Vec<String>, Vec<Harm>), RequestError> {
    let mut order = Vec::new();
    let mut harms = Vec::new();
    loop {
        let checked = order.len();
        let mut conflict = None;
        for service in &flags.services {
            if order.contains(service) {
                continue;
            }
            let change = deletion(flags, service, Mode { wait: false, dry_run: true }, &order);
            match change.submit(client).await {
                Ok(status) => {
                    order.push(service.clone());
                    harms.extend(status.harms);
                }
                Err(error @ RequestError::Refused(StatusCode::CONFLICT, _)) => {
                    conflict = Some(error);
                }
                Err(error) => return Err(error),
            }
        }

        match conflict {
            None => return Ok((order, harms)),
            Some(error) if order.len() == checked => return Err(error),
            Some(_) => {}
        }
    }
}

fn deletion(flags: &Delete, service: &str, mode: Mode, earlier: &[String]) -> Change {
    let target = Target { name: Name { service: service.to_owned() }, mode };
    let mut change = Change::new(target, Method::DELETE, "", json!({}));
    for name in earlier {
        change = change.with("after", name);
    }
    change.with("data", flags.data).with("force", flags.force)
}
