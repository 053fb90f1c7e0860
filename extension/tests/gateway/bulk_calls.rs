//! Imports and deletions of agents whose region is overloaded.

use super::{Grid, echo, grid};
use afdg_proto::{
    pb::admin::{
        DeleteAgentsRequest, ImportAgentsRequest, agents_client::AgentsClient, backups_client::BackupsClient,
    },
    status::to_wire,
};
use afdg_types::{GridError, Reason};
use std::{
    collections::HashMap,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};
use tonic::Request;

const AGENT: &str = "bank.v1.Account/ann";
const BEHIND: &str = "the node's checkpoints are behind";

impl Grid {
    fn refuse_first(&self, messages: usize) {
        let count = AtomicUsize::new(0);
        self.node.answer(move |message| match count.fetch_add(1, SeqCst) < messages {
            true => Some(to_wire(GridError::new(Reason::Overloaded, BEHIND).retry_after_ms(50).into(), 0)),
            false => echo(message),
        });
    }

    /// Returns the errors by agent.
    async fn import(&self, timeout: Duration) -> HashMap<String, String> {
        let (agents, reason) = ([(AGENT.to_owned(), "data".into())].into(), "test".to_owned());
        let mut request = Request::new(ImportAgentsRequest { agents, reason, ..Default::default() });
        request.set_timeout(timeout);
        BackupsClient::new(self.channel.clone()).import_agents(request).await.unwrap().into_inner().failures
    }
}

#[tokio::test]
async fn imports_and_deletions_wait_for_an_overloaded_region() {
    let grid = grid().await;
    grid.refuse_first(3);
    assert_eq!(grid.import(Duration::from_secs(20)).await, HashMap::new());
    let received = grid.node.received();
    assert_eq!(received.len(), 4);
    assert!(received.iter().all(|message| message.message_id == received[0].message_id));

    grid.refuse_first(3);
    let request =
        DeleteAgentsRequest { agents: vec![AGENT.into()], reason: "test".into(), ..Default::default() };
    let response = AgentsClient::new(grid.channel.clone()).delete_agents(request).await.unwrap().into_inner();
    assert_eq!((response.deleted, response.failures), (1, Vec::new()));
}

#[tokio::test]
async fn an_overload_that_lasts_is_named_before_the_deadline() {
    let grid = grid().await;
    grid.refuse_first(usize::MAX);
    let failures = grid.import(Duration::from_secs(3)).await;
    assert!(failures[AGENT].contains(BEHIND), "{failures:?}");
}
