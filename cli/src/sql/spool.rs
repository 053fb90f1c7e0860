//! The rows of a table on their way to DuckDB.
//!
//! The types of the columns are known only after the last row. So rows wait in a file, and are then written as JSON lines.

use super::{
    datum::{Datum, Entries},
    duckdb::{DuckDb, file_expression, quoted},
    name::TableName,
    shape::{Field, Shape},
};
use anyhow::Context;
use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufReader, BufWriter, Read, Seek, Write},
    path::Path,
};

/// The column that has all fields if a table has too many different ones.
const MAP_COLUMN: &str = "_fields";
/// The fixed column that makes a table keep the newest row of each `_key`, unless that row is a tombstone.
pub const TOMBSTONE_COLUMN: &str = "_tombstone";
/// DuckDB's default for the longest line.
const LINE_BYTES_DEFAULT: usize = 16 * 1024 * 1024;
/// Bounds the warnings about columns of mixed kinds.
const MIXED_COLUMNS_MAX: usize = 16;
const WRITE_FAILED: &str = "can't write a temporary file; set TMPDIR to a folder with free space";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    Replace,
    /// Replaces the table with one that takes [`Load::Append`].
    Begin,
    /// The table must have the same [`Spool::structure`].
    Append,
}

pub struct Spool {
    /// The columns that all rows have.
    fixed: Vec<Field>,
    /// The other columns.
    fields: Shape,
    /// Those of `fields` that are known without any row.
    declared: Shape,
    /// The columns of mixed kinds that a warning has named.
    mixed: BTreeSet<String>,
    file: BufWriter<File>,
    rows: u64,
}

impl Spool {
    pub fn new(folder: &Path, fixed: &[(&str, Shape)]) -> anyhow::Result<Self> {
        let fixed = fixed.iter().map(|(name, shape)| {
            let name = String::from(*name);
            Field { label: name.clone(), name, shape: shape.clone() }
        });
        let file = BufWriter::new(tempfile::tempfile_in(folder).context(WRITE_FAILED)?);
        let (fields, mixed) = (Shape::Object(Vec::new()), BTreeSet::new());
        Ok(Self { fixed: fixed.collect(), declared: fields.clone(), fields, mixed, file, rows: 0 })
    }

    /// Returns the number of rows that wait.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns `true` if only the fixed columns are known.
    pub fn lacks_fields(&self) -> bool {
        self.fields == Shape::Object(Vec::new())
    }

    /// Adds the fields of an object as columns, even if no row has them.
    pub fn add_columns(&mut self, shape: Shape) {
        self.declared.widen(shape.clone());
        self.fields.widen(shape);
    }

    /// Returns `false` if a field has another kind of value than its column from [`Self::add_columns`].
    pub fn admits(&self, fields: &[(String, Datum)]) -> bool {
        fields.iter().all(|(name, value)| self.declared.admits(name, value))
    }

    /// Returns a warning about the columns with values of different kinds. Names each column only once.
    pub fn take_warning(&mut self, table: &TableName) -> Option<String> {
        let mut new = Shape::Object(self.columns()).mixed_parts("");
        new.retain(|column| self.mixed.len() < MIXED_COLUMNS_MAX && self.mixed.insert(column.clone()));
        let example = new.first()?.replace("[]", "[-1]");
        Some(format!(
            "{table} has values of different kinds in {}. Such a column is JSON, so its numbers are compared as \
             texts; convert it, as in try_cast({example} as double)",
            new.join(", ")
        ))
    }

    pub fn sort_columns(&mut self) {
        if let Shape::Object(fields) = &mut self.fields {
            fields.sort_by(|a, b| a.name.cmp(&b.name));
        }
    }

    pub fn push(&mut self, fixed: Vec<Datum>, fields: Entries) -> anyhow::Result<()> {
        self.fields.widen(Shape::object(fields.iter().map(|(name, value)| (name.clone(), Shape::of(value)))));
        let encoded = postcard::to_stdvec(&(fixed, fields))?;
        self.file.write_all(&encoded.len().to_le_bytes()).context(WRITE_FAILED)?;
        self.file.write_all(&encoded).context(WRITE_FAILED)?;
        self.rows += 1;
        Ok(())
    }

