//! The conversion of task and framework names to DNS labels.

/// Maximum length of a label (RFC 1035).
pub(crate) const LABEL_BYTES_MAX: usize = 63;

/// Converts a name to a DNS label by the rules of mesos-dns: letters become lower case, `.` and `_`
/// become `-`, and other punctuation is dropped. The label has at most 63 bytes, neither starts nor
/// ends with `-`, and may be empty.
pub fn dns_label(name: &str) -> String {
    let characters = name.chars().filter_map(|character| match character {
        '-' | '.' | '_' => Some('-'),
        _ => character.is_ascii_alphanumeric().then(|| character.to_ascii_lowercase()),
    });
    let mut label: String = characters.skip_while(|c| *c == '-').take(LABEL_BYTES_MAX).collect();
    label.truncate(label.trim_end_matches('-').len());
    label
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_names_like_mesos_dns() {
        let labels = ["Web.prod", "_a b_c.", "ü/"].map(dns_label);
        assert_eq!(labels, ["web-prod", "ab-c", ""]);
        assert_eq!(dns_label(&"a-".repeat(100)).len(), 63);
    }
}
