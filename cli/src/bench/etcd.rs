//! Requests for etcd, so that the same client code can measure it. `tests/e2e/measure/compare_speed.py` starts its members.
//!
//! The messages have the numbers of etcd's `rpc.proto`, but only the fields that are used.

use super::workload::{FILL_IN_FLIGHT, key};
use crate::client::Client;
use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::uri::PathAndQuery;
use prost::Message;
use tonic::client::Grpc;

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";

/// As large as a counter's value.
const VALUE: Bytes = Bytes::from_static(&1u64.to_be_bytes());

#[derive(Message)]
struct PutRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// Linearizable, because the field `serializable` is not set.
#[derive(Message)]
struct RangeRequest {
    #[prost(string, tag = "1")]
    key: String,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(int64, tag = "4")]
    count: i64,
}

pub fn put(key: String) -> Bytes {
    PutRequest { key, value: VALUE }.encode_to_vec().into()
}

pub fn range(key: String) -> Bytes {
    RangeRequest { key }.encode_to_vec().into()
}

/// Writes every key once, and checks that a read finds one.
pub async fn fill(client: &Client, keys: u64) -> anyhow::Result<()> {
    let call = async |path, message| {
        let mut grpc = Grpc::new(client.identified());
        super::unary::one_call(&mut grpc, message, &PathAndQuery::from_static(path), false).await
    };
    let puts = futures::stream::iter(0..keys).map(|number| call(PUT, put(key(number))));
    let filled = puts.buffer_unordered(FILL_IN_FLIGHT).map_ok(drop).try_collect::<()>().await;
    filled.context("can't write the keys to etcd")?;
    let response = call(RANGE, range(key(0))).await.context("can't read from etcd")?;
    ensure!(RangeResponse::decode(response)?.count == 1, "etcd does not find a key that was written");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_the_fields_of_etcd() {
        assert_eq!(put("k".to_owned()), &b"\x0a\x01k\x12\x08\0\0\0\0\0\0\0\x01"[..]);
        assert_eq!(range("k".to_owned()), &b"\x0a\x01k"[..]);
    }
}
