//! Backups in stores that differ from each other.

use super::{
    SECRET,
    mock::{Mock, Request},
};
use crate::{
    Error, Repository, Retention,
    parts::Rows,
    prune,
    tests::{back_up, read},
};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64;
use std::sync::mpsc;

const CHECKSUM: &str = "x-amz-checksum-sha256";
const LOCATION: &str = "s3://bucket/grid";

fn rows() -> Rows {
    [("key".into(), "value".into())].into()
}

fn refusal(status: u16, code: &str, message: &str) -> (u16, String) {
    (status, format!("<Code>{code}</Code><Message>{message}</Message>"))
}

async fn keep_one(repository: &Repository) -> Result<Vec<String>, Error> {
    Ok(prune(repository, &Retention::KeepNewest(1), false, 0).await?.backups)
}

#[tokio::test]
async fn a_store_may_require_checksums_and_lack_delete_objects() {
    let mock = Mock::start().await;
    mock.refuse(|Request { method, headers, body, .. }| {
        let is_right = headers.get(CHECKSUM) == Some(&BASE64.encode(digest(&SHA256, body).as_ref()));
        (method == "PUT" && !is_right).then(|| refusal(400, "InvalidRequest", "Object Lock needs a checksum"))
    });
    let repository =
        mock.open(LOCATION, &[("AWS_ACCESS_KEY_ID", "dummy\n"), ("AWS_SESSION_TOKEN", "dummy\r\n")]);
    let (old, new) =
        (back_up(&repository, 0, &rows(), None).await, back_up(&repository, 1, &rows(), None).await);
    assert_eq!(keep_one(&repository).await.unwrap(), [old.id.as_str()]);
    assert_eq!(read(&repository, &new.id).await.unwrap(), rows());
    assert!(matches!(read(&repository, &old.id).await, Err(Error::Damaged { .. })));
    assert_eq!(mock.names().len(), 2);
}

#[tokio::test]
async fn a_store_that_refuses_checksums_gets_only_one() {
    for (status, code) in [(501, "NotImplemented"), (400, "InvalidArgument"), (403, "SignatureDoesNotMatch")]
    {
        let (mock, (refused, refusals)) = (Mock::start().await, mpsc::channel());
        mock.refuse(move |request| {
            request.headers.get(CHECKSUM)?;
            refused.send(()).unwrap();
            Some(refusal(status, code, ""))
        });
        let repository = mock.open(LOCATION, &[]);
        let backup = back_up(&repository, 0, &rows(), None).await;
        assert_eq!(read(&repository, &backup.id).await.unwrap(), rows());
        assert_eq!(refusals.try_iter().count(), 1, "{code}");
    }
}

#[tokio::test]
async fn a_checksum_is_kept_if_it_was_chosen_or_has_found_damage() {
    for (code, changes) in
        [("InvalidArgument", &[("AWS_CHECKSUM_ALGORITHM", "SHA256")][..]), ("BadDigest", &[])]
    {
        let mock = Mock::start().await;
        mock.refuse(move |request| request.headers.get(CHECKSUM).map(|_| refusal(400, code, "")));
        let error = mock.open(LOCATION, changes).put("a", &1).await.unwrap_err().to_string();
        assert!(error.contains(code) && mock.names().is_empty(), "{error}");
    }
}

#[tokio::test]
async fn a_locked_backup_stays_whole_while_others_are_pruned() {
    let mock = Mock::start().await;
    let repository = mock.open(LOCATION, &[]);
    let locked = back_up(&repository, 0, &rows(), None).await.id;
    back_up(&repository, 1, &rows(), None).await;
    let newest = back_up(&repository, 2, &rows(), None).await.id;
    for (status, code) in [(403, "AccessDenied"), (409, "ObjectLockedByBucketPolicy")] {
        let name = format!("grid/manifests/{locked}");
        mock.refuse(move |request| {
            (request.method == "DELETE" && request.name == name).then(|| refusal(status, code, ""))
        });
        let error = keep_one(&repository).await.unwrap_err().to_string();
        assert!(error.contains(&locked) && error.contains("locked"), "{error}");
        assert_eq!(repository.ids().await.unwrap(), [locked.as_str(), &newest]);
        assert_eq!(read(&repository, &locked).await.unwrap(), rows());
        assert_eq!(mock.names().len(), 4);
    }
    mock.refuse(|_| None);
    assert_eq!(keep_one(&repository).await.unwrap(), [locked]);
}

#[tokio::test]
async fn a_prefix_is_literal_unless_earlier_backups_have_the_encoded_one() {
    for (location, literal, encoded) in
        [("s3://bucket/a b/ü#?%+", "a b/ü#?%+/", "a b/%C3%BC%23%3F%25+/"), ("s3://bucket/a\r", "a/", "a%0D/")]
    {
        let mock = Mock::start().await;
        let first = back_up(&mock.open(location, &[]), 0, &rows(), None).await;
        assert!(mock.names().iter().all(|name| name.starts_with(literal)), "{:?}", mock.names());
        assert_eq!(mock.open(location, &[]).ids().await.unwrap(), [first.id.as_str()]);

        let objects = std::mem::take(&mut *mock.objects.lock());
        let moved = objects.into_iter().map(|(name, bytes)| (name.replacen(literal, encoded, 1), bytes));
        mock.objects.lock().extend(moved);
        let repository = mock.open(location, &[]);
        assert_eq!(read(&repository, &first.id).await.unwrap(), rows());
        back_up(&repository, 1, &rows(), Some(&first)).await;
        assert!(mock.names().iter().all(|name| name.starts_with(encoded)), "{:?}", mock.names());
    }
}

#[tokio::test]
async fn a_refusal_names_the_variable_and_no_secret() {
    let mock = Mock::start().await;
    let repository = mock.open(LOCATION, &[("AWS_SESSION_TOKEN", "s3cret-token")]);
    for (status, code, advice) in [
        (403, "SignatureDoesNotMatch", "AWS_SECRET_ACCESS_KEY"),
        (403, "InvalidAccessKeyId", "AWS_ACCESS_KEY_ID"),
        (400, "ExpiredToken", "AWS_SESSION_TOKEN"),
        (301, "PermanentRedirect", "AWS_REGION to eu-west-1"),
        (400, "AuthorizationHeaderMalformed", "AWS_REGION to eu-west-1"),
        (404, "NoSuchBucket", "the location's bucket"),
        (405, "", "AWS_ENDPOINT"),
    ] {
        mock.refuse(move |request| {
            let token = &request.headers["x-amz-security-token"];
            let (status, error) = refusal(status, code, &format!("not {token} or {SECRET}"));
            Some((status, format!("{error}<Region>eu-west-1</Region><Token-0>{token}</Token-0>")))
        });
        for error in [repository.ids().await.unwrap_err(), repository.manifest("a").await.unwrap_err()] {
            assert!(error.to_string().contains(advice), "{error}");
            assert!(!format!("{error} {error:?}").contains("s3cret"), "{error:?}");
        }
    }
}

#[tokio::test]
async fn temporary_errors_are_retried() {
    let mock = Mock::start().await;
    let mut errors = vec![refusal(503, "SlowDown", ""), refusal(400, "RequestTimeout", "")];
    mock.refuse(move |request| {
        errors.pop().or_else(|| (!request.headers.contains_key(CHECKSUM)).then(|| refusal(400, "", "")))
    });
    mock.open(LOCATION, &[]).put("a", &1).await.unwrap();
    assert_eq!(mock.names(), ["grid/a"]);
}
