//! Finds the volume that a user means in an import or export.

use std::collections::BTreeSet;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{AppStatus, Volume};

use super::of_project;
use crate::app::client::Client;
use crate::output::failure::Failure;

/// The volumes that a project has, or that its definitions mount.
pub(super) struct Names {
    pub project: PathId,
    known: BTreeSet<String>,
    volumes: Vec<Volume>,
}

impl Names {
    /// `owner` is a project, or one of its apps.
    pub async fn fetch(client: &Client, owner: &PathId) -> Result<Names, Failure> {
        let statuses = client.statuses(&PathId::root()).await?;
        let named_app = statuses.iter().find(|status| status.app.id == *owner);
        let project = named_app.map_or_else(|| owner.clone(), |status| status.app.volume_project());

        let volumes = of_project(client, &project).await?;
        let mut known = BTreeSet::from_iter(volumes.iter().map(|volume| volume.name.clone()));
        for AppStatus { app, .. } in &statuses {
            if app.volume_project() == project {
                known.extend(app.mounts().iter().map(|mount| mount.name.clone()));
            }
        }
        Ok(Names { project, known, volumes })
    }

    /// Returns the name and the index that `text` stands for. An unknown name needs `is_new`,
    /// because the services would start empty beside a misspelt import.
    pub fn resolve(&self, text: &str, is_new: bool) -> Result<(String, Option<u32>), Failure> {
        let project = &self.project;
        if let Some(volume) = self.volumes.iter().find(|volume| volume.short_id == text) {
            if !volume.state.is_current() {
                return Err(Failure::new(format!(
                    "the volume {text} is not in use under its name"
                ))
                .hint(format!("return to it with `mezzo app volumes keep {project} {text}`")));
            }
            return Ok((volume.name.clone(), volume.replica()));
        }

        let (name, index) = split_index(text);
        let name = name.trim_end_matches('/');
        if is_new || self.known.is_empty() || self.known.contains(name) {
            return Ok((name.to_owned(), index));
        }

        let path = format!("./{name}");
        if self.known.contains(&path) {
            return Ok((path, index));
        }

        let known = Vec::from_iter(self.known.iter().map(String::as_str)).join(", ");
        Err(Failure::new(format!("{project} has no volume {name}"))
            .hint(format!("its volumes are {known}; `import --new` adds another volume")))
    }
}

/// Reads `data[1]`, which plans print for the volume of a replica.
fn split_index(text: &str) -> (&str, Option<u32>) {
    if let Some((name, index)) = text.strip_suffix(']').and_then(|rest| rest.rsplit_once('['))
        && let Ok(index) = index.parse()
    {
        return (name, Some(index));
    }
    (text, None)
}

#[cfg(test)]
mod tests {
    use mezzo_apps_model::api::VolumeState;

    use super::*;

    fn names() -> Names {
        let volume = |short_id: &str, state| Volume {
            of_project: true,
            name: "pgdata".to_owned(),
            short_id: short_id.to_owned(),
            state,
            ..Volume::default()
        };
        Names {
            project: "/shop".parse().unwrap(),
            known: ["./data", "db:/log", "pgdata"].map(str::to_owned).into(),
            volumes: vec![volume("01", VolumeState::Used), volume("02", VolumeState::Replaced)],
        }
    }

    #[test]
    fn accepts_each_spelling_that_commands_print() {
        for (text, name, index) in [
            ("./data/", "./data", None),
            ("data", "./data", None),
            ("db:/log[1]", "db:/log", Some(1)),
            ("01", "pgdata", None),
        ] {
            assert_eq!(names().resolve(text, false).ok(), Some((name.to_owned(), index)));
        }
    }

    #[test]
    fn refuses_unknown_name_and_replaced_volume() {
        assert!(names().resolve("shop_pgdata", false).is_err());
        assert!(names().resolve("02", false).is_err());
        assert!(names().resolve("shop_pgdata", true).is_ok());
    }
}
