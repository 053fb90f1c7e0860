//! All clients here have dummy credentials and an endpoint on loopback. Tests of other variables create no client.

mod archives;
mod mock;
mod slow_links;
mod stores;
mod variables;

use super::Variables;
use crate::Error;

const SECRET: &str = "dummy-s3cret";

/// Reads the variables of a store at `endpoint`, with `changes`.
fn read(endpoint: &str, changes: &[(&str, &str)]) -> Result<Variables, Error> {
    let usual = [
        ("AWS_ACCESS_KEY_ID", "dummy"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_ENDPOINT", endpoint),
        ("AWS_ALLOW_HTTP", "true"),
    ];
    let kept = usual.iter().filter(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
    Variables::read(kept.chain(changes).map(|&(name, value)| (name.into(), value.into())))
}
