//! Which address holds the id of each catalog server.
//!
//! A server that announces a known id at a new address has either moved, or is a second server with that id. Only
//! in the first case does the earlier address fall silent. So the new one counts after [`HELD_FOR`] of silence.

use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// An address holds an id for this long after an announcement. Servers send one every second.
const HELD_FOR: Duration = Duration::from_secs(3);

pub(crate) struct Claims {
    started: Instant,
    by_server: Mutex<BTreeMap<u64, Holder>>,
}

struct Holder {
    claim: Claim,
    /// The last refused claim, and the time of the first one in a row.
    rival: Option<(Claim, Instant)>,
}

struct Claim {
    address: String,
    at: Instant,
}

impl Claims {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), by_server: Mutex::default() }
    }

    /// Records an announcement. `published` is the server's address in the replicated state, which always has
    /// precedence. Fails with the address that holds the id.
    pub(crate) fn admit(&self, server: u64, address: &str, published: Option<&str>) -> Result<(), String> {
        let claim = Claim { address: address.to_owned(), at: Instant::now() };
        let mut by_server = self.by_server.lock();
        // The published address gets time for its first announcement.
        let holder = by_server.entry(server).or_insert_with(|| Holder {
            claim: Claim { address: published.unwrap_or(address).to_owned(), at: self.started },
            rival: None,
        });
        if holder.claim.address == address || published == Some(address) || !holder.claim.is_recent() {
            holder.claim = claim;
            return Ok(());
        }
        let since =
            holder.rival.take().filter(|(rival, _)| rival.is_recent()).map_or(claim.at, |(_, since)| since);
        holder.rival = Some((claim, since));
        Err(holder.claim.address.clone())
    }

    /// Returns the ids and addresses of servers that have been refused for longer than a move takes.
    pub(crate) fn duplicates(&self) -> Vec<(u64, String)> {
        let by_server = self.by_server.lock();
        let duplicates = by_server.iter().filter_map(|(server, holder)| {
            let (rival, since) = holder.rival.as_ref()?;
            (rival.is_recent() && rival.at > *since + HELD_FOR).then(|| (*server, rival.address.clone()))
        });
        duplicates.collect()
    }
}

impl Claim {
    fn is_recent(&self) -> bool {
        self.at.elapsed() < HELD_FOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn another_address_counts_only_after_the_first_has_fallen_silent() {
        let claims = Claims::new();
        let admit = |address| claims.admit(2, address, Some("old:1"));
        for _ in 0..5 {
            assert_eq!(claims.duplicates(), []);
            assert_eq!((admit("new:1"), admit("old:1")), (Err("old:1".to_owned()), Ok(())));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(claims.duplicates(), [(2, "new:1".to_owned())]);
        tokio::time::advance(HELD_FOR).await;
        assert_eq!((admit("new:1"), claims.duplicates()), (Ok(()), vec![]));
        assert_eq!(admit("third:1"), Err("new:1".to_owned()));
        assert_eq!(admit("old:1"), Ok(()), "the move was not published yet");
    }
}
