//! The state of the links between hosts: latency, loss and cuts.

use super::HostId;
use rand::{RngExt, rngs::StdRng};
use std::collections::BTreeSet;

/// Minimum latency. The scheduler can run each host by itself for this time.
pub const LATENCY_NS_MIN: u64 = 1_000_000;
/// Initial retransmission timeout of TCP. Doubles with each loss.
const RETRANSMIT_NS: u64 = 200_000_000;

/// The conditions in the whole network.
#[derive(Clone, Copy, Debug)]
pub struct Weather {
    /// Maximum latency in addition to [`LATENCY_NS_MIN`].
    pub jitter_ns: u64,
    /// Segments per 1,000 that are lost and retransmitted.
    pub loss_per_mille: u32,
}

impl Weather {
    pub const FAIR: Self = Self { jitter_ns: 400_000, loss_per_mille: 0 };
}

pub struct Links {
    weather: Weather,
    /// Directions in which nothing arrives, as pairs of sender and receiver.
    cut: BTreeSet<(HostId, HostId)>,
}

impl Default for Links {
    fn default() -> Self {
        Self { weather: Weather::FAIR, cut: BTreeSet::new() }
    }
}

impl Links {
    pub fn set_weather(&mut self, weather: Weather) {
        self.weather = weather;
    }

    /// Cuts the link in one direction.
    pub fn cut(&mut self, from: HostId, to: HostId) {
        self.cut.insert((from, to));
    }

    pub fn heal_all(&mut self) {
        self.cut.clear();
    }

    pub fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.cut.contains(&(from, to))
    }

    pub fn delay(&self, random: &mut StdRng) -> u64 {
        let mut delay = LATENCY_NS_MIN + random.random_range(0..=self.weather.jitter_ns);
        let mut retransmit = RETRANSMIT_NS;
        while self.weather.loss_per_mille > 0 && random.random_range(0..1_000) < self.weather.loss_per_mille {
            delay += retransmit;
            retransmit *= 2;
        }
        delay
    }
}
