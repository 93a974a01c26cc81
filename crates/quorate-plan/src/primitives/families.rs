//! Address ranges as kubeadm writes them: one, or one of each IP family with a comma between them.

/// The ranges in such a text.
pub fn ranges(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|range| !range.is_empty())
}

/// Whether a range or an address is of IPv6.
pub fn is_ipv6(range: &str) -> bool {
    range.contains(':')
}

/// The IPv4 range.
pub fn ipv4(text: &str) -> Option<&str> {
    ranges(text).find(|range| !is_ipv6(range))
}

/// The IPv6 range.
pub fn ipv6(text: &str) -> Option<&str> {
    ranges(text).find(|range| is_ipv6(range))
}

/// Whether two texts name the same ranges, however they spell them.
pub fn are_equal(one: &str, other: &str) -> bool {
    let parsed = |text| ranges(text).map(|range| range.parse::<ipnet::IpNet>().map_err(|_| range));
    parsed(one).eq(parsed(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_do_not_matter_and_the_order_does() {
        let both = "10.244.0.0/16,fd00:10::/56";
        assert!(are_equal(both, "10.244.0.0/16, FD00:0010:0::/56"));
        assert!(!are_equal(both, "fd00:10::/56,10.244.0.0/16"));
        assert!(!are_equal(both, "10.244.0.0/16"));
        assert_eq!(ipv4(both), Some("10.244.0.0/16"));
        assert_eq!(ipv6(both), Some("fd00:10::/56"));
        assert_eq!(ipv6("10.244.0.0/16"), None);
    }
}
