//! `afdg-client` against a grid. Contains the code of `docs/clients/rust.md`.

use afdg_client::{Call, Client, Outcome, Record, Start};
use afdg_example_bank::v1::{AccountCalls, Balance, DepositRequest, GetBalanceRequest, WithdrawRequest};
use afdg_example_counter::v1::{AddRequest, CounterCalls};
use afdg_proto::pb::admin::{CreateTopicRequest, CreateTopicResponse};
use afdg_tests::{PATIENCE, grid, persistent::Persistent};
use anyhow::{Context, Result};
use futures::future::try_join_all;
use std::{
    io,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinHandle,
};

/// An extension that dies: forwards one connection to the grid, and closes it instead of forwarding the first response.
async fn dying_extension(endpoint: &str) -> Result<(String, JoinHandle<io::Result<()>>)> {
    const DATA_FRAME: u8 = 0;
    let (listener, grid) = (TcpListener::bind("127.0.0.1:0").await?, endpoint.replace("http://", ""));
    let address = listener.local_addr()?.to_string();
    let proxy = tokio::spawn(async move {
        let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
        let (mut from_grid, mut to_grid) = TcpStream::connect(grid).await?.into_split();
        let responses = async {
            // An HTTP/2 frame begins with three bytes of length and one of type. Its header has five more.
            let mut start = from_grid.read_u32().await?;
            while start as u8 != DATA_FRAME {
                to_client.write_u32(start).await?;
                copy(&mut (&mut from_grid).take(u64::from(start >> 8) + 5), &mut to_client).await?;
                start = from_grid.read_u32().await?;
            }
            Ok(())
        };
        tokio::select! {
            lost = responses => lost,
            _ = copy(&mut from_client, &mut to_grid) => Err(io::Error::other("no response was lost")),
        }
    });
    Ok((address, proxy))
}

async fn create_topic(endpoint: String, name: &str) -> Result<()> {
    let [name, actor, reason] = [name, "ann", "test"].map(str::to_owned);
    let request =
        CreateTopicRequest { name, partitions: 3, actor, reason, request_id: 1, ..Default::default() };
    let admin = Persistent::new(&[endpoint], 0)?;
    admin.read::<_, CreateTopicResponse>("/afdg.admin.v1.Topics/CreateTopic", request).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_take_effect_once_if_their_extension_dies_before_the_response() -> Result<()> {
    let (grid, _folder) = grid(|_| {}).await?;
    create_topic(grid.endpoint(), "t").await?;
    let (mut clients, mut proxies) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        let (dying, proxy) = dying_extension(&grid.endpoint()).await?;
        clients.push(Client::builder([dying, grid.endpoint()]).build()?.with_timeout(PATIENCE));
        proxies.push(proxy);
    }
    let add = CounterCalls::add("c", AddRequest { delta: 1, ..Default::default() });
    assert_eq!(clients[0].call(add.clone()).await?.value, 1);
    let accepted = clients[1].send(add.clone()).await?;
    assert_eq!(clients[0].attach(add.clone(), &accepted.idempotency_key).await?.value, 2);
    assert_eq!(clients[0].call(add).await?.value, 3);

    let mut producer = clients[2].producer("t");
    let first = producer.publish([Record::new("a"), Record::new("b")]).await?;
    assert_eq!((first.offset, producer.repeat().await?), (0, first));
    assert_eq!(producer.publish([Record::new("c"), Record::new("d")]).await?.offset, 2);
    let other = (first.partition + 1) % clients[0].partitions("t").await?;
    assert_eq!(producer.publish_to(other, [Record::new("e")]).await?.offset, 0);
    let mut reader = clients[0].reader("t", first.partition, Start::Offset(1));
    let values: Vec<_> = reader.read(PATIENCE).await?.into_iter().filter_map(|record| record.value).collect();
    assert_eq!(values, ["b", "c", "d"]);
    assert_eq!(reader.read(Duration::from_millis(10)).await?, []);

    for proxy in proxies {
        proxy.await??;
    }
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_take_effect_once_while_their_leader_is_lost() -> Result<()> {
    let (mut grid, _folder) = grid(|options| options.size.regions = Some(1)).await?;
    let client = Client::new(grid.endpoint())?.with_timeout(PATIENCE);
    let (calls, is_stopped) = (watch::Sender::new(0), watch::Sender::new(false));
    let count = async |key| {
        let (mut expected, mut after_the_stop) = (0, 0);
        while after_the_stop < 5 {
            after_the_stop += u32::from(*is_stopped.borrow());
            expected += 1;
            let add = CounterCalls::add(key, AddRequest { delta: 1, ..Default::default() });
            assert_eq!(client.call(add).await?.value, expected);
            calls.send_modify(|calls| *calls += 1);
        }
        anyhow::Ok(())
    };
    let stop = async {
        calls.subscribe().wait_for(|calls| *calls >= 20).await?;
        let (leader, _) = grid.busiest_node().context("no node is running")?;
        grid.stop_node(&leader).await?;
        is_stopped.send_replace(true);
        Ok(())
    };
    tokio::try_join!(try_join_all(["a", "b", "c", "d"].map(count)), stop)?;
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_the_page_work() -> Result<()> {
    let (grid, _folder) = grid(|_| {}).await?;
    create_topic(grid.endpoint(), "orders").await?;
    let endpoint = grid.endpoint();

    let client = Client::new(endpoint)?;
    let deposit = AccountCalls::deposit("alice", DepositRequest { cents: 500, ..Default::default() });
    let balance = client.call(deposit.clone()).await?;
    assert_eq!(balance.cents, 500);

    let sent_at = Instant::now();
    client.send(deposit.clone()).idempotency_key("gift-17").delay(Duration::from_secs(1)).await?;
    let balance = client.with_timeout(Duration::from_secs(60)).attach(deposit, "gift-17").await?;
    assert_eq!(balance.cents, 1_000);
    assert!(sent_at.elapsed() > Duration::from_millis(900), "the send was not delayed");

    let get = Call::<Balance>::new("bank.v1.Account", "alice", "GetBalance", &GetBalanceRequest::default());
    assert_eq!(client.call(get).await?.cents, 1_000);

    let withdraw = AccountCalls::withdraw("bob", WithdrawRequest { cents: 1, ..Default::default() });
    let error = client.call(withdraw).await.unwrap_err();
    assert_eq!((error.outcome(), error.reason()), (Outcome::Refused, "BALANCE_SHORT"));

    let mut producer = client.producer("orders");
    let published = producer.publish([Record::new("paid").with_key("o1").with_header("by", "ann")]).await?;
    let mut reader = client.reader("orders", published.partition, Start::Beginning);
    let records = reader.read(Duration::from_secs(20)).await?;
    assert_eq!(records[0].value, Some("paid".into()));

    assert_eq!(records[0].key, Some("o1".into()));
    assert_eq!(records[0].headers, [("by".to_owned(), Some("ann".into()))]);
    grid.stop().await;
    Ok(())
}

#[test]
fn the_code_of_the_page_is_in_this_file() {
    let compact = |text: &str| text.split_whitespace().collect::<String>();
    let source = compact(include_str!("client.rs"));
    let blocks = include_str!("../../docs/clients/rust.md")
        .split("```")
        .filter_map(|block| block.strip_prefix("rust"));
    let lines: Vec<_> = blocks.flat_map(str::lines).collect();
    assert!(lines.len() >= 15);
    for line in lines {
        assert!(source.contains(&compact(line)), "this file lacks: {line}");
    }
}
