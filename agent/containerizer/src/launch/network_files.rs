//! Generates `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf` for a container with an image.

use std::fs;

use mezzo_types::{ContainerRequest, DnsRequest, NetworkMode};

const LOOPBACK_HOSTS: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n";

/// Returns the content of the file at `path`, or `None` if the host's file is right for the container.
pub(super) fn generated_content(
    path: &str,
    hostname: Option<&str>,
    request: &ContainerRequest,
) -> Option<String> {
    let dns = &request.dns;
    // A container with its own network has only a loopback interface, and can reach no address in the host's files.
    let host_file =
        || (request.network == NetworkMode::Host).then(|| fs::read_to_string(path).ok()).flatten();
    let sets_resolver =
        !(dns.servers.is_empty() && dns.search.is_empty() && dns.options.is_empty());
    match path {
        "/etc/hostname" => hostname.map(|name| format!("{name}\n")),
        "/etc/hosts" if hostname.is_some() || !dns.hosts.is_empty() => {
            Some(hosts(host_file().as_deref().unwrap_or(LOOPBACK_HOSTS), hostname, dns))
        }
        "/etc/resolv.conf" if request.network != NetworkMode::Host || sets_resolver => {
            Some(resolv_conf(&host_file().unwrap_or_default(), dns))
        }
        _ => None,
    }
}

/// Puts the requested entries first, so that they take precedence over those of `base`.
fn hosts(base: &str, hostname: Option<&str>, dns: &DnsRequest) -> String {
    let added = dns
        .hosts
        .iter()
        .map(|(name, address)| format!("{}\t{name}\n", address.unwrap_or([127, 0, 0, 1].into())));
    let own = hostname.map(|name| format!("127.0.0.1\t{name}\n"));
    added.chain([format!("{}\n", base.trim_end())]).chain(own).collect()
}

/// Replaces each kind of setting in `base` that the request has, as Docker does.
fn resolv_conf(base: &str, dns: &DnsRequest) -> String {
    let kept = base.lines().filter(|line| match line.split_whitespace().next() {
        Some("nameserver") => dns.servers.is_empty(),
        Some("search" | "domain") => dns.search.is_empty(),
        Some("options") => dns.options.is_empty(),
        _ => false,
    });
    let mut lines = Vec::from_iter(kept.map(|line| format!("{line}\n")));
    lines.extend(dns.servers.iter().map(|server| format!("nameserver {server}\n")));
    for (keyword, values) in [("search", &dns.search), ("options", &dns.options)] {
        if values.iter().any(|value| value != ".") {
            lines.push(format!("{keyword} {}\n", values.join(" ")));
        }
    }
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_resolver_settings_that_the_task_does_not_replace() {
        let dns = DnsRequest { search: vec![".".into()], ..DnsRequest::default() };
        let base = "nameserver ::1\nsearch a b\noptions edns0";
        assert_eq!(resolv_conf(base, &dns), "nameserver ::1\noptions edns0\n");
    }
}
