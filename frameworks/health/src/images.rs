//! Reports the built images that are lost or lack copies, and the roles without room for images.

use std::collections::BTreeSet;

use mezzo_apps_model::built::{HolderState, ImageUsage, KeptImage, LostImage};
use mezzo_journal::{Kind, Note, Subject, SubjectKind};
use mezzo_text::bytes;

use crate::listing::first_of;
use crate::{Check, Facts, Finding};

const CHECK: Check = Check("images");

/// Percentage of its limit from which a role's images cause a warning.
const FULL_PERCENT: u128 = 90;

const REBUILD: &str = "build the image again with `mezzo app apply` or `mezzo app update --build`";

/// Returns no finding for a cluster without built images. Only a lost image is an error.
pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let report = facts.images?;
    let findings = [
        lost_finding(&report.lost),
        copies_finding(&report.degraded),
        room_finding(&report.usages),
    ];
    let findings = Vec::from_iter(findings.into_iter().flatten());
    if !findings.is_empty() || report.usages.is_empty() {
        return Some(findings);
    }

    let size = bytes(report.usages.iter().map(|usage| usage.bytes).sum());
    Some(vec![CHECK.ok(if report.degraded.is_empty() {
        format!("{size} of built images, with all their copies")
    } else {
        format!("{size} of built images; further copies are under way")
    })])
}

/// Returns `ROLE/NAME`, which omits the digest.
pub fn short_name(KeptImage { image, .. }: &KeptImage) -> String {
    format!("{}/{}", image.role(), image.name())
}

/// A lost image is a problem of each of its apps.
fn lost_finding(lost: &[LostImage]) -> Option<Finding> {
    let first = lost.first()?;
    let apps = BTreeSet::from_iter(lost.iter().flat_map(|lost| &lost.apps));
    let apps = first_of(apps.iter().map(ToString::to_string).collect(), ", ");

    let mut finding = CHECK.error(
        format!("no agent that answers has the image of {apps}, so new instances may not start"),
        remedy(first),
    );

    for lost in lost {
        for app in &lost.apps {
            let subject = Subject::new(SubjectKind::App, app.as_str(), lost.image.role());
            let summary = format!(
                "no agent that answers has the image {}, so new instances may not start; {}",
                lost.image.name(),
                remedy(lost)
            );
            let note = Note::new(subject, Kind::Finding, summary).hint("mezzo status");
            finding.fail(format!("image/{}", app.as_str().replace('/', "%2F")), note);
        }
    }
    Some(finding)
}

fn remedy(lost: &LostImage) -> String {
    if lost.absent_holders.is_empty() {
        return REBUILD.to_owned();
    }
    format!("bring back one of {}, or {REBUILD}", first_of(lost.absent_holders.clone(), ", "))
}

/// Leaves out the images whose further copies are simply under way, as after each build. Only a
/// copy that fails is a problem, because the machine of an absent holder already is a problem.
fn copies_finding(degraded: &[KeptImage]) -> Option<Finding> {
    let is_endangered = |image: &&KeptImage| {
        image.copy_error.is_some()
            || image.holders.iter().any(|holder| !holder.state.serves())
            || active_copies(image) < 2
    };
    let mut images = Vec::from_iter(degraded.iter().filter(is_endangered));
    if images.is_empty() {
        return None;
    }
    images.sort_by_key(|image| active_copies(image));

    let counts = images.iter().map(|image| {
        format!("{} ({} of {})", short_name(image), active_copies(image), image.wanted_copies)
    });
    let message = format!("too few copies of {}", first_of(counts.collect(), ", "));
    let Some(error) = images.iter().find_map(|image| image.copy_error.as_ref()) else {
        return Some(
            CHECK.warning(message, "wait for the new copies; `mezzo images ls` shows them"),
        );
    };

    let finding =
        CHECK.warning(message, format!("remove the cause of the latest failure: {error}"));
    Some(finding.into_problem("image-copies/failing", Subject::cluster("images"), "mezzo status"))
}

fn active_copies(image: &KeptImage) -> usize {
    image.holders.iter().filter(|holder| holder.state == HolderState::Active).count()
}

