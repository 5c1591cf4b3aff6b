//! Names the frameworks that hold the offers for which a scheduler waits.

use mezzo_sdk::v1::master::{Claim, OfferHolder};

/// Maximum number of listed frameworks, which keeps the sentence readable.
const LISTED_MAX: usize = 3;

/// Describes the holders of a claim's offers, or returns `None` if no framework holds such an
/// offer. The masters answer with the scheduler's permissions, so `may_name` must say whether the
/// scheduler's caller may view all frameworks.
pub fn describe_offer_holders(claim: &Claim, may_name: bool) -> Option<String> {
    let listed = claim.offer_holders.iter().take(LISTED_MAX);
    let mut phrases = Vec::from_iter(listed.map(|holder| describe(holder, may_name)));
    match claim.offer_holders.len().saturating_sub(LISTED_MAX) {
        0 => {}
        1 => phrases.push("1 more framework holds offers".to_owned()),
        omitted => phrases.push(format!("{omitted} more frameworks hold offers")),
    }
    (!phrases.is_empty()).then(|| phrases.join(", "))
}

fn describe(holder: &OfferHolder, may_name: bool) -> String {
    let OfferHolder { framework_id, framework_name, offers, held_for_seconds } = holder;
    let framework = if may_name && !framework_id.is_empty() {
        format!("the framework '{}' ({framework_id})", framework_name.escape_debug())
    } else {
        "another framework".to_owned()
    };
    let noun = if *offers == 1 { "offer" } else { "offers" };
    format!("{framework} has held {offers} {noun} for {held_for_seconds:.0} s")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_holder_only_to_caller_who_may_view_it() {
        let holder = OfferHolder {
            framework_id: "f1".to_owned(),
            framework_name: "mezzo run".to_owned(),
            offers: 2,
            held_for_seconds: 6.2,
        };
        let claim = Claim { offer_holders: vec![holder], ..Claim::default() };

        assert_eq!(
            describe_offer_holders(&claim, true).unwrap(),
            "the framework 'mezzo run' (f1) has held 2 offers for 6 s"
        );
        assert_eq!(
            describe_offer_holders(&claim, false).unwrap(),
            "another framework has held 2 offers for 6 s"
        );
        assert_eq!(describe_offer_holders(&Claim::default(), true), None);
    }
}
