//! The extensions that clients see as Kafka brokers. ADR 0032 explains the design.

use super::probe::Probe;
use crate::KafkaConfig;
use afdg_kafka_wire::messages::Broker;
use afdg_runtime::{OnEnd, Tasks};
use afdg_types::TopicId;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The Java client uses `i32::MAX - id` for its connection to a coordinator, so ids stay in the lower half.
const IDS: u64 = 1 << 30;

pub(crate) struct Brokers {
    own: Broker,
    /// Sorted by id. Includes this extension.
    all: Vec<Broker>,
    /// Whether each other broker answers its probe, by id.
    alive: BTreeMap<i32, Arc<AtomicBool>>,
    uses_tls: bool,
}

/// The brokers that were alive at one moment. Extensions with the same set name the same leaders and coordinators.
pub(super) struct LiveBrokers<'a> {
    own: &'a Broker,
    others: Vec<&'a Broker>,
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
        let others = all.iter().filter(|broker| broker.id != own.id);
        let alive = others.map(|broker| (broker.id, Arc::default())).collect();
        Self { own, all, alive, uses_tls: config.uses_tls }
    }

    /// Spawns a task for each other broker that finds out whether it is alive.
    pub(crate) fn spawn_probes(&self, tasks: &Tasks) {
        for broker in &self.all {
            if let Some(is_alive) = self.alive.get(&broker.id) {
                let probe = Probe::new(broker, self.uses_tls, Arc::clone(is_alive));
                tasks.spawn("probe a Kafka broker", OnEnd::StopServer, probe.run());
            }
        }
    }

    pub(super) fn live(&self) -> LiveBrokers<'_> {
        let is_alive =
            |broker: &&Broker| self.alive.get(&broker.id).is_some_and(|is| is.load(Ordering::Relaxed));
        LiveBrokers { own: &self.own, others: self.all.iter().filter(is_alive).collect() }
    }

    /// Includes the brokers that are down, because a client may need them after they have returned.
    pub(super) fn all(&self) -> &[Broker] {
        &self.all
    }

    /// Returns `true` if this extension lists the group. Clients concatenate the lists of all brokers.
    pub(super) fn lists(&self, group: &str) -> bool {
        self.all[xxh3_64(group.as_bytes()) as usize % self.all.len()].id == self.own.id
    }
}

impl LiveBrokers<'_> {
    pub(super) fn leader(&self, topic: TopicId, index: u32) -> &Broker {
        self.choose(&((u128::from(topic.0) << u32::BITS) | u128::from(index)).to_be_bytes())
    }

    pub(super) fn is_led_here(&self, topic: TopicId, index: u32) -> bool {
        self.leader(topic, index).id == self.own.id
    }

    pub(super) fn coordinator(&self, group: &str) -> &Broker {
        self.choose(group.as_bytes())
    }

    pub(super) fn controller(&self) -> &Broker {
        self.choose(&[])
    }

    /// Rendezvous hashing: a broker that fails or returns changes only the keys for which it is chosen.
    fn choose(&self, key: &[u8]) -> &Broker {
        let weight = |broker: &Broker| (xxh3_64_with_seed(key, broker.id.cast_unsigned().into()), broker.id);
        self.others
            .iter()
            .copied()
            .fold(self.own, |best, other| if weight(other) > weight(best) { other } else { best })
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

    fn extensions() -> [Brokers; 3] {
        let addresses = ["a:9092", "b:9092", "[::1]:9092"].map(str::to_owned);
        addresses.clone().map(|listen| {
            let brokers = addresses.to_vec();
            let config =
                KafkaConfig { listen, advertise: None, brokers, create_topics: false, uses_tls: false };
            let extension = Brokers::new(&config, "10.0.0.1:9092".parse().unwrap());
            extension.alive.values().for_each(|is_alive| is_alive.store(true, Ordering::Relaxed));
            extension
        })
    }

    #[test]
    fn extensions_agree_on_the_leaders_and_a_failure_moves_only_its_own() {
        let leaders = |brokers: &Brokers| {
            Vec::from_iter((0..300).map(|index| brokers.live().leader(TopicId(1), index).id))
        };
        let [a, b, c] = extensions();
        let before = leaders(&a);
        assert!(before == leaders(&b) && before == leaders(&c));
        for broker in a.all() {
            assert!((70..130).contains(&before.iter().filter(|id| **id == broker.id).count()));
        }
        for survivor in [&a, &b] {
            survivor.alive[&c.own.id].store(false, Ordering::Relaxed);
        }
        assert_eq!(leaders(&a), leaders(&b));
        assert!(before.into_iter().zip(leaders(&a)).all(|(old, new)| (old != new) == (old == c.own.id)));
    }

    #[test]
    fn extensions_agree_on_the_brokers_and_list_each_group_once() {
        let extensions = extensions();
        assert_eq!(extensions.each_ref().map(|brokers| &*brokers.own.host), ["a", "b", "::1"]);
        assert!(
            extensions.iter().all(|brokers| brokers.all().len() == 3 && brokers.all() == extensions[0].all())
        );
        for group in ["billing", "audit", "report"] {
            assert_eq!(extensions.iter().filter(|brokers| brokers.lists(group)).count(), 1);
        }
    }
}