fn room_finding(usages: &[ImageUsage]) -> Option<Finding> {
    let mut roles = Vec::new();
    for ImageUsage { role, bytes: used, bytes_max, expendable_bytes } in usages {
        let needed = used.saturating_sub(*expendable_bytes);
        if u128::from(needed) * 100 >= u128::from(*bytes_max) * FULL_PERCENT {
            roles.push(format!("{role} ({} of {})", bytes(needed), bytes(*bytes_max)));
        }
    }
    if roles.is_empty() {
        return None;
    }

    Some(CHECK.warning(
        format!("little room is left for the images of {}", first_of(roles, ", ")),
        "remove images with `mezzo images rm`, or raise --image-storage-per-role of the app \
         scheduler",
    ))
}

#[cfg(test)]
mod tests {
    use mezzo_apps_model::built::ImageReport;
    use serde_json::{Value, json};

    use super::*;
    use crate::{Level, Survey, findings};

    fn name() -> String {
        format!("mezzo://shop/web@sha256:{}", "a".repeat(64))
    }

    fn degraded(holders: &[&str], copy_error: Option<&str>) -> Value {
        let holder =
            |state| json!({"agentId": "S1", "name": "n1", "addresses": [], "state": state});
        json!({
            "image": name(), "bytes": 1, "architecture": "x86_64", "state": "degraded",
            "builtAt": "2027-01-04T01:00:00.000Z", "wantedCopies": 3, "copyError": copy_error,
            "holders": Vec::from_iter(holders.iter().map(holder)),
            "usedBy": [], "keptFor": [], "pinned": true,
        })
    }

    /// Returns the only finding, and the keys of the problems.
    fn judge(lost: &[Value], degraded: &[Value], used: u64) -> (Finding, Vec<String>) {
        let usages = json!([{"role": "shop", "bytes": used, "bytesMax": 100}]);
        let report = json!({"lost": lost, "degraded": degraded, "usages": usages});
        let report: ImageReport = serde_json::from_value(report).unwrap();

        let facts = Facts { images: Some(&report), ..Facts::default() };
        let [finding] = <[Finding; 1]>::try_from(findings(&facts)).unwrap();
        (finding, Survey::of(&facts).faulty_keys().into_iter().map(str::to_owned).collect())
    }

    #[test]
    fn cluster_without_built_images_has_no_finding() {
        let facts = Facts { images: Some(&ImageReport::default()), ..Facts::default() };
        assert!(findings(&facts).is_empty());
    }

    #[test]
    fn lost_image_is_an_error_and_a_problem_of_each_app() {
        let apps = ["/shop/web", "/shop/worker"];
        let lost = json!({"image": name(), "apps": apps, "absentHolders": ["n1"]});

        let (finding, problems) = judge(&[lost], &[], 1);

        assert_eq!(finding.level, Level::Error);
        assert!(finding.message.contains("/shop/web, /shop/worker"), "{finding:?}");
        assert!(finding.remedy.unwrap().starts_with("bring back one of n1, or build"));
        assert_eq!(problems, ["image/%2Fshop%2Fweb", "image/%2Fshop%2Fworker"]);
    }

    #[test]
    fn missing_copy_is_a_problem_only_if_copying_fails() {
        for (holders, error, level, problem_count) in [
            (&["active", "active"][..], None, Level::Ok, 0),
            (&["active", "active", "unreachable"][..], None, Level::Warning, 0),
            (&["active", "draining"][..], None, Level::Warning, 0),
            (&["active", "active"][..], Some("port 5051 is closed"), Level::Warning, 1),
        ] {
            let (finding, problems) = judge(&[], &[degraded(holders, error)], 1);

            assert_eq!((finding.level, problems.len()), (level, problem_count), "{holders:?}");
            assert!(error.is_none_or(|error| finding.remedy.unwrap().ends_with(error)));
        }
    }

    #[test]
    fn warns_before_a_role_reaches_its_limit() {
        assert_eq!(judge(&[], &[], 89).0.level, Level::Ok);
        assert_eq!(judge(&[], &[], 90).0.level, Level::Warning);
    }
}
