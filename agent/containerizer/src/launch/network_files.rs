//! Generates a container's `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf`.
//!
//! `resolv.conf` names the agent, unless the Docker parameter `dns` or a CNI plugin names other
//! servers. On `host` and `bridge`, the machine's servers follow as a fallback, except in an image
//! with musl. A bridged task cannot reach a server on the machine's loopback, such as
//! systemd-resolved. So with `--no-dns` it gets only the host's other resolvers. A running task may
//! keep its search domains and fallback servers after the host's have changed.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};

use mezzo_agent_network::{Attachment, Interface};
use mezzo_types::DnsRequest;

pub(super) const RESOLV_CONF: &str = "/etc/resolv.conf";
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const LOOPBACK_HOSTS: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n";
/// Makes musl repeat a query every second for ten seconds, so that a restart of the agent only
/// delays the answer. By default, musl sends its last query after 2.5 seconds.
const MUSL_RETRIES: &str = "timeout:10 attempts:10";

/// The facts about a container that decide the content of its files.
pub(super) struct NetworkFiles<'a> {
    pub(super) hostname: Option<&'a str>,
    pub(super) dns: &'a DnsRequest,
    /// The container's own network; `None` on the host's network.
    pub(super) attachment: Option<&'a Attachment>,
    /// Address of the agent's DNS server on the host's network.
    pub(super) host_nameserver: Option<IpAddr>,
    pub(super) uses_musl: bool,
}

impl NetworkFiles<'_> {
    /// Returns the content of the file at `path`, or `None` if the host's file is right for the
    /// container.
    pub(super) fn content(&self, path: &str) -> Option<String> {
        let host_file = || fs::read_to_string(path).ok();
        let keeps_resolver = self.host_nameserver.is_none() && *self.dns == DnsRequest::default();
        match (path, self.attachment) {
            ("/etc/hostname", _) => self.hostname.map(|name| format!("{name}\n")),
            (RESOLV_CONF, None) if keeps_resolver => None,
            (RESOLV_CONF, Some(own)) if own.interfaces.is_empty() => Some(self.resolv_conf("")),
            (RESOLV_CONF, _) => Some(self.resolv_conf(&host_file().unwrap_or_default())),
            (_, None) if self.hostname.is_none() && self.dns.hosts.is_empty() => None,
            (_, None) => Some(self.hosts(host_file().as_deref().unwrap_or(LOOPBACK_HOSTS))),
            (_, Some(_)) => Some(self.hosts(LOOPBACK_HOSTS)),
        }
    }

    fn interfaces(&self) -> impl Iterator<Item = &Interface> {
        self.attachment.into_iter().flat_map(|attachment| &attachment.interfaces)
    }

    /// Puts the requested entries first, so that they take precedence over those of `base`.
    fn hosts(&self, base: &str) -> String {
        let gateway = self.interfaces().find_map(|interface| interface.gateway).unwrap_or(LOOPBACK);
        let entry = |address: IpAddr, name: &str| format!("{address}\t{name}\n");
        let added =
            self.dns.hosts.iter().map(|(name, address)| entry(address.unwrap_or(gateway), name));
        let addresses = Vec::from_iter(self.interfaces().flat_map(|it| &it.addresses).copied());
        let addresses = first_filled([addresses, vec![LOOPBACK]]);
        let own = addresses.into_iter().filter_map(|address| Some(entry(address, self.hostname?)));
        added.chain([format!("{}\n", base.trim_end())]).chain(own).collect()
    }

    /// Takes each kind of setting from the task, or else from its network, or else from the host's
    /// file.
    fn resolv_conf(&self, host_file: &str) -> String {
        let network = self.attachment.map(|own| own.dns.clone()).unwrap_or_default();
        let of_network = first_filled([network.search, Vec::from_iter(network.domain)]);
        let search = self.search_domains(of_network, host_file);

        // With `rotate`, some queries for the cluster's names would go to the host's servers.
        let host_options = settings(host_file, &["options"]).flatten().filter(|it| it != "rotate");
        let mut options =
            first_filled([self.dns.options.clone(), network.options, host_options.collect()]);
        let has_timing =
            options.iter().any(|it| it.starts_with("timeout:") || it.starts_with("attempts:"));
        if self.uses_musl && self.dns.servers.is_empty() && !has_timing {
            options.push(MUSL_RETRIES.to_owned());
        }

        let servers = self.nameservers(host_file);
        let mut lines =
            Vec::from_iter(servers.iter().map(|server| format!("nameserver {server}\n")));
        for (keyword, values) in [("search", search), ("options", options)] {
            if values.iter().any(|value| value != ".") {
                lines.push(format!("{keyword} {}\n", values.join(" ")));
            }
        }
        lines.concat()
    }

    /// Puts the domains of a built-in network first and keeps the other domains, so that the short
    /// names of the cluster do not displace those of the site.
    fn search_domains(&self, of_network: Vec<String>, host_file: &str) -> Vec<String> {
        let of_task = self.dns.search.clone();
        let of_host = settings(host_file, &["search", "domain"]).last().unwrap_or_default();
        if of_task != ["."] && self.interfaces().all(Interface::is_built_in) {
            [of_network, first_filled([of_task, of_host])].concat()
        } else {
            first_filled([of_task, of_network, of_host])
        }
    }

    /// Lists the host's servers after the agent's, so that a task can resolve other names while the
    /// agent restarts. That does not work with musl, which asks all servers at once and believes
    /// the first "no such name".
    fn nameservers(&self, host_file: &str) -> Vec<String> {
        let texts = |servers: &[IpAddr]| Vec::from_iter(servers.iter().map(IpAddr::to_string));
        if !self.dns.servers.is_empty() {
            return texts(&self.dns.servers);
        }

        let mut servers = texts(match self.attachment {
            Some(own) => &own.dns.nameservers,
            None => self.host_nameserver.as_slice(),
        });
        let has_host_routes = self.interfaces().all(Interface::is_built_in);
        if servers.is_empty() || (has_host_routes && !self.uses_musl) {
            let is_reachable = |server: &String| {
                self.attachment.is_none()
                    || server.parse().is_ok_and(|ip: IpAddr| !ip.is_loopback())
            };
            let of_host =
                settings(host_file, &["nameserver"]).filter_map(|values| values.into_iter().next());
            servers.extend(of_host.filter(is_reachable));
        }
        servers
    }
}

