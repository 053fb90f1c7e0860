//! The objects of exported topics, in a bucket and in a folder.

use super::mock::Mock;
use crate::archive::{Archive, ArchiveError, LastRecord};
use bytes::Bytes;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

fn line(offset: u64, value_bytes: usize) -> Bytes {
    format!("{{\"offset\":{offset},\"time_ms\":7,\"value\":\"{}\"}}\n", "v".repeat(value_bytes)).into()
}

fn record(offset: u64) -> Option<LastRecord> {
    Some(LastRecord { offset, time_ms: 7 })
}

#[tokio::test]
async fn writers_collide_across_gaps_and_continue_after_the_winner() {
    let (mock, folder) = (Mock::start().await, tempfile::tempdir().unwrap());
    for archive in [mock.archive("s3://bucket/a"), Archive::open(folder.path().to_str().unwrap()).unwrap()] {
        let one = archive.topic("t", 3, vec![0, 40]).await.unwrap();
        let other = archive.topic("t", 3, vec![0, 50, 9]).await.unwrap();
        assert_eq!([other.first_offset(1), other.first_offset(2)], [40, 0]);
        assert_eq!(one.last_record(1, 100).await.unwrap(), None);
        assert!(one.append(1, None, line(40, 1)).await.unwrap());
        assert!(!other.append(1, None, line(50, 1)).await.unwrap());
        assert_eq!(other.last_record(1, 100).await.unwrap(), record(40));
        let long = [line(60, 300_000), line(1 << 40, 300_000)].concat();
        assert!(other.append(1, record(40), long.into()).await.unwrap());
        assert!(one.append(10, None, line(5, 1)).await.unwrap());
        assert_eq!(one.last_record(1, 0).await.unwrap(), record(1 << 40));

        assert!(one.append(2, None, line(5, 1).slice(..20)).await.unwrap());
        assert!(matches!(one.last_record(2, 0).await, Err(ArchiveError::Damaged { .. })));
    }
    let objects = mock.objects.lock();
    assert_eq!(objects["a/t-3/_export.json"], br#"{"version":1,"first_offsets":[0,40]}"#);
    assert!(objects.contains_key("a/t-3/1/00000000000000000041.jsonl"));
}

#[tokio::test]
async fn a_week_of_objects_is_not_listed() {
    let (mock, requests) = (Mock::start().await, Arc::new(AtomicUsize::new(0)));
    let archive = mock.archive("s3://bucket");
    let topic = archive.topic("t", 1, Vec::new()).await.unwrap();
    let objects = (0..10_080).map(|n| (topic.object_name(0, n * 100), line(n * 100 + 99, 1).to_vec()));
    mock.objects.lock().extend(objects.chain([("t-1/0/notes".to_owned(), Vec::new())]));
    let counted = Arc::clone(&requests);
    mock.refuse(move |_| {
        counted.fetch_add(1, Relaxed);
        None
    });
    for (near, requests_max) in [(1_008_000, 3), (1_020_000, 4), (1 << 40, 40)] {
        assert_eq!(topic.last_record(0, near).await.unwrap(), record(1_007_999));
        let sent = requests.swap(0, Relaxed);
        assert!(sent <= requests_max, "{sent} requests from {near}");
    }
}

#[tokio::test]
async fn a_store_without_conditional_writes_is_refused() {
    let mock = Mock::start().await;
    let archive = mock.archive("s3://bucket");
    mock.ignores_conditions.store(true, Relaxed);
    let refusal = async || archive.topic("t", 1, Vec::new()).await.err().unwrap().to_string();
    assert!(refusal().await.contains("has overwritten"));
    mock.refuse(|request| (request.method == "PUT").then(|| (501, "<Code>NotImplemented</Code>".to_owned())));
    assert!(refusal().await.contains("refuses conditional writes"));
}

#[tokio::test]
async fn a_conflict_of_concurrent_uploads_is_retried_and_a_denial_is_not() {
    let mock = Mock::start().await;
    let archive = mock.archive("s3://bucket");
    let topic = archive.topic("t", 1, Vec::new()).await.unwrap();
    let mut conflict = Some((409, "<Code>ConditionalRequestConflict</Code>".to_owned()));
    mock.refuse(move |_| conflict.take());
    assert!(topic.append(0, None, line(0, 1)).await.unwrap());
    mock.refuse(|_| Some((403, "<Code>AccessDenied</Code>".to_owned())));
    assert!(matches!(topic.append(0, record(0), line(1, 1)).await, Err(ArchiveError::Denied(_))));
}
