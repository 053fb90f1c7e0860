//! Addresses at which servers reach each other.

use std::net::{Ipv4Addr, Ipv6Addr};

/// Longest address: a DNS name and a port.
pub const ADDRESS_BYTES_MAX: usize = 260;

/// The error for an address that other servers can't connect to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{address}' {problem}; write the host:port that other servers connect to, such as node-1:7300")]
pub struct InvalidAdvertised {
    /// Escaped and truncated, for logs.
    address: String,
    problem: &'static str,
}

/// Checks the address that a server advertises to others: `host:port`, with IPv6 addresses in brackets.
pub fn check_advertised(address: &str) -> Result<(), InvalidAdvertised> {
    let wrong = |problem| {
        let address = address.chars().take(80).collect::<String>().escape_debug().to_string();
        Err(InvalidAdvertised { address, problem })
    };
    if address.len() > ADDRESS_BYTES_MAX {
        return wrong("is too long for a host and a port");
    }
    if address.contains("://") {
        return wrong("has a scheme");
    }
    let Some((host, port)) = address.rsplit_once(':') else { return wrong("has no port") };
    match port.parse::<u16>() {
        Ok(0) => return wrong("has port 0, which nobody can connect to"),
        Ok(_) if port.bytes().all(|byte| byte.is_ascii_digit()) => {}
        Ok(_) | Err(_) => return wrong("has no port from 1 to 65535"),
    }
    if let Some(inner) = host.strip_prefix('[') {
        return match inner.strip_suffix(']').map(str::parse::<Ipv6Addr>) {
            Some(Ok(ip)) if is_unspecified(ip) => wrong("stands for every interface of a machine"),
            Some(Ok(_)) => Ok(()),
            Some(Err(_)) | None => wrong("has no IPv6 address in its brackets"),
        };
    }
    if host.contains(':') {
        return wrong("has an IPv6 address without brackets, or two ports");
    }
    if host.is_empty() {
        return wrong("has no host");
    }
    if host.parse::<Ipv4Addr>().is_ok_and(|ip| ip.is_unspecified()) {
        return wrong("stands for every interface of a machine");
    }
    if !host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_')) {
        return wrong("has a host with characters that no name has");
    }
    Ok(())
}

fn is_unspecified(ip: Ipv6Addr) -> bool {
    ip.is_unspecified() || ip.to_ipv4_mapped().is_some_and(|ip| ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_others_can_connect_to_is_an_address() {
        for right in ["node-1:7300", "10.0.0.1:1", "[::1]:7300", "a_b.c.svc.cluster.local:65535"] {
            assert_eq!(check_advertised(right), Ok(()));
        }
        for (wrong, problem) in [
            ("http://node-1:7300", "scheme"),
            ("node-1", "no port"),
            ("node-1:", "no port"),
            ("node-1:+7300", "no port"),
            ("node-1:70000", "no port"),
            ("node-1:0", "port 0"),
            (":7300", "no host"),
            ("0.0.0.0:7300", "every interface"),
            ("[::]:7300", "every interface"),
            ("[0:0::0]:7300", "every interface"),
            ("[::ffff:0.0.0.0]:7300", "every interface"),
            ("::1:7300", "without brackets"),
            ("[node]:7300", "brackets"),
            ("node 1:7300", "characters"),
            ("node-1/x:7300", "characters"),
            ("me@node-1:7300", "characters"),
            ("", "no port"),
        ] {
            let error = check_advertised(wrong).unwrap_err().to_string();
            assert!(error.contains(problem), "{wrong}: {error}");
        }
        assert!(check_advertised(&format!("{}:1", "a".repeat(300))).is_err());
    }
}