    /// Drops the rows that wait, and keeps their columns.
    pub fn clear(&mut self) -> anyhow::Result<()> {
        self.file.rewind().context(WRITE_FAILED)?;
        self.file.get_ref().set_len(0)?;
        self.rows = 0;
        Ok(())
    }

    /// Returns the names and types of all columns.
    pub fn structure(&self) -> Datum {
        Shape::Object([self.fixed.clone(), self.columns()].concat()).structure()
    }

    /// Moves the rows that wait into a table.
    pub async fn load(&mut self, duckdb: &mut DuckDb, table: &TableName, load: Load) -> anyhow::Result<()> {
        let path = duckdb.folder().join("rows");
        let written = self.write_lines(&mut BufWriter::new(File::create(&path).context(WRITE_FAILED)?));
        let line_bytes = written.context(WRITE_FAILED)?.max(LINE_BYTES_DEFAULT);
        self.clear()?;
        let mut structure = Vec::new();
        self.structure().write_json(&mut structure)?;
        duckdb.set("structure", &structure).await?;
        let is_keyed = self.fixed.iter().any(|field| field.name == TOMBSTONE_COLUMN);
        for statement in statements(&table.in_duckdb(), load, is_keyed, line_bytes) {
            duckdb.execute(&statement).await.with_context(|| format!("can't load {table}"))?;
        }
        Ok(std::fs::remove_file(path)?)
    }

    fn columns(&self) -> Vec<Field> {
        let reserved: Vec<_> = self.fixed.iter().map(|field| field.name.as_str()).collect();
        self.fields.columns(&reserved, MAP_COLUMN)
    }

    /// Returns the size of the longest line.
    fn write_lines(&mut self, out: &mut dyn Write) -> anyhow::Result<usize> {
        let (fixed_shape, fields_shape) = (Shape::Object(self.fixed.clone()), Shape::Object(self.columns()));
        self.file.rewind()?;
        let mut file = BufReader::new(self.file.get_ref());
        let (mut encoded, mut line, mut line_bytes) = (Vec::new(), Vec::new(), 0_usize);
        for _ in 0..self.rows {
            let mut length = [0; size_of::<usize>()];
            file.read_exact(&mut length)?;
            encoded.resize(usize::from_le_bytes(length), 0);
            file.read_exact(&mut encoded)?;
            let (fixed, mut fields): (Vec<Datum>, Entries) = postcard::from_bytes(&encoded)?;
            if matches!(self.fields, Shape::Map(_)) {
                fields = vec![(MAP_COLUMN.to_owned(), Datum::Map(fields))];
            }
            // Fixed and other columns can have the same name, but not the same label. So two objects are joined.
            let fixed = self.fixed.iter().map(|field| field.name.clone()).zip(fixed).collect();
            line.clear();
            fixed_shape.write(&Datum::Object(fixed), &mut line)?;
            let joint = line.len() - 1;
            fields_shape.write(&Datum::Object(fields), &mut line)?;
            let needs_comma = joint > 1 && line.len() > joint + 3;
            line.splice(joint..joint + 2, needs_comma.then_some(b','));
            line.push(b'\n');
            line_bytes = line_bytes.max(line.len());
            out.write_all(&line)?;
        }
        out.flush()?;
        Ok(line_bytes)
    }
}

