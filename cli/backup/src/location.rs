//! The location of backups or exports, as users type it or keep it in a variable.
//!
//! A location may contain credentials by mistake, so errors never repeat a URL.

use crate::Error;
use object_store::path::Path;
use std::path::PathBuf;

/// S3 allows 1,024 bytes for an object's name, which must also hold the names of the backups.
const BUCKET_AND_PREFIX_BYTES_MAX: usize = 1_000;

#[derive(Debug, PartialEq)]
pub(crate) enum Location {
    Folder(PathBuf),
    Bucket { name: String, prefix: Prefix },
}

/// The beginning of the objects' names in a bucket.
#[derive(Debug, PartialEq)]
pub(crate) struct Prefix {
    /// The prefix as other tools read it: `%`, `#` and `?` are ordinary characters.
    pub literal: Path,
    /// The prefix under which earlier programs stored backups. They percent-encoded such characters and all that are
    /// not ASCII, and kept trailing white space.
    pub encoded: Path,
}

impl Location {
    pub fn parse(given: &str) -> Result<Self, Error> {
        Self::parse_for("the backups", given)
    }

    /// Like [`Self::parse`]. Errors name the location's `content`.
    pub fn parse_for(content: &str, given: &str) -> Result<Self, Error> {
        let invalid = |what: &str| Err(Error::Invalid(format!("the location of {content} {what}")));
        let text = unwrapped(given);
        let Some((scheme, path)) = text.split_once("://") else {
            return match text {
                _ if std::path::Path::new(given).is_dir() => Ok(Self::Folder(given.into())),
                "" => invalid("is empty; give a folder or s3://BUCKET/PREFIX"),
                _ if text.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("s3:")) => {
                    invalid("needs two slashes: s3://BUCKET/PREFIX")
                }
                _ if text.starts_with("~/") => invalid("begins with '~', which only a shell expands"),
                _ => Ok(Self::Folder(text.into())),
            };
        };
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        // Ceph writes a bucket of another tenant as TENANT:BUCKET.
        let after_colon = name.split_once(':').map(|(_, rest)| rest);
        if !scheme.eq_ignore_ascii_case("s3") {
            invalid("is neither a folder nor s3://BUCKET/PREFIX; a store's URL belongs in AWS_ENDPOINT")
        } else if name.contains('@') || (after_colon.is_some() && prefix.contains('@')) {
            invalid("must not contain credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
        } else if after_colon.is_some_and(|port| port.parse::<u16>().is_ok()) {
            invalid("begins with an address instead of a bucket; a store's URL belongs in AWS_ENDPOINT")
        } else if !name.contains(|one: char| one.is_ascii_alphanumeric()) {
            invalid("lacks the bucket: s3://BUCKET/PREFIX")
        } else if let Some(one) =
            name.chars().find(|one| !one.is_ascii_alphanumeric() && !".-_:".contains(*one))
        {
            invalid(&format!("has {one:?} in the name of its bucket"))
        } else if path.len() > BUCKET_AND_PREFIX_BYTES_MAX {
            invalid(&format!("is longer than {BUCKET_AND_PREFIX_BYTES_MAX} bytes"))
        } else {
            let as_given = given.strip_prefix("s3://").and_then(|path| path.split_once('/'));
            let encoded = Path::from(as_given.map_or(prefix, |(_, prefix)| prefix));
            let segments: Vec<_> = prefix.split('/').filter(|segment| !segment.is_empty()).collect();
            // URLs can't express the segments `.` and `..`, so these stay encoded.
            let literal = Path::parse(segments.join("/")).unwrap_or_else(|_| Path::from(prefix));
            Ok(Self::Bucket { name: name.to_owned(), prefix: Prefix { literal, encoded } })
        }
    }
}

/// Removes what files of variables and secrets leave around a value: white space, a byte-order mark and quotes.
pub(crate) fn unwrapped(value: &str) -> &str {
    let value = value.trim_start_matches('\u{feff}').trim();
    let inner = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    inner.map_or(value, str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_and_its_prefix_are_read_as_meant() {
        for (given, bucket, literal, encoded) in [
            ("s3://b", "b", "", ""),
            ("s3://b\r\n", "b", "", ""),
            ("S3://my.Bucket//a//b/", "my.Bucket", "a/b", "a/b"),
            (" \"s3://tenant:b/a\"\n", "tenant:b", "a", "a"),
            ("s3://b/a\r", "b", "a", "a%0D"),
            ("s3://b/a b/ü#?%20", "b", "a b/ü#?%20", "a b/%C3%BC%23%3F%2520"),
            ("s3://b/../a", "b", "%2E%2E/a", "%2E%2E/a"),
        ] {
            let Ok(Location::Bucket { name, prefix }) = Location::parse(given) else { panic!("{given:?}") };
            assert_eq!(
                (&*name, prefix.literal.as_ref(), prefix.encoded.as_ref()),
                (bucket, literal, encoded)
            );
        }
        assert_eq!(Location::parse("'new folder'\r").unwrap(), Location::Folder("new folder".into()));
    }

    #[test]
    fn a_wrong_location_is_explained_without_its_secrets() {
        for (given, advice) in [
            (" ", "is empty"),
            ("s3:/b/a", "two slashes"),
            ("~/backups", "only a shell"),
            ("s3:///a", "lacks the bucket"),
            ("s3://../a", "lacks the bucket"),
            ("s3://my bucket/a", "' '"),
            ("s3://bü/a", "'ü'"),
            ("s3://b?key=s3cret", "'?'"),
            ("s3://store:9000/b", "AWS_ENDPOINT"),
            ("https://ann:s3cret@store/b", "AWS_ENDPOINT"),
            ("s3://ann:s3cret@b/a", "AWS_ACCESS_KEY_ID"),
            ("s3://ann:s3cret/more@b/a", "AWS_ACCESS_KEY_ID"),
            (&format!("s3://b/{}", "a".repeat(70_000)), "longer than"),
        ] {
            let error = Location::parse(given).unwrap_err().to_string();
            assert!(error.contains(advice) && !error.contains("s3cret"), "{given}: {error}");
        }
    }
}