/// Returns the values of each line of a `resolv.conf` that begins with one of the `keywords`.
fn settings(file: &str, keywords: &[&str]) -> impl Iterator<Item = Vec<String>> {
    file.lines().filter_map(move |line| {
        let mut words = line.split_whitespace();
        keywords.contains(&words.next()?).then(|| words.map(str::to_owned).collect())
    })
}

fn first_filled<T>(lists: impl IntoIterator<Item = Vec<T>>) -> Vec<T> {
    lists.into_iter().find(|list| !list.is_empty()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_host(dns: &DnsRequest) -> NetworkFiles<'_> {
        NetworkFiles {
            hostname: None,
            dns,
            attachment: None,
            host_nameserver: None,
            uses_musl: false,
        }
    }

    #[test]
    fn keeps_the_resolver_settings_that_the_task_does_not_replace() {
        let dns = DnsRequest { search: vec![".".into()], ..DnsRequest::default() };
        let base = "nameserver ::1\nsearch a b\noptions edns0";
        assert_eq!(on_host(&dns).resolv_conf(base), "nameserver ::1\noptions edns0\n");
    }

    #[test]
    fn searches_domain_of_cluster_before_those_of_task_or_host() {
        let mut attachment = Attachment::default();
        attachment.dns.search.push("shop".into());
        for (of_task, expected) in
            [(None, "search shop host\n"), (Some("task"), "search shop task\n"), (Some("."), "")]
        {
            let search = Vec::from_iter(of_task.map(str::to_owned));
            let dns = DnsRequest { search, ..DnsRequest::default() };
            let files = NetworkFiles { attachment: Some(&attachment), ..on_host(&dns) };
            assert_eq!(files.resolv_conf("search host"), expected);
        }
    }

    #[test]
    fn lists_reachable_servers_of_the_host_after_the_agent_except_for_musl() {
        let dns = DnsRequest::default();
        let mut attachment = Attachment::default();
        attachment.dns.nameservers.push([10, 0, 0, 1].into());
        let files = NetworkFiles { attachment: Some(&attachment), ..on_host(&dns) };
        let base = "nameserver 127.0.0.53\nnameserver 192.0.2.1\noptions rotate";
        assert_eq!(files.resolv_conf(base), "nameserver 10.0.0.1\nnameserver 192.0.2.1\n");
        assert_eq!(
            NetworkFiles { uses_musl: true, ..files }.resolv_conf(base),
            "nameserver 10.0.0.1\noptions timeout:10 attempts:10\n"
        );
    }
}
