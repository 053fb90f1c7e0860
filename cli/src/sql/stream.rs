//! Checks the query of `--append`, which sees only the new records of its streams in each round.
//!
//! Its result is right if it treats each record on its own: it may filter, map, and look things up in tables. A compacted
//! topic that it joins or searches is such a table, and is loaded whole.

use super::syntax::Node;
use crate::failure::usage;
use std::collections::BTreeSet;

/// The aggregates whose results for each round add up to that for all rounds.
const MERGEABLE: [&str; 5] = ["count", "count_star", "max", "min", "sum"];

#[derive(Default)]
pub struct Roles {
    pub streams: BTreeSet<String>,
    /// The result has one row for each group and round.
    pub has_partial_totals: bool,
    tables: BTreeSet<String>,
}

/// Returns the topics that are streams. Refuses a query whose result would depend on where rounds begin.
pub fn check(
    tree: Node<'_>,
    compacted: &BTreeSet<String>,
    aggregates: &BTreeSet<String>,
) -> anyhow::Result<Roles> {
    let mut checker = Checker { compacted, aggregates, roles: Roles::default() };
    let checked = checker.stream(tree.statement(), &[], true).and_then(|()| {
        let both = checker.roles.streams.intersection(&checker.roles.tables).next();
        both.map_or(Ok(()), |topic| Err(format!("uses {topic} both as the stream and as a table")))
    });
    match checked {
        Ok(()) => Ok(checker.roles),
        Err(problem) => usage(format!(
            "the query {problem}, but a stream sees only new records; remove --append to keep the whole result up to date"
        )),
    }
}

/// The common table expressions that a node can refer to, the innermost last.
type Scope<'a> = [(&'a str, Node<'a>)];
/// The error continues the sentence "the query".
type Checked = Result<(), String>;

struct Checker<'s> {
    compacted: &'s BTreeSet<String>,
    aggregates: &'s BTreeSet<String>,
    roles: Roles,
}

