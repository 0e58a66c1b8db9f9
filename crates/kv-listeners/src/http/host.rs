//! The names under which a node without a password serves its pages.
//!
//! A web site can point its own name at the node, and a browser then lets it read the replies (DNS
//! rebinding). Such a request has the site's name in `Host`. So the node answers only to addresses,
//! to its configured names, and to names that nobody can register.

use std::net::{Ipv4Addr, Ipv6Addr};

pub(super) const REFUSAL: &str = "this node has no password, so it refuses a Host that is not in its \
    configuration: use its IP address or the name of nodeNip, or set password_file";

/// Domains that are reserved for private use, and that of Kubernetes Services.
const PRIVATE_DOMAINS: [&str; 5] = ["localhost", "local", "internal", "home.arpa", "svc"];

/// Whether no stranger controls the name in a `Host` header. `configured` names the nodes.
pub(super) fn is_trusted<'a>(host: &str, mut configured: impl Iterator<Item = &'a str>) -> bool {
    if let Some(bracketed) = host.strip_prefix('[') {
        return bracketed.split([']', '%']).next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
    }
    let plain = |name: &str| name.trim_end_matches('.').to_ascii_lowercase();
    let name = plain(host.split_once(':').map_or(host, |(name, _)| name));
    let is_in = |domain: &str| name.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    // The name of a pod shows the domain of its cluster's Services.
    let is_own = |own: String| own == name || own.find(".svc.").is_some_and(|dot| is_in(&own[dot + 1..]));
    !name.contains('.')
        || name.parse::<Ipv4Addr>().is_ok()
        || PRIVATE_DOMAINS.into_iter().any(is_in)
        || configured.any(|own| is_own(plain(own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_a_stranger_could_register_is_refused() {
        let own = ["db0.example.com", "moon-0.peers.shop.svc.k8s.example.org"];
        let own_hosts = "127.0.0.1:1 [::1]:1 localhost moon-0:1 DB0.example.com.:1 moon.shop.svc \
            moon.shop.svc.cluster.local:1 moon.shop.svc.k8s.example.org";
        for host in own_hosts.split(' ') {
            assert!(is_trusted(host, own.into_iter()), "{host}");
        }
        let others = "example.net:1 localhost.example.net 127.0.0.1.example.net a.svc.example.net \
            a.db0.example.com a.notlocal [example.net]";
        for host in others.split(' ') {
            assert!(!is_trusted(host, own.into_iter()), "{host}");
        }
    }
}
