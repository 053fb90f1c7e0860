//! Measures the machine's own speed. That of a shared machine can halve for minutes, which would look like a slower grid,
//! or rise, which would hide one.

use anyhow::{Context, Result};
use std::{
    collections::BTreeSet,
    hint::black_box,
    io::{Read, Write},
    os::unix::net::UnixStream,
    time::Instant,
};

/// Few enough that the thread is rarely preempted within a sample, however busy the grid is.
const ROUNDS: u32 = 100;

/// Times the same work again and again during one part of the run.
pub struct Gauge {
    sockets: (UnixStream, UnixStream),
    rates: Vec<f64>,
    ticks_before: Ticks,
}

impl Gauge {
    pub fn start() -> Result<Self> {
        Ok(Self { sockets: UnixStream::pair()?, rates: Vec::new(), ticks_before: Ticks::now()? })
    }

    /// Like a server, each round passes a message through the kernel, allocates, and searches.
    pub fn sample(&mut self) -> Result<()> {
        let (began, mut message, mut keys) = (Instant::now(), [0; 64], BTreeSet::new());
        for round in 0..ROUNDS {
            self.sockets.0.write_all(&message)?;
            self.sockets.1.read_exact(&mut message)?;
            keys.extend((0..10).map(|key| format!("{key}-{round}")));
        }
        black_box(keys);
        self.rates.push(f64::from(ROUNDS) / began.elapsed().as_secs_f64());
        Ok(())
    }

    /// Returns the mean rounds per second. Samples are too short to show the time that a hypervisor takes away.
    pub fn speed(&self) -> Result<f64> {
        let mean = self.rates.iter().sum::<f64>() / self.rates.len() as f64;
        Ok(mean * Ticks::now()?.share_kept_since(&self.ticks_before))
    }
}

/// The time of all processors since the machine's start.
struct Ticks {
    all: u64,
    stolen: u64,
}

impl Ticks {
    fn now() -> Result<Self> {
        Self::parse(&std::fs::read_to_string("/proc/stat")?)
    }

    fn parse(stat: &str) -> Result<Self> {
        // The columns after the stolen time repeat a part of the first two.
        let ticks: Vec<u64> =
            stat.split_whitespace().skip(1).take(8).map(str::parse).collect::<Result<_, _>>()?;
        Ok(Self { all: ticks.iter().sum(), stolen: *ticks.get(7).context("/proc/stat is too short")? })
    }

    fn share_kept_since(&self, before: &Self) -> f64 {
        1.0 - (self.stolen - before.stolen) as f64 / (self.all - before.all) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stolen_time_is_lost() {
        let before = Ticks::parse("cpu  10 0 10 10 10 0 0 60 5 0\ncpu0 1 0 1 1 1 0 0 6 0 0\n").unwrap();
        let after = Ticks::parse("cpu  40 5 20 20 20 5 5 85 9 0\ncpu0 4 0 2 2 2 0 0 8 0 0\n").unwrap();
        assert_eq!(after.share_kept_since(&before), 0.75);
    }
}
