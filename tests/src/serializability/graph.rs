//! The dependencies between transactions, and the search for a cycle.

use std::{collections::VecDeque, fmt};

/// Why one transaction has to precede another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependency<'a> {
    WriteWrite(&'a str),
    WriteRead(&'a str),
    ReadWrite(&'a str),
    Sent,
    RealTime,
}

impl fmt::Display for Dependency<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WriteWrite(list) => write!(f, "has appended to {list} before"),
            Self::WriteRead(list) => write!(f, "is seen in {list} by"),
            Self::ReadWrite(list) => write!(f, "has read {list} without the value of"),
            Self::Sent => write!(f, "has caused"),
            Self::RealTime => write!(f, "has ended before the call of"),
        }
    }
}

#[derive(Default)]
pub struct Graph<'a> {
    /// The name of each transaction. Later nodes are moments.
    names: Vec<String>,
    /// The time of each call and each answer, whether it is an answer, and its node.
    moments: Vec<(u64, bool, usize)>,
    edges: Vec<Vec<(usize, Dependency<'a>)>>,
}

impl<'a> Graph<'a> {
    pub fn add_node(&mut self, name: String, called: u64, ended: Option<u64>) -> usize {
        let node = self.names.len();
        self.names.push(name);
        self.edges.push(Vec::new());
        self.moments.push((called, false, node));
        self.moments.extend(ended.map(|ended| (ended, true, node)));
        node
    }

    pub fn add_edge(&mut self, from: usize, to: usize, dependency: Dependency<'a>) {
        if from != to {
            self.edges[from].push((to, dependency));
        }
    }

    /// Describes a cycle, if there is one.
    pub fn find_cycle(mut self) -> Option<String> {
        self.add_real_time();
        let cycle = self.shortest_cycle(self.node_on_cycle()?);
        let steps = cycle.iter().filter_map(|(node, dependency)| Some((self.names.get(*node)?, dependency)));
        let steps: Vec<_> = steps.map(|(name, dependency)| format!("{name} {dependency}")).collect();
        Some(format!("{} the first one", steps.join(" ... ")))
    }

    /// Adds a chain with a node for each answer. An edge for each pair of transactions would take quadratic space.
    fn add_real_time(&mut self) {
        let mut moments = std::mem::take(&mut self.moments);
        // A call at the time of an answer comes first, so the two count as concurrent.
        moments.sort_unstable();
        let mut last = None;
        for (_, is_answer, node) in moments {
            let next = if is_answer { self.edges.len() } else { node };
            if let Some(last) = last {
                self.add_edge(last, next, Dependency::RealTime);
            }
            if is_answer {
                self.edges.push(Vec::new());
                self.add_edge(node, next, Dependency::RealTime);
                last = Some(next);
            }
        }
    }

    /// Searches depth-first for an edge that leads back into the current path.
    fn node_on_cycle(&self) -> Option<usize> {
        let (mut is_seen, mut is_on_path) = (vec![false; self.edges.len()], vec![false; self.edges.len()]);
        let mut path = Vec::new();
        for start in 0..self.edges.len() {
            if !std::mem::replace(&mut is_seen[start], true) {
                path.push((start, self.edges[start].iter()));
            }
            while let Some((node, edges)) = path.last_mut() {
                let next = edges.next().map(|(next, _)| *next);
                is_on_path[*node] = next.is_some();
                match next {
                    None => drop(path.pop()),
                    Some(next) if is_on_path[next] => return Some(next),
                    Some(next) if std::mem::replace(&mut is_seen[next], true) => {}
                    Some(next) => path.push((next, self.edges[next].iter())),
                }
            }
        }
        None
    }

    /// Returns the nodes of a shortest cycle through `start`, each with its edge to the next one.
    fn shortest_cycle(&self, start: usize) -> Vec<(usize, Dependency<'a>)> {
        let (mut reached_from, mut queue) = (vec![None; self.edges.len()], VecDeque::from([start]));
        while let Some(node) = queue.pop_front().filter(|_| reached_from[start].is_none()) {
            for (next, dependency) in &self.edges[node] {
                if reached_from[*next].is_none() {
                    reached_from[*next] = Some((node, *dependency));
                    queue.push_back(*next);
                }
            }
        }
        let back = |(node, _): &(usize, _)| reached_from[*node].filter(|_| *node != start);
        let mut cycle: Vec<_> = std::iter::successors(reached_from[start], back).collect();
        cycle.reverse();
        cycle
    }
}
