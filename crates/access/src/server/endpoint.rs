//! Maps the path of an HTTP request to a known endpoint.

/// Returns the entry of `endpoints` that `path` starts with. Two suffixes are accepted for
/// compatibility with Mesos clients. One is further path segments, as in `/slaves/ID`, which Mesos'
/// HTTP server ignores. The other is `.json`, which old tools append.
pub fn known_endpoint(endpoints: &[&'static str], path: &str) -> Option<&'static str> {
    let is_match = |endpoint: &&&str| {
        let rest = path.strip_prefix(**endpoint);
        let rest = rest.map(|rest| rest.strip_prefix(".json").unwrap_or(rest));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    endpoints.iter().find(is_match).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_whole_path_segments() {
        let find =
            |path| known_endpoint(&["/state", "/state-summary", "/monitor/statistics"], path);
        for path in ["/state", "/state.json", "/state/x/y", "/state.json/x"] {
            assert_eq!(find(path), Some("/state"), "{path}");
        }
        assert_eq!(find("/state-summary/"), Some("/state-summary"));
        assert_eq!(find("/monitor/statistics.json"), Some("/monitor/statistics"));
        for path in ["/states", "//state", "/monitor", "/x/state", "", "/state.jsonp"] {
            assert_eq!(find(path), None, "{path}");
        }
    }
}
