//! Clients whose requests depend on which region has which slots: scatters, listings, stale reads and snapshots.
//!
//! They count a fixed set of boxes. These get their first letter before the faults begin, and one more in each round of
//! scatters, so the right answers are known.

use super::{Client, Stage, limited};
use afdg_proto::{
    pb::{
        admin::{
            CreateSnapshotRequest, ListAgentsRequest, ReadSnapshotRequest, Row, Snapshot,
            UpdateSnapshotRequest, agents_client::AgentsClient, backups_client::BackupsClient,
        },
        v1::{CallRequest, ScatterRequest, ScatterResult, scatter_result},
    },
    status::to_call_error,
};
use afdg_region_machine::table::backup_row::BackupRow;
use afdg_tests::mail::v1::{Cleared, Letter, Letters, Received};
use afdg_types::{CallError, Retry, limits::FORMAT_VERSION};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

const TYPE: &str = "mail.v1.Box";
const KEY_PREFIX: &str = "census-";
const BOXES: u64 = 8;
/// Boxes that are filled and cleared, so that regions have garbage to collect.
const BINS: u64 = 4;
/// Fills a page of a list. Only lists with several pages leave garbage.
const LARGE_LETTER_BYTES: usize = 4_096;
const TIMEOUT_MS: u64 = 2_000;
const STALENESS_MS_MAX: u64 = 2_000;
/// Small, so that shifts end between the pages of a listing.
const PAGE_SIZE: u32 = 4;

pub(super) struct Census {
    client: Client,
    /// For each box, the times at which its letters were first acknowledged, in nanoseconds.
    acknowledged: Mutex<BTreeMap<String, Vec<u64>>>,
}

/// Why a stream of a scatter has ended.
enum End {
    Complete,
    Interrupted,
}

impl Census {
    pub fn new(client: Client) -> Self {
        Self { client, acknowledged: Mutex::default() }
    }

    pub async fn run(self) {
        let board = &self.client.board;
        for number in 0..BOXES {
            self.report(self.open(number).await);
        }
        board.finish(Stage::Open).await;
        let worked = tokio::try_join!(
            self.keep_scattering(),
            self.keep_listing(),
            self.keep_visiting(),
            self.keep_clearing(),
            self.keep_taking_snapshots(),
        );
        self.report(worked.map(drop));
        while self.client.pause().await {}
        board.finish(Stage::Settle).await;
        board.finish(Stage::Audit).await;
    }

    /// Gives a box its first letter. Can be repeated.
    async fn open(&self, number: u64) -> Result<()> {
        let received = self.call(&box_of(number), "Receive", &Letter::default(), "open").await?;
        self.acknowledge(&box_of(number), 0, received)
    }

    /// Checks that the letter of a round has taken effect once.
    fn acknowledge(&self, agent: &str, round: u64, Received { letters }: Received) -> Result<()> {
        ensure!(letters == round + 1, "{agent} has {letters} letters after round {round}");
        let mut acknowledged = self.acknowledged();
        let times = acknowledged.entry(agent.to_owned()).or_default();
        if times.len() as u64 == round {
            times.push(self.client.now_ns());
        }
        Ok(())
    }

    async fn keep_scattering(&self) -> Result<()> {
        let mut round = 0;
        while self.client.pause().await {
            round += 1;
            // A box may answer with an error of the grid. The repeated scatter has no second effect on the others.
            while self.acknowledged().values().any(|times| times.len() as u64 == round) {
                self.scatter(round).await?;
            }
        }
        Ok(())
    }

    /// Runs a slow scatter to its end, which must have a result for every box.
    async fn scatter(&self, round: u64) -> Result<()> {
        let letter = Letter { number: round, takes_ms: round * 37 % 100, ..Default::default() };
        let mut request = ScatterRequest {
            r#type: TYPE.to_owned(),
            key_prefix: KEY_PREFIX.to_owned(),
            method: "Receive".to_owned(),
            request: letter.encode_to_vec().into(),
            idempotency_key: format!("round-{round}"),
            timeout_ms: TIMEOUT_MS,
            parallel_max: 1 + self.client.random(2) as u32,
            ..Default::default()
        };
        let mut reached = BTreeSet::new();
        while let End::Interrupted = self.follow(&mut request, round, &mut reached).await? {
            sleep(Duration::from_millis(20 + self.client.random(400))).await;
        }
        self.client.board.events.count("scatters");
        check_complete(&reached).context("a scatter")
    }