impl Checker<'_> {
    /// Checks a query or a table whose rows come from new records. `is_result` if nothing processes its rows further.
    fn stream<'a>(&mut self, node: Node<'a>, scope: &Scope<'a>, is_result: bool) -> Checked {
        let scope = &with_own(node, scope);
        let mut modifiers = node.get("modifiers").children();
        if modifiers.any(|modifier| modifier.get("type").text() != "ORDER_MODIFIER")
            || node.get("sample").exists()
        {
            return Err("has DISTINCT, LIMIT or a sample".to_owned());
        }
        match node.get("type").text() {
            "BASE_TABLE" => match (node.topic(), referred(node, scope)) {
                (Some(topic), _) => _ = self.roles.streams.insert(topic.to_owned()),
                (None, Some((query, scope))) => self.stream(query, scope, false)?,
                (None, None) => return Err(repeats()),
            },
            "SUBQUERY" => self.stream(node.get("subquery").get("node"), scope, false)?,
            "SELECT_NODE" => self.select(node, scope, is_result)?,
            "JOIN" => self.join(node, scope)?,
            "SET_OPERATION_NODE"
                if node.get("setop_all").is_true() && node.get("setop_type").text().starts_with("UNION") =>
            {
                let mut parts =
                    [node.get("left"), node.get("right")].into_iter().chain(node.get("children").children());
                parts.try_for_each(|part| {
                    if part.exists() { self.stream(part, scope, is_result) } else { Ok(()) }
                })?;
            }
            "SET_OPERATION_NODE" => return Err("has a set operation other than UNION ALL".to_owned()),
            "PIVOT" if node.get("unpivot_names").exists() => self.stream(node.get("source"), scope, false)?,
            "EMPTY" | "EXPRESSION_LIST" | "TABLE_FUNCTION" => return Err(repeats()),
            _ => return Err("combines records, as PIVOT and recursion do".to_owned()),
        }
        Ok(())
    }

    fn select<'a>(&mut self, node: Node<'a>, scope: &Scope<'a>, is_result: bool) -> Checked {
        self.stream(node.get("from_table"), scope, false)?;
        let mut calls = Vec::new();
        for (_, part) in node.members().filter(|(name, _)| !["from_table", "cte_map"].contains(name)) {
            self.table(part, scope, "searches")?;
            own_calls(part, &mut calls);
        }
        if calls.iter().any(|call| call.get("class").text() == "WINDOW") {
            return Err("has a window function".to_owned());
        }
        calls.retain(|call| self.aggregates.contains(&call.function()));
        let is_grouped = node.get("group_expressions").exists()
            || node.get("aggregate_handling").text() == "FORCE_AGGREGATES";
        if calls.is_empty() && !is_grouped {
            return Ok(());
        }
        let is_mergeable = |call: &Node<'_>| {
            let is_column = node.get("select_list").children().any(|item| uncast(item).0 == call.0);
            is_column && MERGEABLE.contains(&call.function().as_str()) && !call.get("distinct").is_true()
        };
        if !is_result || calls.is_empty() || node.get("having").exists() || !calls.iter().all(is_mergeable) {
            return Err("aggregates records".to_owned());
        }
        self.roles.has_partial_totals = true;
        Ok(())
    }

    fn join<'a>(&mut self, node: Node<'a>, scope: &Scope<'a>) -> Checked {
        let (left, right) = (node.get("left"), node.get("right"));
        let (kind, is_symmetric) = (node.get("join_type").text(), node.get("ref_type").text() != "ASOF");
        // A topic that is not compacted is surely a stream. Among compacted ones, the first is.
        let rank = |side| {
            topics_in(side, scope).iter().map(|topic| 1 + u8::from(!self.compacted.contains(*topic))).max()
        };
        let is_right = rank(right) > rank(left) || (kind == "RIGHT" && rank(right) == rank(left));
        let keeps_no_table_row = match is_right {
            false => ["INNER", "LEFT", "SEMI", "ANTI"].contains(&kind),
            true => ["INNER", "RIGHT"].contains(&kind) && is_symmetric,
        };
        let (stream, table) = if is_right { (right, left) } else { (left, right) };
        self.table(table, scope, "joins")?;
        self.table(node.get("condition"), scope, "searches")?;
        if !keeps_no_table_row || node.get("ref_type").text() == "POSITIONAL" {
            return Err("has a join whose rows depend on earlier records; put the stream first, and use JOIN or LEFT JOIN".to_owned());
        }
        self.stream(stream, scope, false)
    }

    /// Notes that all topics within the node are needed whole.
    fn table<'a>(&mut self, node: Node<'a>, scope: &Scope<'a>, verb: &str) -> Checked {
        for topic in topics_in(node, scope) {
            if !self.compacted.contains(topic) {
                return Err(format!("{verb} {topic}, which is not compacted and so is a second stream"));
            }
            self.roles.tables.insert(topic.to_owned());
        }
        Ok(())
    }
}

fn repeats() -> String {
    "has rows that come from no topic, and would repeat them".to_owned()
}

fn with_own<'a>(node: Node<'a>, scope: &Scope<'a>) -> Vec<(&'a str, Node<'a>)> {
    let own = node.get("cte_map").get("map").children();
    let own = own.map(|entry| (entry.get("key").text(), entry.get("value").get("query").get("node")));
    scope.iter().copied().chain(own).collect()
}

/// Returns the common table expression that a table's name refers to, and those that it can refer to itself.
fn referred<'a, 's>(table: Node<'a>, scope: &'s Scope<'a>) -> Option<(Node<'a>, &'s Scope<'a>)> {
    let is_unqualified = table.get("type").text() == "BASE_TABLE" && !table.get("schema_name").exists();
    let at = scope
        .iter()
        .rposition(|(name, _)| is_unqualified && name.eq_ignore_ascii_case(table.get("table_name").text()))?;
    Some((scope[at].1, &scope[..at]))
}

fn topics_in<'a>(node: Node<'a>, scope: &Scope<'a>) -> BTreeSet<&'a str> {
    let mut topics: BTreeSet<_> = node.all().filter_map(Node::topic).collect();
    for (query, scope) in node.all().filter_map(|part| referred(part, scope)) {
        topics.extend(topics_in(query, scope));
    }
    topics
}

/// Collects the calls of functions outside of subqueries.
fn own_calls<'a>(node: Node<'a>, calls: &mut Vec<Node<'a>>) {
    calls.extend(node.get("function_name").exists().then_some(node));
    node.children().filter(|child| !child.get("node").exists()).for_each(|child| own_calls(child, calls));
}

fn uncast(node: Node<'_>) -> Node<'_> {
    if node.get("class").text() == "CAST" { uncast(node.get("child")) } else { node }
}
