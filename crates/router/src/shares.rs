//! A limit of an extension, of which each client gets only a share, by the rule of [`afdg_types::shares`].

use afdg_types::{
    GridError, Reason,
    shares::{Holder, Taken, Usage, beyond_share, is_within_share},
};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// Counts the use of one limit, in total and for each client. Cheap to clone.
#[derive(Clone)]
pub struct Shares(Arc<Limit>);

struct Limit {
    /// Names the limit in errors, such as `open streams`.
    what: &'static str,
    max: usize,
    retry_after: Duration,
    /// Each amount counts as the bytes of one message.
    used: Mutex<Usage>,
}

impl Shares {
    pub fn new(what: &'static str, max: usize, retry_after: Duration) -> Self {
        Self(Arc::new(Limit { what, max, retry_after, used: Mutex::default() }))
    }

    pub fn used(&self) -> usize {
        self.0.used.lock().total().bytes()
    }

    /// Fails if the limit is reached, or the share of `holder`. A client without a holder can use all of the limit.
    pub fn take(&self, holder: Option<&Holder>, amount: usize) -> Result<Taken, GridError> {
        let Limit { what, max, retry_after, .. } = *self.0;
        let refused = |error: GridError| Err(error.retry_after_ms(retry_after.as_millis() as u64));
        let mut used = self.0.used.lock();
        let total = used.total().bytes().saturating_add(amount);
        let holder = holder.filter(|_| amount > 0);
        if let Some(holder) = holder
            && !is_within_share(used.of(holder).bytes(), total, max)
        {
            return refused(beyond_share(holder, &format!("this extension's {what}")));
        }
        if total > max {
            let text = format!("this extension has reached its limit of {what}; try again later");
            return refused(GridError::new(Reason::Overloaded, text));
        }
        Ok(used.take(holder.map(|holder| &**holder), amount))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_leaves_a_quarter_and_an_administrator_nothing() {
        let shares = Shares::new("things", 100, Duration::from_secs(1));
        let take_all = |holder: Option<Holder>| {
            let taken: Vec<_> = std::iter::from_fn(|| shares.take(holder.as_ref(), 1).ok()).collect();
            (taken, shares.take(holder.as_ref(), 1).err().unwrap().message)
        };
        let all = [Some("eve".into()), Some("ann".into()), None].map(take_all);
        assert_eq!(all.each_ref().map(|(taken, _)| taken.len()), [75, 5, 20]);
        assert!(all[0].1.starts_with("'eve' has used up its share of this extension's things"));
        assert!(all[2].1.contains("has reached its limit of things"));
        drop(all);
        assert!(shares.used() == 0 && shares.0.used.lock().of("eve").messages() == 0);
    }
}