    /// Reads one stream of a scatter, and updates the request's token. Sometimes cancels the stream.
    async fn follow(
        &self,
        request: &mut ScatterRequest,
        round: u64,
        reached: &mut BTreeSet<String>,
    ) -> Result<End> {
        let Client { grids, board, .. } = &self.client;
        let send = || async {
            grids[self.client.any_extension()].clone().scatter(limited(request.clone(), TIMEOUT_MS)).await
        };
        let mut stream = self.client.retry(send).await.context("a scatter")?;
        loop {
            let page = match timeout(Duration::from_millis(2 * TIMEOUT_MS), stream.message()).await {
                Ok(Ok(Some(page))) => page,
                Ok(Ok(None)) => return Ok(End::Complete),
                Ok(Err(status)) => match to_call_error(&status) {
                    CallError::Grid(error) if error.retry() != Retry::Never => return Ok(End::Interrupted),
                    error => bail!("a scatter has failed: {error}"),
                },
                Err(_) => return Ok(End::Interrupted),
            };
            for ScatterResult { agent, result, .. } in page.results {
                board.events.note("client", format_args!("the scatter of round {round} reaches {agent}"));
                if let Some(scatter_result::Result::Response(response)) = result {
                    self.acknowledge(&agent, round, Received::decode(response)?)?;
                    // The routes may still name the box's previous region.
                    self.read_stale(&agent, 0).await?;
                }
                reached.insert(agent);
            }
            request.resume_token = page.resume_token;
            if self.client.random(4) == 0 {
                return Ok(End::Interrupted);
            }
        }
    }

    /// Lists all boxes slowly. Each one may appear once.
    async fn keep_listing(&self) -> Result<()> {
        while self.client.pause().await {
            let mut request = ListAgentsRequest {
                r#type: TYPE.to_owned(),
                page_token: String::new(),
                page_size: PAGE_SIZE,
            };
            let mut listed = BTreeSet::new();
            loop {
                let send = || async {
                    AgentsClient::new(self.client.any_channel())
                        .list_agents(limited(request.clone(), TIMEOUT_MS))
                        .await
                };
                let page = self.client.retry(send).await.context("a listing")?;
                for agent in page.agents {
                    ensure!(listed.insert(agent.clone()), "a listing contains {agent} twice");
                }
                request.page_token = page.next_page_token;
                if request.page_token.is_empty() {
                    break;
                }
                self.client.pause().await;
            }
            self.client.board.events.count("listings");
            check_complete(&listed).context("a listing")?;
        }
        Ok(())
    }

    /// Reads boxes from any replica. Also repeats their first letters, which changes the expiry of recorded replies.
    async fn keep_visiting(&self) -> Result<()> {
        while self.client.pause().await {
            for _ in 0..2 {
                self.open(self.client.random(BOXES)).await?;
                let staleness_ms = self.client.random(STALENESS_MS_MAX);
                self.read_stale(&box_of(self.client.random(BOXES)), staleness_ms).await?;
            }
        }
        Ok(())
    }

    async fn read_stale(&self, agent: &str, staleness_ms: u64) -> Result<()> {
        let oldest_ns = self.client.now_ns().saturating_sub(staleness_ms * 1_000_000);
        let required = self.acknowledged()[agent].iter().filter(|at| **at <= oldest_ns).count();
        let call = CallRequest {
            agent: agent.to_owned(),
            method: "Read".to_owned(),
            timeout_ms: TIMEOUT_MS,
            max_staleness_ms: Some(staleness_ms),
            ..Default::default()
        };
        let mut grid = self.client.grids[self.client.any_extension()].clone();
        let Ok(read) = grid.call(limited(call, TIMEOUT_MS)).await else { return Ok(()) };
        let rounds: Vec<u64> =
            Letters::decode(read.into_inner().response)?.letters.iter().map(|it| it.number).collect();
        ensure!(
            rounds.len() >= required && rounds.iter().copied().eq(0..rounds.len() as u64),
            "a read of {agent} returns {rounds:?}, and it had {required} letters {staleness_ms} ms before"
        );
        self.client.board.events.count("stale reads");
        Ok(())
    }

    async fn keep_clearing(&self) -> Result<()> {
        let mut round = 0;
        while self.client.pause().await && self.client.pause().await && self.client.pause().await {
            round += 1;
            try_join_all((0..BINS).map(|bin| self.fill_and_clear(format!("{TYPE}/bin-{bin}"), round)))
                .await?;
        }
        Ok(())
    }

