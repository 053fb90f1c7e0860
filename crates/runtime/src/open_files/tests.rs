use super::{connection::GREETING_TIME_MAX, pool::EVICTION_AGE_MIN, *};
use afdg_types::Remote;
use futures::FutureExt;
use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    sync::mpsc,
    time::{Instant, timeout},
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

struct Backlog(mpsc::UnboundedReceiver<DuplexStream>);

#[async_trait]
impl Listener for Backlog {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn accept(&mut self) -> io::Result<BoxIo> {
        Ok(BoxIo::new(self.0.recv().await.unwrap(), Remote::default()))
    }
}

/// A port in memory.
struct Port {
    backlog: mpsc::UnboundedSender<DuplexStream>,
    listener: Box<dyn Listener>,
}

impl Port {
    fn new(files: &OpenFiles, audience: Audience) -> Self {
        let (backlog, receiver) = mpsc::unbounded_channel();
        Self { backlog, listener: files.limit_listener(Box::new(Backlog(receiver)), audience) }
    }

    fn dial(&self) -> DuplexStream {
        let (client, server) = tokio::io::duplex(64);
        self.backlog.send(server).unwrap();
        client
    }

    /// Returns both ends of a new connection, or `None` if it is refused.
    async fn connect(&mut self) -> Option<(DuplexStream, BoxIo)> {
        let mut client = self.dial();
        tokio::select! {
            accepted = self.listener.accept() => Some((client, accepted.unwrap())),
            _ = client.read_u8() => None,
        }
    }

    /// Establishes connections until one is refused.
    async fn fill(&mut self) -> Vec<(DuplexStream, BoxIo)> {
        let mut open = Vec::new();
        while let Some(connection) = self.connect().await {
            connection.1.remote().standing.establish();
            open.push(connection);
        }
        open
    }
}

fn is_closed(client: &mut DuplexStream) -> bool {
    client.read_u8().now_or_never().is_some()
}

#[test]
fn the_pools_follow_the_limit_up_to_their_maximum() {
    let pools = |limit| {
        let files = OpenFiles::with_limit(limit);
        [files.probes, files.servers, files.clients].map(|pool| pool.connections_max())
    };
    assert_eq!(pools(0), [1, 1, 1]);
    assert_eq!(pools(1_024), [128, 256, 640]);
    assert_eq!(pools(LIMIT_WANTED), [1_024, 4_000, 10_000]);
    assert_eq!(pools(u64::MAX), [1_024, 10_000, 20_000]);
}

#[tokio::test(start_paused = true)]
async fn a_full_port_evicts_its_oldest_connection_that_is_not_established() {
    let files = OpenFiles::with_limit(16);
    let (mut port, began) = (Port::new(&files, Audience::Servers), Instant::now());
    let (mut clients, mut accepted) = (Vec::new(), Vec::new());
    for _ in 0..4 {
        let (client, server) = port.connect().await.unwrap();
        clients.push(client);
        accepted.push(server);
    }
    accepted[0].remote().standing.establish();
    let mut evicted = accepted.remove(1);
    let reading = tokio::spawn(async move { evicted.read_u8().await.unwrap_err().kind() });

    let _second = port.connect().await.unwrap();
    assert_eq!(began.elapsed(), EVICTION_AGE_MIN);
    assert_eq!(reading.await.unwrap(), io::ErrorKind::ConnectionReset);
    assert_eq!(began.elapsed(), EVICTION_AGE_MIN, "the eviction has not woken the reader");
    // Nobody reads the next one.
    let _third = port.connect().await.unwrap();
    assert_eq!(Vec::from_iter(clients.iter_mut().map(is_closed)), [false, true, true, false]);
    assert_eq!((files.servers.connections(), files.servers.dropped()), (4, 2));
}

#[tokio::test(start_paused = true)]
async fn established_connections_fill_neither_other_pools_nor_other_ports() {
    let files = OpenFiles::with_limit(256);
    let (mut grpc, mut kafka) = (Port::new(&files, Audience::Clients), Port::new(&files, Audience::Clients));
    let (mut of_grpc, of_kafka) = (grpc.fill().await, kafka.fill().await);
    assert_eq!((of_grpc.len(), of_kafka.len()), (160, 5));
    assert!(Port::new(&files, Audience::Probes).connect().await.is_some());

    drop((of_kafka, of_grpc.pop()));
    assert_eq!(grpc.fill().await.len(), 1);
    drop(of_grpc);
    assert_eq!(files.clients.connections(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_accept_loses_no_connection() {
    let files = OpenFiles::with_limit(8);
    let mut port = Port::new(&files, Audience::Probes);
    let _first = port.connect().await.unwrap();
    let mut client = port.dial();
    assert!(port.listener.accept().now_or_never().is_none());
    client.write_u8(7).await.unwrap();
    assert_eq!(port.listener.accept().await.unwrap().read_u8().await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_a_whole_greeting_times_out() {
    let files = OpenFiles::with_limit(1_024);
    for audience in [Audience::Servers, Audience::Probes] {
        for (bytes, waited) in [(0, GREETING_TIME_MAX), (23, GREETING_TIME_MAX), (24, DAY)] {
            let (mut client, mut server) = Port::new(&files, audience).connect().await.unwrap();
            let began = Instant::now();
            client.write_all(&vec![0; bytes]).await.unwrap();
            let read = timeout(DAY, server.read_to_end(&mut Vec::new())).await;
            assert!(!matches!(read, Ok(Ok(_))), "{read:?}");
            assert_eq!(began.elapsed(), waited, "{bytes} bytes");
        }
    }
}
