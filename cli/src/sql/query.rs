//! The user's query: its text, the tables that it names, and its result.

use super::{
    column::Column,
    datum::Datum,
    duckdb::{DuckDb, Row, Rows},
    json,
    name::{Schema, TableName},
    syntax::{Names, Node},
};
use crate::failure::{tell, usage};
use afdg_runtime::read_text;
use anyhow::Context;
use std::{collections::BTreeSet, fs::File, io::IsTerminal, rc::Rc};

/// DuckDB's function `query` takes one statement, which must only read.
const RESULT: &str = "FROM query(getvariable('query'))";
/// The tables and arguments of table functions that name DuckDB's standard input. It carries statements, and never ends.
const STANDARD_INPUTS: &str = "FROM json_tree(getvariable('tree')) \
    WHERE (key = 'table_name' OR contains(fullkey, '.function.')) \
    AND (atom ->> '$') IN ('/dev/stdin', '/dev/fd/0', '/proc/self/fd/0')";
const QUOTES_HINT: &str = r#"a name with '.' or '-' needs double quotes, as in agents."shop.v1.Customer""#;

/// DuckDB refuses expressions with more than 1,000 levels, each of which is two of its tree.
const TREE_DEPTH_MAX: usize = 2_500;

pub struct Query {
    /// The grid's tables that the query names.
    pub tables: Vec<TableName>,
    pub names: Rc<Names>,
    tree: Datum,
}

impl Query {
    pub fn tree(&self) -> Node<'_> {
        Node(&self.tree)
    }
}

/// Returns the query: from standard input for `-` or no argument, from a file for `@FILE`, otherwise `argument`.
pub fn read(argument: Option<&str>) -> anyhow::Result<String> {
    let argument = argument.unwrap_or("-");
    let (source, text) = match argument.strip_prefix('@') {
        Some(file) => (file, File::open(file).and_then(read_text)),
        None if argument == "-" => {
            if std::io::stdin().is_terminal() {
                tell("Type a query. Ctrl-D ends it.");
            }
            ("standard input", read_text(std::io::stdin().lock()))
        }
        None => return Ok(argument.trim_start_matches('\u{feff}').to_owned()),
    };
    text.or_else(|error| usage(format!("can't read the query from {source}: {error}")))
}

/// Gives the query to DuckDB, which parses it.
pub async fn prepare(duckdb: &mut DuckDb, text: &str) -> anyhow::Result<Query> {
    duckdb.set("query", text.as_bytes()).await?;
    duckdb
        .execute("SET VARIABLE tree = json_serialize_sql(getvariable('query'), skip_empty := true, skip_null := true)")
        .await?;
    let cells = "tree ->> 'error_type', tree ->> 'error_message', tree ->> 'position', \
                 json_array_length(tree, 'statements')::VARCHAR";
    let mut outcomes = duckdb.select(cells, "FROM (SELECT getvariable('tree') AS tree)").await?;
    check_syntax(text, outcomes.next().context("DuckDB has not parsed the query")??)?;
    if duckdb.select("'found'", STANDARD_INPUTS).await?.next().is_some() {
        return usage("a query can't read standard input; write the data to a file, and name that file");
    }
    let cells = "value ->> 'catalog_name', value ->> 'schema_name', value ->> 'table_name', value ->> 'query_location'";
    let rest =
        "FROM json_tree(getvariable('tree')) WHERE type = 'OBJECT' AND (value ->> 'type') = 'BASE_TABLE'";
    let references = duckdb.select(cells, rest).await?.collect::<Result<_, _>>()?;
    let (tables, text) = resolve(text, references)?;
    duckdb.set("query", text.as_bytes()).await?;
    let [tree] = texts(
        duckdb.select("getvariable('tree')::VARCHAR", "").await?.next().transpose()?.unwrap_or_default(),
    );
    let tree = json::parse(&tree, TREE_DEPTH_MAX).context("the query is nested too deeply")?;
    Ok(Query { tables, names: Names::of(Node(&tree)).into(), tree })
}

/// Returns the names of DuckDB's aggregates, and of the macros that call one.
pub async fn aggregates(duckdb: &mut DuckDb) -> anyhow::Result<BTreeSet<String>> {
    let rest = r"FROM duckdb_functions() WHERE function_type = 'aggregate'
        OR (function_type = 'macro' AND regexp_matches(macro_definition, '\b(avg|sum|list|string_agg)\(') AND macro_definition NOT ILIKE '%select%')";
    duckdb.select("function_name", rest).await?.map(|row| Ok(texts::<1>(row?).concat())).collect()
}

/// Returns the columns of the result, without running the query.
pub async fn columns(duckdb: &mut DuckDb) -> anyhow::Result<Vec<Column>> {
    let mut columns = Vec::new();
    for row in duckdb.select("column_name, column_type", &format!("FROM (DESCRIBE {RESULT})")).await? {
        let [name, type_name] = texts(row?);
        columns.push(Column::new(name, &type_name));
    }
    Ok(columns)
}

/// Runs the query.
pub async fn rows(duckdb: &mut DuckDb, columns: &[Column]) -> anyhow::Result<Rows> {
    let cells: Vec<_> = (1..).zip(columns).map(|(position, column)| column.as_text(position)).collect();
    duckdb.select(&cells.join(", "), RESULT).await
}

