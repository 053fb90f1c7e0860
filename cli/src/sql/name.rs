//! The names of the grid's tables.

use super::duckdb::{SCHEMAS, quoted};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Schema {
    Agents,
    Topics,
    System,
}

impl Schema {
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Agents, Self::Topics, Self::System]
            .into_iter()
            .find(|one| one.name().eq_ignore_ascii_case(name))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Agents => "agents",
            Self::Topics => "topics",
            Self::System => "system",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableName {
    pub schema: Schema,
    pub name: String,
}

impl TableName {
    pub fn new(schema: Schema, name: &str) -> Self {
        Self { schema, name: name.to_owned() }
    }

    /// Returns the name for a statement, since no variable can name a table. It comes from the user's own query.
    pub fn in_duckdb(&self) -> String {
        format!("{}.{}", SCHEMAS[self.schema as usize], quoted(&self.name))
    }
}

/// Writes the name as a query needs it.
impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = self.name.starts_with(|c: char| c.is_ascii_alphabetic())
            && self.name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        write!(f, "{}.{}", self.schema.name(), if is_plain { self.name.clone() } else { quoted(&self.name) })
    }
}

/// Returns the sentence that proposes the table whose name is most like `wanted`, or else says how to list all.
pub fn suggestion(wanted: &str, tables: &[TableName]) -> String {
    let wanted = wanted.to_lowercase();
    let distance = |table: &TableName| {
        let name = table.name.to_lowercase();
        let last_part = name.rsplit('.').next().unwrap_or_default();
        strsim::levenshtein(&name, &wanted).min(strsim::levenshtein(last_part, &wanted) + 1)
    };
    match tables.iter().map(|table| (distance(table), table)).min() {
        Some((distance, table)) if distance <= 1 + wanted.len() / 4 => format!("did you mean {table}?"),
        _ => "the query 'from system.tables' lists all tables".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_similar_table_is_proposed_as_it_must_be_written() {
        let tables =
            [TableName::new(Schema::Agents, "shop.v1.Customer"), TableName::new(Schema::Topics, "orders")];
        assert_eq!(suggestion("customers", &tables), r#"did you mean agents."shop.v1.Customer"?"#);
        assert_eq!(suggestion("Order", &tables), "did you mean topics.orders?");
        assert!(suggestion("weather", &tables).contains("system.tables"));
        assert_eq!(TableName::new(Schema::System, "a\"b").in_duckdb(), r#"afdg_system."a""b""#);
    }
}
