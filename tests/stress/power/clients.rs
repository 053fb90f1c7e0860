//! Clients that add to counters, record purchases and publish records, one call at a time. For each acknowledgement, they
//! remember how long the recording of the disks was at that moment.

use crate::power::records::Records;
use afdg_example_counter::v1::{AddRequest, Count, GetRequest};
use afdg_example_shop::v1::{GetSummaryRequest, RecordPurchaseRequest, RecordPurchaseResponse, Summary};
use afdg_tests::persistent::Persistent;
use anyhow::{Context, ensure};
use parking_lot::{Mutex, MutexGuard};
use std::{path::PathBuf, sync::Arc};
use tokio::task::JoinSet;

/// Number of agents per client. Counters and customers alternate, and the last one is a partition of a topic.
const AGENTS: usize = 7;
const PARTITION: usize = AGENTS - 1;
/// Number of additions per agent that are repeated under their idempotency keys after each power failure.
const REPEATED: u64 = 3;

pub struct Clients {
    clients: Vec<Arc<Client>>,
    calls: JoinSet<anyhow::Result<()>>,
}

struct Client {
    number: usize,
    grid: Persistent,
    log: PathBuf,
    agents: Mutex<Vec<Agent>>,
}

/// The additions to one agent. Addition `n` must always make the value `n`.
#[derive(Clone, Debug, Default)]
struct Agent {
    /// Number of additions that were sent.
    sent: u64,
    /// Numbers of the acknowledged additions, each with the length of the recording at that time.
    acknowledged: Vec<(u64, u64)>,
}

impl Clients {
    pub fn new(count: usize, endpoints: &[String], log: &std::path::Path) -> anyhow::Result<Self> {
        let client = |number| -> anyhow::Result<_> {
            Ok(Arc::new(Client {
                number,
                grid: Persistent::new(endpoints, number)?,
                log: log.to_owned(),
                agents: Mutex::new(vec![Agent::default(); AGENTS]),
            }))
        };
        Ok(Self { clients: (0..count).map(client).collect::<Result<_, _>>()?, calls: JoinSet::new() })
    }

    pub fn start(&mut self) {
        for client in &self.clients {
            self.calls.spawn(client.clone().run());
        }
    }

    /// Stops all clients. Returns an error if one of them received a wrong answer.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.calls.abort_all();
        while let Some(ended) = self.calls.join_next().await {
            if let Ok(ended) = ended {
                ended?;
            }
        }
        Ok(())
    }

    pub fn acknowledged(&self) -> u64 {
        let of = |client: &Arc<Client>| {
            client.agents().iter().filter_map(|a| Some(a.acknowledged.last()?.0)).sum()
        };
        self.clients.iter().map(|client| -> u64 { of(client) }).sum()
    }

    /// Discards acknowledgements from after a power failure, because their additions may be lost. `log_bytes`
    /// is the length of the recording at the failure.
    pub fn forget_after(&self, log_bytes: u64) {
        for client in &self.clients {
            for agent in client.agents().iter_mut() {
                agent.acknowledged.retain(|(_, length)| *length <= log_bytes);
                if let Some(last) = agent.acknowledged.pop() {
                    // The next recording starts with length 0.
                    agent.acknowledged = vec![(last.0, 0)];
                }
            }
        }
    }

    /// Checks that all acknowledged additions exist, and no others than those that were sent. Repeated
    /// additions must have the same answer and no effect.
    pub async fn check(&self) -> anyhow::Result<()> {
        let mut checks = JoinSet::new();
        for client in &self.clients {
            let client = client.clone();
            checks.spawn(async move {
                client.records().create().await?;
                for agent in 0..AGENTS {
                    client.check(agent).await.with_context(|| client.name(agent))?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(checked) = checks.join_next().await {
            checked??;
        }
        Ok(())
    }
}

impl Client {
    fn agents(&self) -> MutexGuard<'_, Vec<Agent>> {
        self.agents.lock()
    }

    fn records(&self) -> Records<'_> {
        Records { grid: &self.grid, client: self.number as u32 }
    }

    fn name(&self, agent: usize) -> String {
        format!("client-{}-{agent}", self.number)
    }

    async fn run(self: Arc<Self>) -> anyhow::Result<()> {
        self.records().create().await?;
        for agent in (0..AGENTS).cycle() {
            let next = {
                let agent = &mut self.agents()[agent];
                let next = agent.acknowledged.last().map_or(0, |(number, _)| *number) + 1;
                agent.sent = agent.sent.max(next);
                next
            };
            self.add(agent, next).await.with_context(|| self.name(agent))?;
            // Measured after the acknowledgement was sent, so the length can't be too small.
            let length = std::fs::metadata(&self.log)?.len();
            self.agents()[agent].acknowledged.push((next, length));
        }
        Ok(())
    }

    async fn add(&self, agent: usize, number: u64) -> anyhow::Result<()> {
        let key = format!("{}-{number}", self.name(agent));
        let made = if agent == PARTITION {
            self.records().add(number).await?
        } else if agent.is_multiple_of(2) {
            let request = AddRequest { counter: self.name(agent), delta: 1 };
            let answer: Count = self.grid.call("/counter.v1.Counter/Add", request, &key).await?;
            u64::try_from(answer.value)?
        } else {
            let request = RecordPurchaseRequest {
                customer: self.name(agent),
                date: "20261125".to_owned(),
                amount_cents: i64::try_from(number)?,
            };
            let answer: RecordPurchaseResponse =
                self.grid.call("/shop.v1.Customer/RecordPurchase", request, &key).await?;
            check_total(answer.count, answer.total_cents)?;
            answer.count
        };
        ensure!(made == number, "addition {number} was answered with {made}");
        Ok(())
    }

    async fn read(&self, agent: usize) -> anyhow::Result<u64> {
        if agent == PARTITION {
            return self.records().count().await;
        }
        if agent.is_multiple_of(2) {
            let request = GetRequest { counter: self.name(agent) };
            let answer: Count = self.grid.read("/counter.v1.Counter/Get", request).await?;
            return Ok(u64::try_from(answer.value)?);
        }
        let request = GetSummaryRequest { customer: self.name(agent) };
        let answer: Summary = self.grid.read("/shop.v1.Customer/GetSummary", request).await?;
        check_total(answer.count, answer.total_cents)?;
        Ok(answer.count)
    }

    async fn check(&self, agent: usize) -> anyhow::Result<()> {
        let Agent { sent, acknowledged } = self.agents()[agent].clone();
        let least = acknowledged.last().map_or(0, |(number, _)| *number);
        let found = self.read(agent).await?;
        ensure!(least <= found, "{least} additions were acknowledged, and {found} are there");
        ensure!(found <= sent, "{sent} additions were sent, and {found} are there");
        for number in found.saturating_sub(REPEATED) + 1..=found {
            self.add(agent, number).await?;
        }
        let again = self.read(agent).await?;
        ensure!(again == found, "additions were repeated under their keys: {found} became {again}");
        // The agent may contain additions that were not acknowledged. They are durable only from now on,
        // because a power failure during the servers' start could have removed them.
        if found > least {
            let length = std::fs::metadata(&self.log)?.len();
            self.agents()[agent].acknowledged.push((found, length));
        }
        Ok(())
    }
}

/// Checks the sum of purchases, of which number `n` costs `n` cents.
fn check_total(count: u64, total_cents: i64) -> anyhow::Result<()> {
    let wanted = i64::try_from(count * (count + 1) / 2)?;
    ensure!(total_cents == wanted, "{count} purchases cost {total_cents}, not {wanted}");
    Ok(())
}
