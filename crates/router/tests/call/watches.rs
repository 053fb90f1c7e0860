//! Watches of agents.

use super::{Cluster, cluster, routes, silent};
use afdg_proto::pb::internal::{Forwarded, Watch, forwarded, outcome};
use afdg_types::CallError;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

fn token(_: &Forwarded) -> Option<outcome::Result> {
    Some(outcome::Result::Response(8_u64.to_le_bytes().to_vec().into()))
}

async fn watch(cluster: &Cluster) -> Result<u64, CallError> {
    let deadline = Instant::now() + Duration::from_secs(30);
    cluster.router.watch("bank.v1.Account/alice".parse().unwrap(), 7, deadline).await
}

#[tokio::test]
async fn a_watch_is_no_message_in_flight_and_leaves_a_silent_leader_when_the_routes_do() {
    let cluster = cluster(&[silent, silent, token]).await;
    let arrived = Arc::new(tokio::sync::Notify::new());
    let arriving = Arc::clone(&arrived);
    cluster.nodes[0].answer(move |_| {
        arriving.notify_one();
        None
    });
    let elect = async {
        arrived.notified().await;
        assert_eq!(cluster.router.messages_in_flight(), 0);
        let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
        cluster.routes.send_replace(Arc::new(routes(2, 1, &addresses, 3)));
    };
    assert_eq!(tokio::join!(watch(&cluster), elect).0, Ok(8));
    assert_eq!(cluster.received(), [1, 0, 1]);
    assert_eq!(cluster.nodes[2].received()[0].purpose, Some(forwarded::Purpose::Watch(Watch { seen: 7 })));
}
