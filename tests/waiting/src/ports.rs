//! Addresses for servers that start later, or stop and start again.

use anyhow::Context;
use std::{
    net::{TcpListener, UdpSocket},
    ops::Range,
};

/// Below the ephemeral ports, which the operating system gives to other listeners and to outgoing connections.
const PORTS: Range<u16> = 18_000..20_000;

/// Returns a loopback address that no other test gets until this process ends, even while nothing listens on it.
pub fn reserved_address() -> anyhow::Result<String> {
    let reserve = |port: u16| {
        let address = format!("127.0.0.1:{port}");
        // The UDP port with the same number marks the reservation, for other processes too.
        let mark = UdpSocket::bind(&address).ok()?;
        TcpListener::bind(&address).ok()?;
        std::mem::forget(mark);
        Some(address)
    };
    { PORTS }.find_map(reserve).with_context(|| format!("no port in {PORTS:?} is free"))
}
