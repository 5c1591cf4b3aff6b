//! Tells the operator of a restore who gets access, and how to take that access away.

use mezzo_enrollment::{Login, Member, User};
use mezzo_master::Admitted;
use serde::Serialize;

use super::users::describe;
use crate::output::failure::Failure;
use crate::output::{Row, print_text, table};

#[derive(Serialize)]
struct AccessRow {
    kind: &'static str,
    name: String,
    removal: String,
}

impl Row for AccessRow {
    const HEADINGS: &'static [&'static str] = &["KIND", "NAME", "TO LOCK OUT"];

    fn cells(&self) -> Vec<String> {
        vec![self.kind.to_owned(), self.name.clone(), self.removal.clone()]
    }
}

impl From<&User> for AccessRow {
    fn from(User { name, grant, .. }: &User) -> Self {
        Self {
            kind: "user",
            name: describe(name, grant),
            removal: format!("mezzo users rm {name}"),
        }
    }
}

impl From<&Login> for AccessRow {
    fn from(Login { id, owner, name, origin, .. }: &Login) -> Self {
        let (kind, name) = match (name, origin) {
            (Some(name), _) => ("ci", format!("{name} of {owner}")),
            (None, Some(origin)) => ("computer", format!("{owner} at {}", origin.address)),
            (None, None) => ("computer", owner.clone()),
        };
        Self { kind, name, removal: format!("mezzo logins revoke {id}") }
    }
}

impl From<&Member> for AccessRow {
    fn from(member: &Member) -> Self {
        let name = &member.machine.name;
        Self { kind: "machine", name: name.clone(), removal: format!("mezzo cluster rm {name}") }
    }
}

/// Prints nothing for a cluster that does not manage its users and machines.
pub(crate) fn print_admitted(
    Admitted { users, logins, machines }: &Admitted,
) -> Result<(), Failure> {
    let mut rows = Vec::from_iter(users.iter().map(AccessRow::from));
    rows.extend(logins.iter().map(AccessRow::from));
    rows.extend(machines.iter().map(AccessRow::from));
    if rows.is_empty() {
        return Ok(());
    }

    print_text(&format!(
        "\nThe backup gives access to:\n\n{}\n\
         The master repeats the later removals that a surviving machine knows of. Users have no \
         access until then.\n\
         If no other machine has survived, repeat the removals yourself, and run `mezzo users \
         admit`.\n\
         All tokens have ended, and newer logins are refused. Newer machines keep their access; \
         `mezzo cluster rm --force ADDRESS` ends it.\n\n",
        table(&rows)
    ))
}
