//! The HTTP/2 limits of all servers of the grid.
//!
//! Some defaults of the libraries close a connection, with all calls on it, although the client behaves well.
//! So all servers are built here, and `clippy.toml` bans `tonic::transport::Server::builder` everywhere else.

use hyper_util::server::conn::auto::Http2Builder;
use std::time::Duration;
use tonic::transport::Server;

/// The limits of one connection to a server.
#[derive(Clone, Copy, Debug)]
pub struct Http2Limits {
    /// Maximum number of requests in flight.
    pub streams_max: u32,
    /// Maximum size of the decoded headers of one request.
    pub header_list_bytes_max: u32,
    /// Flow-control window of one request.
    pub stream_window_bytes: u32,
    /// Flow-control window of all requests together.
    pub connection_window_bytes: u32,
    /// Largest HTTP/2 frame that the server reads.
    pub frame_bytes_max: u32,
    /// Interval of keepalive pings.
    pub keepalive_every: Duration,
    /// Timeout of a keepalive ping, after which the connection is closed.
    pub keepalive_time_max: Duration,
}

/// Maximum number of requests that the client has cancelled before the server has accepted them. One more
/// closes the connection.
///
/// A client may cancel all its requests in flight at once, for example when its own caller disconnects, so
/// this is the largest `streams_max`. h2's default is 20. The limit bounds the memory for the headers of
/// these requests.
const CANCELLED_STREAMS_MAX: usize = 4_096;
/// Maximum number of requests that the server has reset because of an error of the client, over the lifetime
/// of the connection. One more closes the connection.
///
/// Late frames of a request that was refused before it was fully received count as well, so the connection of
/// a proxy accumulates resets over weeks. h2's default is 1,024; tonic's is unlimited. The limit bounds the
/// resets that the server holds for a client that does not read them, at some hundred bytes each.
const ERROR_RESETS_MAX: usize = 16_384;

impl Http2Limits {
    /// Limits for ports that clients use.
    pub const CLIENTS: Self = Self {
        // As many calls as one `Pipe` may have in flight, for clients that use one stream per call. Further
        // calls wait in the client.
        streams_max: 4_096,
        // gRPC limits metadata to 8 to 16 KiB. A percent-encoded key of 512 bytes fits in addition.
        header_list_bytes_max: 32 * 1024,
        // h2 closes a connection whose unread frames are too small on average: it counts 256 bytes for each
        // and allows half of the connection's window for them. If the smallest messages of one `Pipe` fill a
        // window of 1 MiB, they stay below this limit; with 8 MiB they don't. The largest message takes four
        // round trips.
        stream_window_bytes: 1024 * 1024,
        connection_window_bytes: 16 * 1024 * 1024,
        // Large messages need fewer frames than with the default of 16 KiB.
        frame_bytes_max: 64 * 1024,
        // The connection of a vanished client is closed after at most 40 s. An idle client costs a few bytes
        // per second.
        keepalive_every: Duration::from_secs(20),
        keepalive_time_max: Duration::from_secs(20),
    };

    /// Limits for ports that other servers of the grid use.
    pub const PEERS: Self = Self {
        // Servers exchange messages on a few long-lived streams. All other requests come from operators.
        streams_max: 1_024,
        header_list_bytes_max: 16 * 1024,
        // A full frame of messages or log entries (`FRAME_BYTES_MAX`) takes two round trips.
        stream_window_bytes: 8 * 1024 * 1024,
        connection_window_bytes: 16 * 1024 * 1024,
        frame_bytes_max: 64 * 1024,
        // Callers detect a dead server sooner, by their own pings (`channel_to`).
        keepalive_every: Duration::from_secs(10),
        keepalive_time_max: Duration::from_secs(10),
    };

    /// Returns a builder for a tonic server with these limits.
    pub fn server(&self) -> Server {
        #[expect(clippy::disallowed_methods, reason = "the one place that sets the limits")]
        Server::builder()
            .max_concurrent_streams(self.streams_max)
            .http2_max_pending_accept_reset_streams(Some(CANCELLED_STREAMS_MAX))
            .http2_max_local_error_reset_streams(Some(ERROR_RESETS_MAX))
            .http2_max_header_list_size(self.header_list_bytes_max)
            .initial_stream_window_size(self.stream_window_bytes)
            .initial_connection_window_size(self.connection_window_bytes)
            .max_frame_size(self.frame_bytes_max)
            .http2_keepalive_interval(Some(self.keepalive_every))
            .http2_keepalive_timeout(Some(self.keepalive_time_max))
    }

    /// Sets these limits on the builder of a hyper server.
    pub fn apply<E>(&self, builder: &mut Http2Builder<'_, E>) {
        builder
            .max_concurrent_streams(self.streams_max)
            .max_pending_accept_reset_streams(CANCELLED_STREAMS_MAX)
            .max_local_error_reset_streams(ERROR_RESETS_MAX)
            .max_header_list_size(self.header_list_bytes_max)
            .initial_stream_window_size(self.stream_window_bytes)
            .initial_connection_window_size(self.connection_window_bytes)
            .max_frame_size(self.frame_bytes_max)
            .keep_alive_interval(self.keepalive_every)
            .keep_alive_timeout(self.keepalive_time_max);
    }
}
