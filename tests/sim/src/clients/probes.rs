//! Writers that show which slots are available during a [lasting fault](crate::lasting). Each has its own task and gives up
//! its calls, so a region without a majority holds up no other.

use super::{Client, Stage, limited};
use afdg_proto::pb::v1::CallRequest;
use afdg_tests::register::v1::WriteRequest;
use afdg_types::{AgentRef, Slot};
use futures::future::join_all;
use prost::Message;
use std::time::Duration;

const TYPE: &str = "register.v1.Register";
const PROBES: usize = 12;
const PAUSE: Duration = Duration::from_secs(1);
const TIMEOUT_MS: u64 = 2_000;
const VALUE_BYTES: usize = 8 * 1024;
/// Registers that are written once, so that the regions have a size on small disks.
const BALLAST: usize = 256;

impl Client {
    pub(super) async fn probe(self) {
        let has_small_disks = self.board.plan.lasting.has_small_disks();
        for number in (0..BALLAST).filter(|_| has_small_disks) {
            while !self.write(&format!("ballast-{number}"), VALUE_BYTES).await {
                tokio::time::sleep(PAUSE / 10).await;
            }
        }
        self.board.finish(Stage::Open).await;
        let bytes = if has_small_disks { 1 } else { 2 * VALUE_BYTES };
        join_all((0..PROBES).map(|number| self.keep_writing(format!("probe-{number}"), bytes))).await;
        self.board.finish(Stage::Settle).await;
        self.board.finish(Stage::Audit).await;
    }

    async fn keep_writing(&self, key: String, bytes: usize) {
        let slot = Slot::of(&AgentRef::new(TYPE, &key).expect("the name is well formed"));
        self.board.note_write(slot);
        while self.board.stage() == Stage::Load {
            tokio::time::sleep(PAUSE).await;
            if self.write(&key, bytes).await {
                self.board.note_write(slot);
            }
        }
    }

    async fn write(&self, key: &str, bytes: usize) -> bool {
        let request = WriteRequest { register: key.to_owned(), value: "x".repeat(bytes) };
        let call = CallRequest {
            agent: format!("{TYPE}/{key}"),
            method: "Write".to_owned(),
            request: request.encode_to_vec().into(),
            timeout_ms: TIMEOUT_MS,
            ..CallRequest::default()
        };
        self.grids[0].clone().call(limited(call, TIMEOUT_MS)).await.is_ok()
    }
}
