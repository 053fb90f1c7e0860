//! The cases in which a handler charges a server outside of the grid.

use crate::{
    arena::{Arena, Ground},
    cases::{Case, Scenario},
};
use afdg_agent::{AgentError, async_trait};
use afdg_proto::pb::v1::CompleteResponse;
use afdg_region_node::fail_points::{Moment, Step};
use afdg_tests::checkout::{
    Charge, HOLDING, Ledger, Provider, RELEASING,
    v1::{BuyRequest, Note, ReadRequest},
};
use anyhow::{Result, ensure};
use std::{convert::Infallible, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// The provider of the region nodes. An order's name is the address of its server.
pub struct Remote;

#[async_trait]
impl Provider for Remote {
    async fn charge(&self, charge: Charge) -> Result<u64, AgentError> {
        let exchange = async {
            let mut server = TcpStream::connect(&charge.order).await?;
            server.write_all(&serde_json::to_vec(&charge)?).await?;
            server.shutdown().await?;
            server.read_u64().await
        };
        exchange.await.map_err(|error| AgentError::refused("PROVIDER_DOWN", error.to_string()))
    }
}

async fn serve(listener: TcpListener, ledger: &Ledger) -> Result<Infallible> {
    loop {
        let (mut node, mut request) = (listener.accept().await?.0, Vec::new());
        node.read_to_end(&mut request).await?;
        node.write_u64(ledger.charge(serde_json::from_slice(&request)?).await?).await?;
    }
}

/// Runs a case with an agent whose key starts with `name`. Returns `false` if the victim has not aborted.
pub async fn run(arena: &mut Arena, case: Case, name: &str) -> Result<bool> {
    let agent_type = if case.scenario == Scenario::Releases { RELEASING } else { HOLDING };
    let agent = arena.agent(Ground::Here, agent_type, name)?;
    arena.start(&format!("{}:{agent}", case.point), &[])?;
    arena.lead(Ground::Here, &agent).await?;

    let (listener, ledger, clients) =
        (TcpListener::bind("127.0.0.1:0").await?, Ledger::default(), Arc::clone(&arena.clients));
    let (order, checkout) = (listener.local_addr()?.to_string(), agent.key().to_owned());
    let (timeout_ms, verdict) = if case.scenario == Scenario::Charges { (0, "") } else { (600_000, "paid") };
    let request = BuyRequest { checkout: checkout.clone(), order: order.clone(), timeout_ms };
    let buy = async { clients.calls.call::<_, Note>(&format!("/{agent_type}/Buy"), request, name).await };
    let complete = async {
        if timeout_ms > 0 {
            let CompleteResponse {} = clients
                .calls
                .read("/afdg.v1.Grid/Complete", ledger.completion(&order, verdict).await?)
                .await?;
        }
        Ok(())
    };
    let (_, (), has_aborted) = tokio::select! {
        Err(error) = serve(listener, &ledger) => return Err(error),
        ended = async { tokio::try_join!(buy, complete, arena.ended(case.point, &agent)) } => ended?,
    };

    let notes = clients.calls.read(&format!("/{agent_type}/Read"), ReadRequest { checkout }).await?;
    ensure!(ledger.check(&order, &notes)? == verdict, "{notes:?}");
    // Only between the action and its record does the server see the request again, with the same key.
    let is_repeated = matches!(
        (case.point.moment, case.point.step),
        (Moment::After, Step::Action) | (Moment::Before, Step::RecordStep)
    );
    // The completion is sent as soon as the server has the request, so it can arrive before that record.
    let may_be_repeated = is_repeated || case.point.step == Step::Complete;
    let expected = 1 + usize::from(is_repeated)..=1 + usize::from(may_be_repeated);
    let requests = ledger.requests(&order);
    ensure!(!has_aborted || expected.contains(&requests.len()), "the server got {requests:?}");
    Ok(has_aborted)
}