fn statements(table: &str, load: Load, is_keyed: bool, line_bytes: usize) -> Vec<String> {
    let all = format!(
        "SELECT unnest(from_json(json, getvariable('structure'))) \
         FROM read_ndjson_objects({}, maximum_object_size = {line_bytes})",
        file_expression("rows")
    );
    let last = format!(
        "FROM ({all}) QUALIFY row_number() OVER (PARTITION BY _key, _partition ORDER BY _offset DESC) = 1 OR _key IS NULL"
    );
    // After partitions were added, a key can be in several. Only the time orders these records.
    let newest = |source: &str| {
        format!(
            "SELECT * EXCLUDE ({TOMBSTONE_COLUMN}) FROM (FROM {source} QUALIFY row_number() \
             OVER (PARTITION BY _key ORDER BY _time DESC, {TOMBSTONE_COLUMN}, _partition) = 1 OR _key IS NULL) \
             WHERE NOT {TOMBSTONE_COLUMN}"
        )
    };
    // This table keeps each key's last record per partition, because a later round can bring an older record.
    let kept = quoted(table);
    match (load, is_keyed) {
        (Load::Replace | Load::Begin, false) => vec![format!("CREATE OR REPLACE TABLE {table} AS {all}")],
        (Load::Append, false) => vec![format!("INSERT INTO {table} {all}")],
        (Load::Replace, true) => {
            vec![format!("CREATE OR REPLACE TABLE {table} AS {}", newest(&format!("({last})")))]
        }
        (Load::Begin, true) => vec![
            format!("CREATE OR REPLACE TABLE {kept} AS {last}"),
            format!("CREATE OR REPLACE VIEW {table} AS {}", newest(&format!("main.{kept}"))),
        ],
        (Load::Append, true) => vec![
            format!(
                "DELETE FROM {kept} AS kept USING ({all}) AS later \
                 WHERE kept._key = later._key AND kept._partition = later._partition"
            ),
            format!("INSERT INTO {kept} {last}"),
        ],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(spool: &mut Spool) -> String {
        let mut out = Vec::new();
        spool.write_lines(&mut out).unwrap();
        spool.clear().unwrap();
        String::from_utf8(out).unwrap()
    }

    fn field(name: &str, value: Datum) -> Entries {
        vec![(name.to_owned(), value)]
    }

    #[test]
    fn rows_are_written_with_the_types_that_later_rows_need() {
        let mut spool = Spool::new(&std::env::temp_dir(), &[("key", Shape::Text)]).unwrap();
        let key = || vec![Datum::Text("k".to_owned())];
        spool.push(key(), Vec::new()).unwrap();
        assert!(spool.lacks_fields());
        spool.push(key(), field("key", Datum::Integer(1))).unwrap();
        spool.push(key(), field("key", Datum::Decimal("0.5".to_owned()))).unwrap();
        assert_eq!(
            lines(&mut spool),
            "{\"key\":\"k\"}\n{\"key\":\"k\",\"key_2\":\"1\"}\n{\"key\":\"k\",\"key_2\":\"0.5\"}\n"
        );
        spool.push(key(), field("key", Datum::Integer(2))).unwrap();
        assert_eq!(lines(&mut spool), "{\"key\":\"k\",\"key_2\":\"2\"}\n");
    }

    #[test]
    fn too_many_names_share_one_column() {
        let mut spool = Spool::new(&std::env::temp_dir(), &[]).unwrap();
        for number in 0..300 {
            spool.push(Vec::new(), field(&format!("n{number}"), Datum::Bool(true))).unwrap();
        }
        assert_eq!(spool.structure(), Datum::of_json(r#"{"_fields":"MAP(VARCHAR, BOOLEAN)"}"#).unwrap());
        assert!(lines(&mut spool).starts_with("{\"_fields\":{\"n0\":true}}\n"));
    }

    #[test]
    fn a_column_of_mixed_kinds_is_named_once() {
        let table = TableName { schema: crate::sql::name::Schema::Topics, name: "t".to_owned() };
        let mut spool = Spool::new(&std::env::temp_dir(), &[]).unwrap();
        spool.add_columns(Shape::object([("free".to_owned(), Shape::Json)]));
        let mut warning_after = |json: &str| {
            let Some(Datum::Object(fields)) = Datum::of_json(json) else { panic!("{json}") };
            spool.push(Vec::new(), fields).unwrap();
            spool.take_warning(&table)
        };
        assert_eq!(warning_after(r#"{"c":9,"d":[{"e":1}],"free":[1,"a"],"empty":{}}"#), None);
        let warning = warning_after(r#"{"c":"n/a","d":[{"e":true}],"free":1}"#).unwrap();
        assert!(warning.contains(" in c, d[].e. ") && warning.contains("try_cast(c as"), "{warning}");
        assert_eq!(warning_after(r#"{"c":100}"#), None);
    }
}
