//! Requests reach the replicas in the order in which they were sent, and at their current address.

use super::server::peer_service;
use crate::{
    Addresses,
    peers::{GroupHandler, Links},
};
use afdg_proto::{
    pb::internal::{InstallSnapshotRequest, PeerKind},
    peer_auth::PeerToken,
};
use afdg_runtime::{Audience, Http2Limits, Net, TcpNet, in_order};
use afdg_types::Role;
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use std::{sync::Arc, time::Duration};
use tokio::{sync::mpsc, task::JoinHandle};
use tokio_util::sync::CancellationToken;

const SERVER: u64 = 1;
const GROUP: u64 = 7;
/// More than fit into one frame, and far more than tokio's cooperative budget for one task.
const REQUESTS: u64 = 5_000;

/// Enqueues each request before its future first waits, as a replica does.
struct Arrivals(mpsc::Sender<u64>);

impl GroupHandler for Arrivals {
    fn handle(
        &self,
        _: PeerKind,
        body: Bytes,
        _: Option<u64>,
    ) -> BoxFuture<'static, Result<Bytes, crate::peers::Refusal>> {
        let arrivals = self.0.clone();
        async move {
            let number = body.as_ref().try_into().map(u64::from_be_bytes).map_err(|_| "not a number")?;
            arrivals.send(number).await.map_err(|_| "nobody reads")?;
            tokio::task::yield_now().await;
            Ok(body)
        }
        .boxed()
    }

    fn install_snapshot(
        &self,
        _: InstallSnapshotRequest,
    ) -> BoxFuture<'static, Result<Bytes, crate::peers::Refusal>> {
        futures::future::ready(Err("this test sends none".into())).boxed()
    }

    fn rows(&self) -> Arc<crate::RowStore> {
        panic!("this test asks for none")
    }
}

/// Serves the group at a new address.
async fn serve(
    token: &PeerToken,
) -> (String, mpsc::Receiver<u64>, CancellationToken, JoinHandle<Result<(), String>>) {
    let (sender, arrived) = mpsc::channel(REQUESTS as usize);
    let service = peer_service();
    service.add(GROUP, Arc::new(Arrivals(sender)));
    let listener = TcpNet.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    let stop = CancellationToken::new();
    let server = Http2Limits::PEERS.server().add_service(service.endpoint(
        &Default::default(),
        SERVER,
        "test",
        Role::RegionNode,
        token.clone(),
    ));
    let serving = tokio::spawn(afdg_runtime::serve(server, listener, stop.clone()));
    (address, arrived, stop, serving)
}

// On a single thread, the link's queue is full before its messages are put into frames.
#[tokio::test]
async fn appends_arrive_in_the_order_in_which_they_were_sent() {
    let token = PeerToken::new("a-token-between-peers").unwrap();
    let (address, mut arrived, stop, serving) = serve(&token).await;

    let addresses = Addresses::in_memory([(SERVER, address)].into());
    let links = Links::new(Arc::new(TcpNet), Role::RegionNode, token, addresses, 2);
    let mut answers = Vec::new();
    in_order(async {
        for number in 0..REQUESTS {
            let body = Bytes::copy_from_slice(&number.to_be_bytes());
            answers.push(links.send(SERVER, GROUP, PeerKind::Append, body, None).await.unwrap());
        }
    })
    .await;
    for answer in answers {
        answer.wait().await.unwrap();
    }
    let mut order = Vec::new();
    arrived.recv_many(&mut order, REQUESTS as usize).await;
    let first_wrong = order.windows(2).find(|pair| pair[1] != pair[0] + 1);
    assert_eq!(first_wrong, None, "a later request overtook an earlier one");
    assert_eq!(order.len() as u64, REQUESTS);
    drop(links);
    stop.cancel();
    serving.await.unwrap().unwrap();
}

#[tokio::test]
async fn after_a_move_requests_reach_the_new_address_although_the_old_one_still_answers() {
    let token = PeerToken::new("a-token-between-peers").unwrap();
    let (old, mut at_old, _old_stop, _old_serving) = serve(&token).await;
    let (new, mut at_new, _new_stop, _new_serving) = serve(&token).await;
    let addresses = Addresses::in_memory([(SERVER, old)].into());
    let links = Links::new(Arc::new(TcpNet), Role::RegionNode, token, addresses.clone(), 2);
    let request = async |number: u64| {
        let body = Bytes::copy_from_slice(&number.to_be_bytes());
        tokio::time::timeout(Duration::from_secs(5), links.request(SERVER, GROUP, PeerKind::Append, body))
            .await
    };
    request(1).await.unwrap().unwrap();
    assert_eq!(at_old.recv().await, Some(1));

    addresses.follow(1, [(SERVER, new)].into()).await.unwrap();
    for number in 2..5 {
        // The first may still meet the old connection.
        let _ = request(number).await;
    }
    assert_eq!(at_new.try_recv().ok().map(|number| number <= 4), Some(true));
}