    async fn fill_and_clear(&self, bin: String, round: u64) -> Result<()> {
        let letter = Letter { from: "x".repeat(LARGE_LETTER_BYTES), ..Default::default() };
        for key in [format!("first-{round}"), format!("second-{round}")] {
            let _: Received = self.call(&bin, "Receive", &letter, &key).await?;
        }
        let Cleared { letters } = self.call(&bin, "Clear", &(), &format!("clear-{round}")).await?;
        ensure!(letters == 2, "{bin} has {letters} letters instead of 2");
        Ok(())
    }

    /// Checks that snapshots contain every box, and each slot in one region only. Any request may fail.
    async fn keep_taking_snapshots(&self) -> Result<()> {
        while self.client.pause().await && self.client.pause().await {
            let mut backups = BackupsClient::new(self.client.any_channel());
            let create = CreateSnapshotRequest { format_version: FORMAT_VERSION, ..Default::default() };
            let created = backups.create_snapshot(limited(create, TIMEOUT_MS)).await;
            let Some(snapshot) = created.ok().and_then(|created| created.into_inner().snapshot) else {
                continue;
            };
            let rows = read_snapshot(&mut backups, &snapshot).await;
            let nodes = snapshot.nodes.into_iter().collect();
            let delete = UpdateSnapshotRequest { snapshot: snapshot.id, nodes, delete: true };
            let _ = backups.update_snapshot(limited(delete, TIMEOUT_MS)).await;
            if let Some(rows) = rows {
                check_snapshot(&rows).context("a snapshot")?;
                self.client.board.events.count("snapshots checked");
            }
        }
        Ok(())
    }

    /// Calls an agent until it answers.
    async fn call<T: Message + Default>(
        &self,
        agent: &str,
        method: &str,
        request: &impl Message,
        key: &str,
    ) -> Result<T> {
        let call = CallRequest {
            agent: agent.to_owned(),
            method: method.to_owned(),
            request: request.encode_to_vec().into(),
            idempotency_key: key.to_owned(),
            timeout_ms: TIMEOUT_MS,
            max_staleness_ms: None,
        };
        let send = || async {
            self.client.grids[self.client.any_extension()]
                .clone()
                .call(limited(call.clone(), TIMEOUT_MS))
                .await
        };
        Ok(T::decode(self.client.retry(send).await?.response)?)
    }

    fn acknowledged(&self) -> MutexGuard<'_, BTreeMap<String, Vec<u64>>> {
        self.acknowledged.lock()
    }

    fn report(&self, result: Result<()>) {
        if let Err(error) = result {
            self.client.board.events.violation("census", format_args!("{error:#}"));
        }
    }
}

fn box_of(number: u64) -> String {
    format!("{TYPE}/{KEY_PREFIX}{number}")
}

fn check_complete(agents: &BTreeSet<String>) -> Result<()> {
    (0..BOXES)
        .map(box_of)
        .find(|agent| !agents.contains(agent))
        .map_or(Ok(()), |agent| bail!("it lacks {agent}"))
}

/// Returns all rows with their regions.
async fn read_snapshot(backups: &mut BackupsClient<Channel>, snapshot: &Snapshot) -> Option<Vec<(u64, Row)>> {
    let mut rows = Vec::new();
    for (&region, &node) in &snapshot.nodes {
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let request =
                ReadSnapshotRequest { snapshot: snapshot.id, region, node, from, ..Default::default() };
            let page = backups.read_snapshot(limited(request, TIMEOUT_MS)).await.ok()?.into_inner();
            rows.extend(page.rows.into_iter().map(|row| (region, row)));
            next = page.next;
        }
    }
    Some(rows)
}

fn check_snapshot(rows: &[(u64, Row)]) -> Result<()> {
    let (mut owners, mut agents) = (BTreeMap::new(), BTreeSet::new());
    for (region, Row { key, value }) in rows {
        let row = BackupRow::decode(key, value)?;
        if let Some(slot) = row.slot() {
            let owner = *owners.entry(slot).or_insert(region);
            ensure!(owner == region, "regions {owner} and {region} both have rows of slot {slot}");
        }
        if let BackupRow::Entity { agent, .. } = row {
            agents.insert(agent.to_string());
        }
    }
    check_complete(&agents)
}
