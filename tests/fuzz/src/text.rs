use mezzo_types::{Attributes, Resources};

/// Checks that parsed resources round-trip through protobuf and text.
pub(super) fn resources(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Ok(parsed) = Resources::parse(&text, "*") else { return };
    let decoded = Resources::from_proto(&parsed.to_proto())
        .expect("the generated protobuf messages should be valid");
    assert_eq!(decoded, parsed, "{text:?} changes in a round trip through protobuf");

    // The input is either JSON or the text format. Skip the text round trip for JSON input, because
    // JSON can describe disks and volumes that the text format cannot.
    let is_text = !text.trim_start().starts_with(['[', '{']);
    let printed = parsed.to_string();
    // Parse the printed text back only if it is complete. Printing truncates long text and ends it
    // with `…`.
    if is_text && !parsed.is_empty() && !printed.ends_with('…') {
        match Resources::parse(&printed, "*") {
            Ok(reparsed) => assert_eq!(reparsed, parsed, "{text:?} was printed as {printed:?}"),
            Err(error) => panic!("{text:?} was printed as {printed:?}: {error}"),
        }
    }

    assert!(parsed.contains(&parsed) && (&parsed + &parsed).contains(&parsed));
    let difference = parsed.checked_sub(&parsed);
    assert!(
        difference.is_some_and(|rest| rest.is_empty()),
        "subtracting {text:?} from itself leaves a remainder"
    );
}

/// Checks that only the empty label selector matches an app without labels.
pub(super) fn label_selectors(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Ok(selector) = text.parse::<mezzo_apps::LabelSelector>() else { return };
    assert_eq!(selector.matches(&Default::default()), text.trim().is_empty(), "{text:?}");
}

/// Checks that parsed attributes round-trip through protobuf and text.
pub(super) fn attributes(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Ok(parsed) = Attributes::parse(&text) else { return };
    let decoded = Attributes::from_proto(&parsed.to_proto())
        .expect("the generated protobuf messages should be valid");
    assert_eq!(decoded, parsed, "{text:?} changes in a round trip through protobuf");

    if !text.trim_start().starts_with('[') && !parsed.is_empty() {
        let printed = parsed.to_string();
        match Attributes::parse(&printed) {
            Ok(reparsed) => assert_eq!(reparsed, parsed, "{text:?} was printed as {printed:?}"),
            Err(error) => panic!("{text:?} was printed as {printed:?}: {error}"),
        }
    }
}
