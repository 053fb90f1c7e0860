//! Calls more [writers](crate::drafts) than their limit allows at once, follows their tokens, and lets them expire.
//! Deletes another one again and again.

use super::{
    Client, Stage,
    following::check_transient,
    limited,
    operator::actor,
    topics::{AUDITS_MAX, TIMEOUT_MS},
};
use crate::{
    drafts::{
        AT_ONCE, EXPIRE_AFTER_MS, LIMIT, WRITER,
        v1::{Job, Token, WatchRequest},
    },
    faults::CLOCK_JUMPS,
};
use afdg_proto::pb::{
    admin::{SetLimitRequest, limits_client::LimitsClient},
    v1::CallRequest,
};
use afdg_types::{CallError, Reason, sometimes};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use prost::Message;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{sleep, timeout};
use tonic::{Request, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

const WATCH: &str = "/drafts.v1.Writer/Watch";
const WRITERS: u64 = 8;
/// The writers that are never idle for long. The others sometimes expire.
const BUSY_WRITERS: u64 = 4;
const FOLLOWED_WRITERS: u64 = 2;
const STREAM_MS_MAX: u64 = 3_000;
const DISCARD_PAUSE_MS_MAX: u64 = 200;
/// The clocks of two nodes differ by at most this much.
const TOLERANCE_MS: u64 = 100;

/// The last token from one writer's stream, and the model's requests that it has shown so far.
#[derive(Default)]
struct Followed {
    last: Token,
    requests: BTreeSet<u64>,
}

impl Client {
    pub(super) async fn use_drafts(self) {
        self.read_job(0).await;
        self.board.finish(Stage::Open).await;
        let work = async {
            self.set_limit().await?;
            let drafting = try_join_all((0..WRITERS).map(|writer| self.keep_drafting(writer)));
            try_join(drafting, self.keep_discarding()).await?;
            self.board.finish(Stage::Settle).await;
            self.await_expiry().await
        };
        let result = tokio::select! {
            biased;
            result = try_join_all((0..FOLLOWED_WRITERS).map(|writer| self.keep_watching(writer))) => result.map(drop),
            result = Box::pin(work) => result,
        };
        if let Err(error) = result {
            self.board.events.violation("drafts", format_args!("{error:#}"));
        }
        self.board.finish(Stage::Audit).await;
    }

    async fn set_limit(&self) -> Result<()> {
        let (name, at_once, per_second) = (LIMIT.to_owned(), Some(AT_ONCE), Some(20 * self.random(2) as u32));
        let request =
            SetLimitRequest { name, at_once, per_second, per_minute: None, actor: actor(), reason: actor() };
        let send = || async {
            LimitsClient::new(self.any_channel()).set_limit(limited(request.clone(), TIMEOUT_MS)).await
        };
        self.retry(send).await.map(drop).context("setting the limit")
    }

    /// Each job must end, and its number must stay until the writer's time is over.
    async fn keep_drafting(&self, writer: u64) -> Result<()> {
        for number in 1.. {
            let began_ns = self.now_ns();
            self.give_job(writer, "Write", number)
                .await
                .with_context(|| format!("job {number} of writer {writer}"))?;
            let idle_ms_max = if writer < BUSY_WRITERS { EXPIRE_AFTER_MS / 4 } else { 2 * EXPIRE_AFTER_MS };
            sleep(Duration::from_millis(self.random(idle_ms_max))).await;
            let stored = self.read_job(writer).await;
            let age_ms = (self.now_ns() - began_ns) / 1_000_000;
            let may_expire =
                age_ms + TOLERANCE_MS >= EXPIRE_AFTER_MS || self.board.events.has_counted(CLOCK_JUMPS);
            ensure!(
                stored == number || (stored == 0 && may_expire),
                "writer {writer} has the number {stored}, {age_ms} ms after job {number} has begun"
            );
            sometimes!("agents expired", stored == 0);
            if self.board.stage() != Stage::Load {
                break;
            }
        }
        Ok(())
    }

    /// A deletion that has erased the reply to a plan must also have ended its reminder.
    async fn keep_discarding(&self) -> Result<()> {
        let is_erased = async |number| match self.give_job(WRITERS, "Plan", number).await {
            Err(CallError::Grid(error)) if error.reason == Reason::ReplyErased => Ok(true),
            result => result.map(|_| false).with_context(|| format!("plan {number}")),
        };
        let mut erased = BTreeSet::new();
        for number in 1.. {
            is_erased(number).await?;
            let response = self.give_job(WRITERS, "Discard", number).await;
            let reminded = match response {
                // The writer has expired before the repeat.
                Err(CallError::Grid(error)) if error.reason == Reason::ReplyErased => 0,
                response => {
                    Job::decode(response.with_context(|| format!("discarding plan {number}"))?)?.number
                }
            };
            ensure!(!erased.contains(&reminded), "the reminder of plan {reminded} has outlived its deletion");
            if is_erased(number).await? {
                sometimes!("replies erased");
                erased.insert(number);
            }
            if self.board.stage() != Stage::Load {
                break;
            }
            sleep(Duration::from_millis(self.random(DISCARD_PAUSE_MS_MAX))).await;
        }
        Ok(())
    }

    async fn give_job(&self, writer: u64, method: &str, number: u64) -> Result<Bytes, CallError> {
        let call = CallRequest {
            agent: format!("{WRITER}/{writer}"),
            method: method.to_owned(),
            request: Job { number, ..Job::default() }.encode_to_vec().into(),
            idempotency_key: format!("{method}-{number}"),
            timeout_ms: TIMEOUT_MS,
            max_staleness_ms: None,
        };
        self.call_surely(&call).await
    }

    async fn await_expiry(&self) -> Result<()> {
        // After a jump, a mark can lie in the future.
        for writer in (0..WRITERS).filter(|_| !self.board.events.has_counted(CLOCK_JUMPS)) {
            let mut attempts = 1..AUDITS_MAX;
            while self.read_job(writer).await != 0 {
                ensure!(attempts.next().is_some(), "writer {writer} does not expire");
                sleep(Duration::from_secs(1)).await;
            }
        }
        Ok(())
    }

    async fn read_job(&self, writer: u64) -> u64 {
        self.clone().read_all::<Job>(format!("{WRITER}/{writer}")).await.number
    }

    /// Returns only if a stream breaks a promise.
    async fn keep_watching(&self, writer: u64) -> Result<()> {
        let mut followed = Followed::default();
        loop {
            let lifetime = Duration::from_millis(self.random(STREAM_MS_MAX));
            if let Ok(watched) = timeout(lifetime, self.watch_tokens(writer, &mut followed)).await {
                watched.with_context(|| format!("the stream of writer {writer}"))?;
            }
            sleep(Duration::from_millis(20 + self.random(200))).await;
        }
    }

    async fn watch_tokens(&self, writer: u64, followed: &mut Followed) -> Result<()> {
        let mut grpc = Grpc::new(self.any_channel());
        if grpc.ready().await.is_err() {
            return Ok(());
        }
        let request =
            Request::new(WatchRequest { key: writer.to_string(), cursor: followed.last.cursor.clone() });
        let codec = ProstCodec::<WatchRequest, Token>::default();
        let mut stream = match grpc.server_streaming(request, PathAndQuery::from_static(WATCH), codec).await {
            Ok(response) => response.into_inner(),
            Err(status) => return check_transient(&status),
        };
        loop {
            match stream.message().await {
                Ok(Some(token)) => followed.take(token)?,
                Ok(None) => return Ok(()),
                Err(status) => return check_transient(&status),
            }
        }
    }
}

impl Followed {
    /// A token begins an attempt that is new, or follows the last one without a gap.
    fn take(&mut self, token: Token) -> Result<()> {
        let fits = match token.is_first {
            true => token.index == 0 && self.requests.insert(token.request),
            false => (token.request, token.index) == (self.last.request, self.last.index + 1),
        };
        ensure!(fits, "{token:?} has followed {:?}", self.last);
        sometimes!("chunks streamed");
        self.last = token;
        Ok(())
    }
}
