//! Decides which hosts are reached without the egress proxy.

use std::net::IpAddr;

/// Exempt whatever `NO_PROXY` says, because a proxy outside the cluster cannot reach them.
const LOCAL: &str = "127.0.0.0/8,::1,svc,cluster.local";

/// Whether `host` is local or matches `no_proxy`, a list of domains, addresses and CIDR ranges.
pub(crate) fn is_exempt(host: &str, port: u16, no_proxy: &str) -> bool {
    let host = host.trim_matches(['[', ']', '.']).to_ascii_lowercase();
    let address = host.parse::<IpAddr>().ok();
    let port = format!(":{port}");
    let is_match = |entry: &str| {
        let entry = entry.trim();
        let entry = entry.strip_suffix(port.as_str()).unwrap_or(entry).trim_matches(['[', ']']);
        match address {
            _ if entry == "*" => true,
            Some(address) => is_in_range(address, entry),
            None => is_in_domain(&host, entry),
        }
    };
    !host.contains(['.', ':']) || LOCAL.split(',').chain(no_proxy.split([',', ' '])).any(is_match)
}

fn is_in_domain(host: &str, domain: &str) -> bool {
    let domain = domain.trim_matches(['*', '.']).to_ascii_lowercase();
    host.strip_suffix(domain.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn is_in_range(address: IpAddr, range: &str) -> bool {
    let Some((network, length)) = range.split_once('/') else {
        return range.parse::<IpAddr>() == Ok(address);
    };
    let shared_bits = match (address, network.parse::<IpAddr>()) {
        (IpAddr::V4(address), Ok(IpAddr::V4(network))) => {
            (address.to_bits() ^ network.to_bits()).leading_zeros()
        }
        (IpAddr::V6(address), Ok(IpAddr::V6(network))) => {
            (address.to_bits() ^ network.to_bits()).leading_zeros()
        }
        _ => return false,
    };
    length.parse::<u32>().is_ok_and(|length| shared_bits >= length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_and_listed_hosts_are_exempt() {
        for host in ["localhost", "minio", "s3.shop.svc", "s3.shop.svc.cluster.local.", "127.0.0.2", "[::1]"]
        {
            assert!(is_exempt(host, 443, ""), "{host}");
        }
        let list = "A.test, .b.test,*.c.test,d.test:443,e.test:80,,192.0.2.0/25,192.0.2.200,2001:db8::/48";
        for host in [
            "a.TEST",
            "x.a.test",
            "b.test",
            "x.c.test",
            "d.test",
            "192.0.2.127",
            "192.0.2.200",
            "[2001:db8::1]",
        ] {
            assert!(is_exempt(host, 443, list) && !is_exempt(host, 443, ""), "{host}");
        }
        for host in ["xa.test", "e.test", "192.0.2.128", "[2001:db8:1::1]"] {
            assert!(!is_exempt(host, 443, list) && is_exempt(host, 443, "*"), "{host}");
        }
    }
}
