//! Receives and sends frames, within limits on time and memory.

use super::{
    errors::Closed,
    limits::{LINGER_TIME_MAX, SMALL_FRAME_BYTES_MAX, TRANSFER_TIME_MAX},
    memory::{Memory, Reservation},
};
use afdg_kafka_wire::Api;
use afdg_runtime::BoxIo;
use bytes::{Buf, BufMut, Bytes};
use futures::FutureExt;
use std::io;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream},
    time::timeout,
};

pub(super) struct Socket(BufStream<BoxIo>);

impl Socket {
    pub(super) fn new(io: BoxIo) -> Self {
        Self(BufStream::new(io))
    }

    /// Receives a frame. After a cancellation, the socket can only be closed.
    pub(super) async fn receive(
        &mut self,
        bytes_max: usize,
        memory: &Memory,
    ) -> Result<(Bytes, Reservation), Closed> {
        let size = self.0.read_u32().await? as usize;
        if size > bytes_max {
            return Err(Closed::FrameTooLarge { size, bytes_max });
        }
        // A client that only announces a large frame gets no memory for it.
        let (mut frame, mut reservation) = (Vec::new(), Reservation::default());
        transfer(&reservation, self.fill(&mut frame, size.min(SMALL_FRAME_BYTES_MAX))).await?;
        if frame.len() < size {
            reservation = memory.reserve(size).await;
            transfer(&reservation, self.fill(&mut frame, size)).await?;
        }
        Ok((frame.into(), reservation))
    }

    /// Receives the next frame if it has begun to arrive, is a `Produce` request, and memory is free.
    pub(super) async fn receive_pipelined(
        &mut self,
        bytes_max: usize,
        memory: &Memory,
    ) -> Option<Result<(Bytes, Reservation), Closed>> {
        let mut start = self.0.fill_buf().now_or_never()?.ok()?;
        let size = start.try_get_u32().ok()? as usize;
        if size > bytes_max || start.try_get_i16().ok()? != Api::Produce.key() {
            return None;
        }
        let (mut frame, reservation) = (Vec::new(), memory.try_reserve(size)?);
        self.0.consume(size_of::<u32>());
        let filled = transfer(&reservation, self.fill(&mut frame, size)).await;
        Some(filled.map(|()| (frame.into(), reservation)))
    }

    pub(super) async fn send(&mut self, chunks: Vec<Bytes>, reservation: &Reservation) -> Result<(), Closed> {
        let sent = async {
            for chunk in chunks {
                self.0.write_all(&chunk).await?;
            }
            self.0.flush().await
        };
        transfer(reservation, sent).await
    }

    /// Completes if the client disconnects without sending more.
    pub(super) async fn disconnected(&mut self) {
        if self.0.fill_buf().await.is_ok_and(|bytes| !bytes.is_empty()) {
            std::future::pending().await
        }
    }

    /// Closes the connection. Unread requests would cause a reset, which can destroy the last response.
    pub(super) async fn close(mut self) {
        let discarded = async {
            self.0.shutdown().await?;
            tokio::io::copy_buf(&mut self.0, &mut tokio::io::sink()).await
        };
        let _ = timeout(LINGER_TIME_MAX, discarded).await;
    }

    async fn fill(&mut self, frame: &mut Vec<u8>, size: usize) -> io::Result<()> {
        let missing = size - frame.len();
        frame.reserve_exact(missing);
        let mut rest = frame.limit(missing);
        while rest.has_remaining_mut() {
            if self.0.read_buf(&mut rest).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}

async fn transfer(reservation: &Reservation, io: impl Future<Output = io::Result<()>>) -> Result<(), Closed> {
    tokio::select! {
        biased;
        done = timeout(TRANSFER_TIME_MAX, io) => Ok(done.map_err(|_| Closed::Slow)??),
        () = reservation.evicted() => Err(Closed::Slow),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::limits::CONTENDED_TRANSFER_TIME_MAX;
    use tokio::{io::DuplexStream, time::Instant};

    const BYTES: usize = 4 * SMALL_FRAME_BYTES_MAX;

    fn connect() -> (Socket, DuplexStream) {
        let (server, client) = tokio::io::duplex(BYTES / 2);
        (Socket::new(BoxIo::new(server, afdg_types::Remote::default())), client)
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_does_not_read_loses_its_memory_early_only_if_another_needs_it() {
        for (wanted, limit) in [(0, TRANSFER_TIME_MAX), (1, CONTENDED_TRANSFER_TIME_MAX)] {
            let ((mut socket, _client), memory, began) = (connect(), Memory::new(BYTES), Instant::now());
            let reservation = memory.reserve(BYTES).await;
            let stalled = async move { socket.send(vec![vec![0; BYTES].into()], &reservation).await };
            assert!(matches!(tokio::join!(stalled, memory.reserve(wanted)).0, Err(Closed::Slow)));
            assert_eq!(began.elapsed().as_secs(), limit.as_secs());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn half_a_request_does_not_keep_memory_from_others() {
        let ((mut socket, mut client), memory, began) = (connect(), Memory::new(BYTES), Instant::now());
        let other = async {
            client.write_u32(BYTES as u32).await.unwrap();
            client.write_all(&vec![0; BYTES - 1]).await.unwrap();
            memory.reserve(1).await
        };
        assert!(matches!(tokio::join!(socket.receive(BYTES, &memory), other).0, Err(Closed::Slow)));
        assert_eq!(began.elapsed().as_secs(), CONTENDED_TRANSFER_TIME_MAX.as_secs());
    }
}
