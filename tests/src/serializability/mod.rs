//! A checker of strict serializability, for transactions that read lists and append unique values to them.
//!
//! The final lists show the order of all appends, and each read shows how many of them it has followed. So the dependencies
//! between transactions are known without a search, and the history is correct if they have no cycle (K. Kingsbury, P. Alvaro:
//! "Elle: Inferring Isolation Anomalies from Experimental Observations", 2020).

mod graph;
#[cfg(test)]
mod tests;

use anyhow::{Result, bail, ensure};
use graph::{Dependency, Graph};
use std::collections::BTreeMap;

/// The final values of each list.
pub type Lists = BTreeMap<String, Vec<u64>>;

#[derive(Clone, Debug, PartialEq)]
pub struct Transaction {
    /// Names the transaction in errors.
    pub number: u64,
    /// Time of the call, in the same unit as that of the answer.
    pub called: u64,
    pub outcome: Outcome,
    pub reads: Vec<Read>,
    /// The lists and values that it appends if it takes effect.
    pub appends: Vec<(String, u64)>,
    /// Appends that happen later, each on its own, if it takes effect.
    pub sends: Vec<(String, u64)>,
}

/// A transaction's result as its client has seen it. The number is the time at which the answer arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Committed(u64),
    /// It has had no effect, but its reads must be correct.
    Refused(u64),
    Unknown,
}

/// A read of a whole list, without the transaction's own values.
#[derive(Clone, Debug, PartialEq)]
pub struct Read {
    pub list: String,
    pub length: usize,
    /// See [`digest`].
    pub digest: u64,
}

/// Returns a hash of the values and their order.
pub fn digest<'a>(values: impl IntoIterator<Item = &'a u64>) -> u64 {
    values.into_iter().fold(0, |digest, value| {
        (digest.rotate_left(23) ^ value).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    })
}

impl Transaction {
    /// Returns what is known of the transaction in a backup that has begun at `time`.
    pub fn as_of(&self, time: u64) -> Self {
        match self.outcome {
            Outcome::Committed(ended) | Outcome::Refused(ended) if ended < time => self.clone(),
            _ => Self { outcome: Outcome::Unknown, reads: Vec::new(), ..self.clone() },
        }
    }
}

/// Checks a history against the lists as they are when nothing is in progress. Describes the first anomaly.
pub fn check(history: &[Transaction], lists: &Lists) -> Result<()> {
    let mut writers = Writers::of(lists)?;
    let mut graph = Graph::default();
    let mut nodes = Vec::new();
    for transaction in history {
        let has_effect = writers.has_effect(transaction)?;
        let ended = match transaction.outcome {
            Outcome::Committed(ended) | Outcome::Refused(ended) => Some(ended),
            Outcome::Unknown if has_effect => None,
            Outcome::Unknown => continue,
        };
        let node = graph.add_node(format!("transaction {}", transaction.number), transaction.called, ended);
        nodes.push((node, transaction));
        for append in transaction.appends.iter().filter(|_| has_effect) {
            writers.set(append, node);
        }
        for send in transaction.sends.iter().filter(|_| has_effect) {
            let later = graph.add_node(format!("the send of {}", send.1), transaction.called, None);
            graph.add_edge(node, later, Dependency::Sent);
            writers.set(send, later);
        }
    }
    let writers = writers.into_nodes()?;
    for (list, writers) in &writers {
        for pair in writers.windows(2) {
            graph.add_edge(pair[0], pair[1], Dependency::WriteWrite(list));
        }
    }
    for (node, transaction) in nodes {
        for read in &transaction.reads {
            let Read { list, length, .. } = read;
            let prefix = lists.get(list).map_or(&[][..], Vec::as_slice).get(..*length);
            ensure!(
                prefix.is_some_and(|prefix| digest(prefix) == read.digest),
                "transaction {} has read {length} values that {list} does not begin with",
                transaction.number
            );
            let writers = writers.get(&**list).map_or(&[][..], Vec::as_slice);
            if let Some(last) = writers[..*length].last() {
                graph.add_edge(*last, node, Dependency::WriteRead(list));
            }
            if let Some(next) = writers.get(*length) {
                graph.add_edge(node, *next, Dependency::ReadWrite(list));
            }
        }
    }
    graph.find_cycle().map_or(Ok(()), |cycle| bail!("no serial order exists: {cycle}"))
}

/// The node that has appended each value of the final lists.
struct Writers<'a> {
    lists: &'a Lists,
    nodes: BTreeMap<(&'a str, u64), Option<usize>>,
}

impl<'a> Writers<'a> {
    fn of(lists: &'a Lists) -> Result<Self> {
        let mut nodes = BTreeMap::new();
        for (list, values) in lists {
            for value in values {
                ensure!(
                    nodes.insert((&**list, *value), None).is_none(),
                    "{list} has the value {value} twice"
                );
            }
        }
        Ok(Self { lists, nodes })
    }

    /// Returns `true` if the lists have the transaction's values. Fails if they have only some, or contradict the outcome.
    fn has_effect(&self, transaction: &Transaction) -> Result<bool> {
        let Transaction { number, outcome, appends, sends, .. } = transaction;
        let (present, missing): (Vec<_>, Vec<_>) = appends
            .iter()
            .chain(sends)
            .partition(|(list, value)| self.nodes.contains_key(&(&**list, *value)));
        match outcome {
            Outcome::Committed(_) => {
                ensure!(missing.is_empty(), "transaction {number} has responded, but lacks {missing:?}");
            }
            Outcome::Refused(_) => {
                ensure!(present.is_empty(), "transaction {number} has refused, but has appended {present:?}");
            }
            Outcome::Unknown => ensure!(
                present.is_empty() || missing.is_empty(),
                "transaction {number} has appended {present:?}, but not {missing:?}"
            ),
        }
        Ok(!present.is_empty())
    }

    fn set(&mut self, (list, value): &'a (String, u64), node: usize) {
        self.nodes.insert((list, *value), Some(node));
    }

    fn into_nodes(self) -> Result<BTreeMap<&'a str, Vec<usize>>> {
        let of_list = |(list, values): (&'a String, &Vec<u64>)| {
            let node_of = |value: &u64| match self.nodes[&(&**list, *value)] {
                Some(node) => Ok(node),
                None => bail!("{list} has the value {value}, which no transaction was to append"),
            };
            Ok((&**list, values.iter().map(node_of).collect::<Result<_>>()?))
        };
        self.lists.iter().map(of_list).collect()
    }
}
