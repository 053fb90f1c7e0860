//! Loopback ports for servers whose addresses must be known before they start and stay reserved while they
//! are stopped.

use crate::LayoutError;
use afdg_runtime::{Audience, Entropy, Net};
use std::net::UdpSocket;

const HOST: &str = "127.0.0.1";
/// Below the ephemeral ports, which start at 32768: an outgoing connection could otherwise take the port of a
/// stopped server.
const PORTS: std::ops::Range<u64> = 20_000..32_000;
/// Maximum number of ports that are tried.
const TRIES_MAX: usize = 200;

/// Prevents other grids on this machine from choosing the same ports, even while no server listens on them.
/// It binds the UDP ports with the same numbers, which the operating system releases when the process ends.
#[derive(Debug, Default)]
pub struct PortClaims(Vec<UdpSocket>);

impl PortClaims {
    /// Claims the ports of `addresses`. Skips those that are already claimed.
    pub fn of<'a>(addresses: impl IntoIterator<Item = &'a String>) -> Self {
        Self(addresses.into_iter().filter_map(|address| UdpSocket::bind(address).ok()).collect())
    }
}

/// Returns `count` different addresses on which nobody listens and which no other grid has claimed.
pub async fn free_addresses(
    count: usize,
    net: &dyn Net,
    entropy: &dyn Entropy,
) -> Result<(Vec<String>, PortClaims), LayoutError> {
    let (mut addresses, mut claims) = (Vec::new(), PortClaims::default());
    for _ in 0..TRIES_MAX {
        if addresses.len() == count {
            return Ok((addresses, claims));
        }
        let port = PORTS.start + entropy.random_u64() % (PORTS.end - PORTS.start);
        let address = format!("{HOST}:{port}");
        // Claimed before the check, so that a free port stays free.
        let Ok(claim) = UdpSocket::bind(&address) else { continue };
        if net.bind(&address, Audience::Probes).await.is_ok() {
            claims.0.push(claim);
            addresses.push(address);
        }
    }
    Err(LayoutError::NoPorts { wanted: count, host: HOST, first: PORTS.start, last: PORTS.end })
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_runtime::World;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// Counts up from a number, so that two grids try the same ports in the same order.
    struct Counting(AtomicU64);

    impl Entropy for Counting {
        fn random_u128(&self) -> u128 {
            self.0.fetch_add(1, Ordering::Relaxed).into()
        }
    }

    #[tokio::test]
    async fn a_port_that_a_grid_has_chosen_is_not_chosen_again_while_it_lives() {
        let net = World::real().net;
        let start = World::real().entropy.random_u64() % (1 << 32);
        let choose = || async { free_addresses(3, &*net, &Counting(start.into())).await.unwrap() };
        // The claims hold although nobody listens on the ports.
        let (first, claims) = choose().await;
        let (second, _) = choose().await;
        assert!(first.iter().all(|address| !second.contains(address)), "{first:?}, {second:?}");
        drop(claims);
        let again = PortClaims::of(&first);
        assert_eq!(again.0.len(), first.len());
    }
}