/// Returns the first cells of a row, with empty texts for null.
fn texts<const N: usize>(row: Row) -> [String; N] {
    let mut cells = row.into_iter();
    std::array::from_fn(|_| cells.next().flatten().unwrap_or_default())
}

fn check_syntax(text: &str, outcome: Row) -> anyhow::Result<()> {
    let [error_type, message, position, statements] = texts(outcome);
    match (error_type.as_str(), statements.as_str()) {
        ("", "1") => Ok(()),
        ("", "" | "0") => usage("the query is empty"),
        ("", count) => usage(format!("the query has {count} statements; give one")),
        ("not implemented", _) if message.contains("SELECT") => usage(
            "the query must be a SELECT, FROM, DESCRIBE or SUMMARIZE; a PIVOT must list its values with IN",
        ),
        _ => {
            let place = position.parse().map_or(String::new(), |position: usize| {
                let before: String = text.chars().take(position).collect();
                let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
                format!(" in line {}, column {column}", before.matches('\n').count() + 1)
            });
            let problem = match message.as_str() {
                _ if message.starts_with("NameListToString") => QUOTES_HINT.to_owned(),
                r#"syntax error at or near "-""# => format!("{message}; {QUOTES_HINT}"),
                _ => message.clone(),
            };
            usage(format!("the query is invalid{place}: {problem}"))
        }
    }
}

/// Returns the grid's tables among the references, and the query with DuckDB's name for the schema `system`.
fn resolve(text: &str, references: Vec<Row>) -> anyhow::Result<(Vec<TableName>, String)> {
    let (mut tables, mut system_locations) = (BTreeSet::<TableName>::new(), BTreeSet::new());
    for reference in references {
        let [catalog, schema, mut name, location] = texts(reference);
        if matches!(Schema::parse(&catalog), Some(Schema::Agents | Schema::Topics)) {
            return usage(format!("there is no table {catalog}.{schema}.{name}; {QUOTES_HINT}"));
        }
        let Some(schema) = Schema::parse(&schema).filter(|_| catalog.is_empty()) else { continue };
        if name.contains(char::is_control) {
            return usage("the name of a table has no control characters");
        }
        if schema == Schema::System {
            name.make_ascii_lowercase();
            system_locations.insert(location.parse().unwrap_or(usize::MAX));
        }
        let table = TableName { schema, name };
        let is_rival = |other: &&TableName| {
            other.schema == schema && other.name != table.name && other.name.eq_ignore_ascii_case(&table.name)
        };
        if let Some(other) = tables.iter().find(is_rival) {
            return usage(format!("one query can't name {other} and {table}, which differ only in case"));
        }
        tables.insert(table);
    }
    let mut text = text.to_owned();
    for location in system_locations.into_iter().rev() {
        let is_quoted = text.as_bytes().get(location) == Some(&b'"');
        let start = location + usize::from(is_quoted);
        let word = text.get(start..).and_then(|rest| rest.get(..Schema::System.name().len()));
        // DuckDB replaces unusual spaces before it counts bytes.
        if word.and_then(Schema::parse) != Some(Schema::System) {
            return usage("the query has unusual spaces, such as no-break spaces; replace them");
        }
        text.insert_str(start, "afdg_");
    }
    Ok((tables.into_iter().collect(), text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(cells: [&str; 4]) -> Row {
        cells.map(|cell| (!cell.is_empty()).then(|| cell.to_owned())).into()
    }

    #[test]
    fn a_file_may_come_from_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}select\r\n1").unwrap();
        assert_eq!(read(Some(&format!("@{}", file.path().display()))).unwrap(), "select\n1");
        assert!(read(Some("@/no/such/file")).unwrap_err().to_string().contains("/no/such/file"));
    }

    #[test]
    fn a_syntax_error_has_its_line_and_column() {
        let error = |cells| check_syntax("select 'é'\nfrm x y", row(cells)).unwrap_err().to_string();
        assert_eq!(error(["parser", "bad", "15", ""]), "the query is invalid in line 2, column 5: bad");
        assert_eq!(error(["", "", "", "0"]), "the query is empty");
        assert_eq!(error(["", "", "", "2"]), "the query has 2 statements; give one");
    }

    #[test]
    fn only_references_to_system_tables_are_renamed() {
        let references = [
            ["", "system", "Groups", "5"],
            ["", "SYSTEM", "groups", "22"],
            ["", "Topics", "t", "37"],
            ["", "", "c", "47"],
        ];
        let text = r#"from "system".Groups, SYSTEM.groups, Topics.t, c where 'system.x'"#;
        let (tables, text) = resolve(text, references.map(row).into()).unwrap();
        assert_eq!(tables, [TableName::new(Schema::Topics, "t"), TableName::new(Schema::System, "groups")]);
        assert_eq!(text, r#"from "afdg_system".Groups, afdg_SYSTEM.groups, Topics.t, c where 'system.x'"#);
    }

    #[test]
    fn names_that_would_select_a_wrong_table_are_refused() {
        for references in [
            vec![["", "topics", "a", "5"], ["", "topics", "A", "15"]],
            vec![["topics", "a", "b", "5"]],
            vec![["", "topics", "a\n.shell ls", "5"]],
            vec![["", "system", "groups", "4"]],
        ] {
            assert!(resolve("from system.groups", references.into_iter().map(row).collect()).is_err());
        }
    }
}
