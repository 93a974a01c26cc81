//! Environment variables that configure which HTTP proxy a program uses, and for which hosts it uses none: `HTTPS_PROXY`, `NO_PROXY`. Start at
//! [`is_direct`].

use std::net::IpAddr;

/// All of these variables that Go programs read. kubeadm passes its own ones on to static pods.
pub const NAMES: [&str; 6] = [
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];

/// Whether this variable lists the hosts that are reached without a proxy.
pub fn is_no_proxy(name: &str) -> bool {
    name.eq_ignore_ascii_case("NO_PROXY")
}

/// Whether a program with this `NO_PROXY` connects to `host`, a name or an address, without the proxy.
pub fn is_direct(no_proxy: &str, host: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let address: Option<IpAddr> = host.parse().ok();
    no_proxy.split(',').map(str::trim).any(|entry| {
        let entry = entry.to_ascii_lowercase();
        if entry == "*" || entry == host {
            return true;
        }
        match address {
            Some(address) => entry
                .parse()
                .is_ok_and(|network: ipnet::IpNet| network.contains(&address)),
            None => {
                let domain = entry.trim_start_matches("*.").trim_start_matches('.');
                let below = host.strip_suffix(domain);
                !domain.is_empty() && below.is_some_and(|below| below.ends_with('.'))
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_asked_directly() {
        let list = "127.0.0.1, localhost,10.0.0.11,10.96.0.0/12,.internal,example.org";
        for (host, expected) in [
            ("10.0.0.11", true),
            ("10.0.0.1", false),
            ("10.100.0.1", true),
            ("10.112.0.1", false),
            ("api.demo.INTERNAL", true),
            ("api.example.org", true),
            ("example.org", true),
            ("badexample.org", false),
            ("fd00::1", false),
        ] {
            assert_eq!(is_direct(list, host), expected, "{host}");
        }
        assert!(is_direct("0.0.0.0/0", "10.0.0.1") && is_direct("*", "x"));
        for none in ["", ",", "10.0.0.0/33", "10.0.0.0/x", "."] {
            assert!(
                !is_direct(none, "10.0.0.1") && !is_direct(none, "x"),
                "{none}"
            );
        }
    }
}
