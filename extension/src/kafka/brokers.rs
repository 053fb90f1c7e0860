//! The extensions that clients see as Kafka brokers. ADR 0032 explains the design.

use crate::KafkaConfig;
use afdg_kafka_wire::messages::Broker;
use std::net::SocketAddr;
use xxhash_rust::xxh3::xxh3_64;

/// The Java client uses `i32::MAX - id` for its connection to a coordinator, so ids stay in the lower half.
const IDS: u64 = 1 << 30;

pub(crate) struct Brokers {
    own: Broker,
    /// Sorted by id. Includes this extension.
    all: Vec<Broker>,
}

impl Brokers {
    /// `local` is the address that the port is bound to.
    pub(crate) fn new(config: &KafkaConfig, local: SocketAddr) -> Self {
        let own = match &config.advertise {
            Some(address) => broker(address),
            None if local.ip().is_unspecified() => broker(&format!("localhost:{}", local.port())),
            // Keeps a host name, which a certificate may require.
            None => broker(&format!("{}:{}", split(&config.listen).0, local.port())),
        };
        let mut all = vec![own.clone()];
        all.extend(config.brokers.iter().map(|address| broker(address)));
        all.sort_by_key(|broker| broker.id);
        all.dedup_by_key(|broker| broker.id);
        Self { own, all }
    }

    pub(super) fn own(&self) -> &Broker {
        &self.own
    }

    pub(super) fn all(&self) -> &[Broker] {
        &self.all
    }

    /// Returns `true` if this extension lists the group. Clients concatenate the lists of all brokers.
    pub(super) fn lists(&self, group: &str) -> bool {
        self.all[xxh3_64(group.as_bytes()) as usize % self.all.len()].id == self.own.id
    }
}

/// Derives the id from the address, so that all extensions agree on it, however their lists change.
fn broker(address: &str) -> Broker {
    let (host, port) = split(address);
    Broker {
        id: (xxh3_64(address.as_bytes()) % IDS) as i32,
        host: host.trim_matches(['[', ']']).to_owned(),
        port: port.parse().unwrap_or_default(),
        rack: None,
    }
}

fn split(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extensions_agree_on_the_brokers_and_list_each_group_once() {
        let addresses = ["a:9092", "b:9092", "[::1]:9092"].map(str::to_owned);
        let extensions = addresses.clone().map(|listen| {
            let config =
                KafkaConfig { listen, advertise: None, brokers: addresses.to_vec(), create_topics: false };
            Brokers::new(&config, "10.0.0.1:9092".parse().unwrap())
        });
        assert_eq!(extensions.each_ref().map(|brokers| &*brokers.own().host), ["a", "b", "::1"]);
        assert!(
            extensions.iter().all(|brokers| brokers.all().len() == 3 && brokers.all() == extensions[0].all())
        );
        for group in ["billing", "audit", "report"] {
            assert_eq!(extensions.iter().filter(|brokers| brokers.lists(group)).count(), 1);
        }
    }
}
