//! The parsed query, and what it tells about the names and the functions that it uses.

use super::{datum::Datum, name::Schema};
use std::collections::BTreeSet;

/// The functions and keywords whose value is the current time.
const CLOCKS: [&str; 14] = [
    "ago",
    "current_date",
    "current_localtime",
    "current_localtimestamp",
    "current_time",
    "current_timestamp",
    "get_current_time",
    "get_current_timestamp",
    "localtime",
    "localtimestamp",
    "now",
    "pg_conf_load_time",
    "today",
    "transaction_timestamp",
];
/// The aggregates that would compare JSON as text, without an error.
const COMPARING: [&str; 15] = [
    "arg_max",
    "arg_min",
    "argmax",
    "argmin",
    "greatest",
    "least",
    "list_max",
    "list_min",
    "max",
    "max_by",
    "median",
    "min",
    "min_by",
    "quantile",
    "quantile_disc",
];

/// A part of the tree from DuckDB's `json_serialize_sql`.
#[derive(Clone, Copy)]
pub struct Node<'a>(pub &'a Datum);

impl<'a> Node<'a> {
    /// Returns a member, which is null if it is absent.
    pub fn get(self, name: &str) -> Self {
        Self(self.members().find(|(known, _)| *known == name).map_or(&Datum::Null, |(_, node)| node.0))
    }

    /// Returns the root of the query.
    pub fn statement(self) -> Self {
        self.get("statements").children().next().unwrap_or(self).get("node")
    }

    pub fn exists(self) -> bool {
        *self.0 != Datum::Null
    }

    pub fn is_true(self) -> bool {
        *self.0 == Datum::Bool(true)
    }

    /// Returns an empty text for anything but a text.
    pub fn text(self) -> &'a str {
        if let Datum::Text(text) = self.0 { text } else { "" }
    }

    pub fn members(self) -> impl Iterator<Item = (&'a str, Self)> {
        let entries = if let Datum::Object(entries) = self.0 { entries.as_slice() } else { &[] };
        entries.iter().map(|(name, value)| (name.as_str(), Self(value)))
    }

    /// Returns the items of a list, or the members of an object.
    pub fn children(self) -> impl Iterator<Item = Self> {
        let items = if let Datum::List(items) = self.0 { items.as_slice() } else { &[] };
        items.iter().map(Self).chain(self.members().map(|(_, node)| node))
    }

    /// Returns this node and all nodes within it.
    pub fn all(self) -> impl Iterator<Item = Self> {
        let mut open = vec![self];
        std::iter::from_fn(move || open.pop().inspect(|node| open.extend(node.children())))
    }

    /// Returns the name of the topic, if the node is a reference to one.
    pub fn topic(self) -> Option<&'a str> {
        let is_topic = self.get("type").text() == "BASE_TABLE"
            && !self.get("catalog_name").exists()
            && Schema::parse(self.get("schema_name").text()) == Some(Schema::Topics);
        is_topic.then(|| self.get("table_name").text())
    }

    pub fn function(self) -> String {
        self.get("function_name").text().to_ascii_lowercase()
    }

    /// Returns the parts of a column's reference, or a constant text, which may name a field as in `user['age']`.
    fn names(self) -> impl Iterator<Item = &'a str> {
        let parts = self.get("column_names").children().chain(self.get("using_columns").children());
        parts.chain([self.get("value").get("value")]).map(Self::text).filter(|name| !name.is_empty())
    }

    fn is_clock(self) -> bool {
        let keyword = self.get("column_names").children().next().map(|name| name.text().to_ascii_lowercase());
        let function = self.function();
        // With one argument, `age` counts from today.
        CLOCKS.contains(&keyword.as_ref().unwrap_or(&function).as_str())
            || (function == "age" && self.get("children").children().count() == 1)
    }
}

/// The names that a query may use for columns and fields.
#[derive(Debug, Default)]
pub struct Names {
    spelled: BTreeSet<String>,
    /// In lower case, as are the others.
    folded: BTreeSet<String>,
    /// The arguments of [`COMPARING`] functions.
    compared: BTreeSet<String>,
    /// The query is a `DESCRIBE` or a `SUMMARIZE`.
    pub lists_columns: bool,
}

impl Names {
    pub fn of(tree: Node<'_>) -> Self {
        let mut names = Self::default();
        for node in tree.all() {
            names.spelled.extend(node.names().map(str::to_owned));
            names.lists_columns |= node.get("type").text() == "SHOW_REF";
            if COMPARING.contains(&node.function().as_str()) {
                let is_plain = |argument: &Node<'_>| {
                    argument
                        .all()
                        .all(|part| part.get("class").text() != "CAST" && !part.get("function_name").exists())
                };
                let arguments = node.get("children").children().filter(is_plain);
                names
                    .compared
                    .extend(arguments.flat_map(Node::all).flat_map(Node::names).map(str::to_ascii_lowercase));
            }
        }
        Self { folded: names.spelled.iter().map(|name| name.to_ascii_lowercase()).collect(), ..names }
    }

    /// Returns `true` if the query has this name in any case.
    pub fn has(&self, name: &str) -> bool {
        self.folded.contains(&name.to_ascii_lowercase())
    }

    pub fn spells(&self, name: &str) -> bool {
        self.spelled.contains(name)
    }

    pub fn compares(&self, name: &str) -> bool {
        self.compared.contains(&name.to_ascii_lowercase())
    }

    #[cfg(test)]
    pub fn example(names: &[&str]) -> Self {
        let spelled: BTreeSet<_> = names.iter().map(|name| (*name).to_owned()).collect();
        Self {
            folded: spelled.iter().map(|name| name.to_ascii_lowercase()).collect(),
            spelled,
            ..Self::default()
        }
    }
}

/// Returns `true` if the result can change without a new record, because it depends on the time or on a local file.
///
/// A time that is only a column of the result is a stamp. It would otherwise change all rows once a second.
pub fn changes_by_itself(tree: Node<'_>, names: &Names) -> bool {
    let is_stamp = |item: &Node<'_>| item.is_clock() && !names.has(item.get("alias").text());
    let stamps = tree.statement().get("select_list").children().filter(is_stamp).count();
    let reads_file = |node: Node<'_>| match node.get("type").text() {
        "TABLE_FUNCTION" => ["read_", "parquet_", "glob"]
            .iter()
            .any(|start| node.get("function").function().starts_with(start)),
        "BASE_TABLE" => !node.get("schema_name").exists() && node.get("table_name").text().contains('.'),
        _ => false,
    };
    tree.all().filter(|node| node.is_clock()).count() > stamps || tree.all().any(reads_file)
}
