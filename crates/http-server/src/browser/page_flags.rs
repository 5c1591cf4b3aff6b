//! Flags that control browser access to a daemon. Also determines the host names that the daemon
//! accepts.

use std::net::IpAddr;

use http::uri::Authority;

use crate::browser::web_pages::PageRules;

/// Flags that control which requests from web browsers the server accepts.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct PageFlags {
    /// Additional host names of this server, such as mesos.example.org,leader.mesos. Without TLS,
    /// requests for other names are refused; IP addresses, localhost and --hostname are always
    /// accepted.
    #[arg(
        long,
        alias = "allowed_hosts",
        env = "MEZZO_ALLOWED_HOSTS",
        value_name = "NAME,…",
        value_delimiter = ',',
        value_parser = host_name
    )]
    pub allowed_hosts: Vec<String>,

    /// Enable JSONP responses (`?jsonp=NAME`), as in Mesos. Any web page opened in a browser can
    /// then read the responses.
    #[arg(long, env = "MEZZO_JSONP", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub jsonp: bool,
}

impl PageFlags {
    /// Returns the rules for a server that listens on `ip`. `own_names` lists the server's host
    /// names, each with or without a port.
    pub fn rules<'a>(&self, ip: IpAddr, own_names: impl IntoIterator<Item = &'a str>) -> PageRules {
        let own_names = own_names.into_iter().map(|name| match name.parse::<Authority>() {
            Ok(authority) => authority.host().to_owned(),
            Err(_) => name.to_owned(),
        });
        // Accept this machine's host names too, unless the server listens on loopback. Clients do
        // not use those names to reach a loopback address.
        let machine = if ip.is_loopback() { Vec::new() } else { machine_names() };
        let names = own_names.chain(machine).chain(self.allowed_hosts.iter().cloned());
        PageRules::new(names, self.jsonp)
    }

    /// Returns the names and values of the flags, for reporting to clients.
    pub fn flag_values(&self) -> impl Iterator<Item = (&'static str, String)> {
        let hosts = self.allowed_hosts.join(",");
        let hosts = (!hosts.is_empty()).then_some(("allowed_hosts", hosts));
        hosts.into_iter().chain([("jsonp", self.jsonp.to_string())])
    }
}

/// Reads one name of `--allowed-hosts`.
fn host_name(text: &str) -> Result<String, String> {
    let text = text.trim();
    match text.parse::<Authority>() {
        Ok(authority) if authority.as_str() == authority.host() => Ok(text.to_owned()),
        _ => Err("must be a host name without a port, such as mesos.example.org".to_owned()),
    }
}

/// Returns this machine's host names according to its local configuration. The server accepts these
/// names in the `Host` header, because clients often use them even if the operator has not set
/// `--hostname`.
fn machine_names() -> Vec<String> {
    // Ignore unreadable files; the operator can still use `--allowed-hosts`.
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    names_in(&read("/proc/sys/kernel/hostname"), &read("/etc/hosts"), &read("/etc/resolv.conf"))
}

/// Returns the host name, the host name in each search domain of `/etc/resolv.conf`, and its
/// aliases in `/etc/hosts`, such as `127.0.1.1 m1.example.org m1`.
fn names_in(hostname: &str, hosts: &str, resolv_conf: &str) -> Vec<String> {
    let hostname = hostname.trim();
    let lines = hosts.lines().filter_map(|line| line.split('#').next());
    let aliases = lines
        .map(|line| line.split_whitespace().skip(1).collect::<Vec<_>>())
        .filter(|names| names.contains(&hostname))
        .flatten();
    if hostname.is_empty() {
        return Vec::new();
    }

    let searches = resolv_conf.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let searches = searches.filter(|line| matches!(line.first(), Some(&("search" | "domain"))));
    let domains = searches.flat_map(|line| line.into_iter().skip(1));
    let in_domains = domains.map(|domain| format!("{hostname}.{}", domain.trim_end_matches('.')));

    let names = [hostname].into_iter().chain(aliases).map(str::to_owned);
    names.chain(in_domains).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_names_of_the_machine() {
        let hosts =
            "127.0.0.1 localhost\n127.0.1.1\tm1.example.org m1 # m3\n0.0.0.0 evil.example\n";
        assert_eq!(names_in("m1\n", hosts, ""), ["m1", "m1.example.org", "m1"]);
        let resolv_conf = "nameserver 10.0.0.1\nsearch lan. example.net\n";
        assert_eq!(names_in("m3\n", hosts, resolv_conf), ["m3", "m3.lan", "m3.example.net"]);
        assert!(names_in("", hosts, resolv_conf).is_empty());
    }

    #[test]
    fn accepts_own_and_configured_host_names() {
        let flags = PageFlags { allowed_hosts: vec!["mesos.example".to_owned()], jsonp: false };
        let rules = flags.rules(IpAddr::from([127, 0, 0, 1]), ["m1", "m2:5050"]);
        for (host, is_known) in [("m1", true), ("m2", true), ("mesos.example", true), ("m3", false)]
        {
            let request = http::Request::get("/").header("Host", host).body(()).expect("a request");
            assert_eq!(rules.check(&request, false).is_ok(), is_known, "{host}");
        }
    }

    #[test]
    fn accepts_host_names_without_a_port() {
        assert_eq!(host_name(" leader.mesos").as_deref(), Ok("leader.mesos"));
        for bad in ["", "m1:5050", "http://m1", "a b", "user@m1"] {
            assert!(host_name(bad).expect_err(bad).contains("without a port"), "{bad}");
        }
    }
}
