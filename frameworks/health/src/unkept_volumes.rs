//! Names the apps whose images have a `VOLUME` that nothing keeps.

use mezzo_apps_model::{ProjectMount, UnkeptVolumes, VolumeAudit};

use crate::listing::first_of;
use crate::{Check, Facts, Finding};

const CHECK: Check = Check("image-volumes");

/// Number of apps that get their own commands. One further finding names all other apps.
const DESCRIBED_MAX: usize = 3;

pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    facts.volume_audit.map(findings)
}

fn findings(audit: &VolumeAudit) -> Vec<Finding> {
    let (described, others) = audit.unkept.split_at(audit.unkept.len().min(DESCRIBED_MAX));
    let mut findings = Vec::from_iter(described.iter().map(|unkept| {
        let UnkeptVolumes { app, paths, .. } = unkept;
        let paths = paths.join(", ");
        let message = format!("{app} loses the files in its image's VOLUME {paths} with each task");
        CHECK.warning(message, remedy(unkept))
    }));

    if !others.is_empty() {
        let apps = others.iter().map(|it| format!("{} ({})", it.app, it.paths.join(", ")));
        findings.push(CHECK.warning(
            format!("so do {}", Vec::from_iter(apps).join(", ")),
            "save the files, and run `mezzo app update APP --keep-volumes --delete-data`; if the \
             files may be lost, pass --temporary PATH instead",
        ));
    }
    if !audit.unknown.is_empty() {
        let apps = first_of(audit.unknown.iter().map(ToString::to_string).collect(), ", ");
        findings.push(CHECK.skipped(format!("no agent has yet inspected the image of {apps}")));
    }
    findings
}

/// The repair replaces the tasks, so the commands first save the files.
fn remedy(UnkeptVolumes { app, paths, can_keep, is_compose_service }: &UnkeptVolumes) -> String {
    let path = paths.first().map_or("PATH", String::as_str);
    let (repair, silence) = if *is_compose_service {
        (
            "mezzo app apply --delete-data".to_owned(),
            format!("list {path} in the service's x-mezzo.temporary"),
        )
    } else {
        (
            format!("mezzo app update {app} --keep-volumes --delete-data"),
            format!("run `mezzo app update {app} --temporary {path}`"),
        )
    };
    if !can_keep {
        return format!(
            "the scheduler cannot add a volume there, so mount an external volume or a path of the \
             agents; if the files may be lost, {silence}"
        );
    }

    let project = app.parent().unwrap_or_default();
    let volume = ProjectMount::anonymous(app, path).name;
    format!(
        "save the files with `mezzo exec {app} -- tar -cC {path} . > FILE`, get an empty volume \
         with `{repair} --wait`, and fill it with `mezzo app volumes import {project} {volume} \
         --index 0 --stop < FILE`; if the files may be lost, {silence}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_every_app_and_describes_the_first() {
        let unkept = (0..5).map(|number| UnkeptVolumes {
            app: format!("/shop/db{number}").parse().unwrap(),
            paths: vec!["/data".to_owned()],
            can_keep: number != 1,
            is_compose_service: false,
        });

        let findings = findings(&VolumeAudit { unkept: unkept.collect(), unknown: Vec::new() });

        let remedy = |index: usize| findings[index].remedy.clone().unwrap();
        assert!(
            remedy(0).contains("`mezzo app update /shop/db0 --keep-volumes --delete-data --wait`")
        );
        assert!(!remedy(1).contains("--keep-volumes") && remedy(1).contains("--temporary /data"));
        assert_eq!(findings[3].message, "so do /shop/db3 (/data), /shop/db4 (/data)");
    }
}
