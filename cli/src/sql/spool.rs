//! The rows of a table on their way to DuckDB.
//!
//! The types of the columns are known only after the last row. So rows wait in a file, and are then written as JSON lines.

use super::{
    cells::Cells,
    datum::{Datum, Entries},
    duckdb::{DuckDb, file_expression, quoted},
    inference::{Inference, Note, Typing},
    name::TableName,
    shape::{Field, Shape, are_alike},
    syntax::Names,
    tally::Tally,
    warnings::{Findings, Misfits, Source},
};
use anyhow::Context;
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io::{BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    path::Path,
    rc::Rc,
};

/// The fields of a value that is no object.
pub const VALUE_FIELD: &str = "_value";
pub const BYTES_FIELD: &str = "_value_base64";
/// The fixed column that makes a table keep the newest row of each `_key`, unless that row is a tombstone.
pub const TOMBSTONE_COLUMN: &str = "_tombstone";
/// DuckDB's default for the longest line.
const LINE_BYTES_DEFAULT: usize = 16 * 1024 * 1024;
const WRITE_FAILED: &str = "can't write a temporary file; set TMPDIR to a folder with free space";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    Replace,
    /// Replaces the table with one that takes [`Load::Append`].
    Begin,
    /// The table must have the same [`Spool::structure`].
    Append,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Row {
    /// The values of the fixed columns. The first is the key. For a record, the partition and the offset follow.
    pub fixed: Vec<Datum>,
    pub fields: Entries,
    /// Why the row lacks the fields that its source was meant to have.
    pub problem: Option<String>,
}

pub struct Spool {
    names: Rc<Names>,
    /// The columns that all rows have.
    fixed: Vec<Field>,
    /// The values of the other columns.
    tally: Tally,
    /// The columns of the messages that are known to occur.
    expected: Shape,
    /// The columns of the subscribers' requests, and their key fields.
    subscribed: (Shape, Vec<String>),
    /// The user's columns, which replace all but the fixed ones.
    declared: Option<Vec<Field>>,
    file: BufWriter<File>,
    rows: u64,
}

impl Spool {
    pub fn new(folder: &Path, fixed: &[(&str, Shape)], names: &Rc<Names>) -> anyhow::Result<Self> {
        let fixed = fixed.iter().map(|(name, shape)| Field::new(name, shape.clone())).collect();
        let file = BufWriter::new(tempfile::tempfile_in(folder).context(WRITE_FAILED)?);
        let (tally, expected, subscribed, declared) = Default::default();
        Ok(Self { names: Rc::clone(names), fixed, tally, expected, subscribed, declared, file, rows: 0 })
    }

    /// Returns the number of rows that wait.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns `true` if no value has had fields, and no message has told any.
    pub fn lacks_fields(&self) -> bool {
        let mut names = self.tally.fields.iter().map(|(name, _)| name.as_str());
        self.declared.is_none() && self.expected.fields().is_empty() && names.all(is_value_field)
    }

    /// Adds the fields of an object as columns, even if no row has them.
    pub fn add_columns(&mut self, shape: Shape) {
        self.expected.widen(shape);
    }

    /// Adds the request of a subscriber, for [`Typing::Subscribed`].
    pub fn add_request(&mut self, shape: Shape, key_field: Option<String>) {
        self.subscribed.0.widen(shape);
        self.subscribed.1.extend(key_field.filter(|name| !self.subscribed.1.contains(name)));
    }

    pub fn declare(&mut self, columns: Vec<Field>) {
        self.declared = Some(columns);
    }

    pub fn sort_columns(&mut self) {
        self.tally.fields.sort_by(|(one, _), (other, _)| one.cmp(other));
    }

    pub fn push(&mut self, row: &Row) -> anyhow::Result<()> {
        if self.declared.is_none() {
            self.tally.add_object(&row.fields, &self.names);
        }
        let encoded = postcard::to_vec(row)?;
        self.file.write_all(&encoded.len().to_le_bytes()).context(WRITE_FAILED)?;
        self.file.write_all(&encoded).context(WRITE_FAILED)?;
        self.rows += 1;
        Ok(())
    }

    /// Drops the rows that wait, and keeps what they have told about the columns.
    pub fn clear(&mut self) -> anyhow::Result<()> {
        self.file.rewind().context(WRITE_FAILED)?;
        self.file.get_ref().set_len(0)?;
        self.rows = 0;
        Ok(())
    }

    /// Prepares for all rows to be pushed again.
    pub fn begin_again(&mut self) -> anyhow::Result<()> {
        self.tally.forget_values();
        self.clear()
    }

    /// Returns the names and types of all columns.
    pub fn structure(&self, typing: Typing) -> Datum {
        Shape::Object([self.fixed.clone(), self.columns(typing).0].concat()).structure()
    }

    /// Returns the names of the fields that the query gets in place of others, if it spells both.
    pub fn confusions(&self) -> Vec<(String, String)> {
        let (mut open, mut found) = (vec![Shape::Object(self.columns(Typing::Lossless).0)], Vec::new());
        while let Some(shape) = open.pop() {
            let (fields, is_spelled) = (shape.fields(), |field: &Field| self.names.spells(&field.name));
            let has_rival = |field: &Field| {
                fields.iter().any(|other| is_spelled(other) && other.label.eq_ignore_ascii_case(&field.name))
            };
            let lost = fields
                .iter()
                .filter(|field| field.label != field.name && is_spelled(field) && has_rival(field));
            found.extend(lost.map(|field| (field.name.clone(), field.label.clone())));
            match shape {
                Shape::List(part) | Shape::Map(part) => open.push(*part),
                Shape::Object(fields) => open.extend(fields.into_iter().map(|field| field.shape)),
                _ => {}
            }
        }
        found
    }

    /// Copies the rows that wait into a table.
    pub async fn load(
        &mut self,
        duckdb: &mut DuckDb,
        table: &TableName,
        load: Load,
        typing: Typing,
    ) -> anyhow::Result<Findings> {
        let path = duckdb.folder().join("rows");
        let written =
            self.write_lines(typing, &mut BufWriter::new(File::create(&path).context(WRITE_FAILED)?));
        let (findings, line_bytes) = written.context(WRITE_FAILED)?;
        duckdb.set("structure", self.structure(typing).to_json().as_bytes()).await?;
        let is_keyed = self.fixed.iter().any(|field| field.name == TOMBSTONE_COLUMN);
        for statement in statements(&table.in_duckdb(), load, is_keyed, line_bytes.max(LINE_BYTES_DEFAULT)) {
            duckdb.execute(&statement).await.with_context(|| format!("can't load {table}"))?;
        }
        std::fs::remove_file(path)?;
        Ok(findings)
    }

    fn columns(&self, typing: Typing) -> (Vec<Field>, Vec<Note>) {
        if let Some(declared) = &self.declared {
            return (declared.clone(), Vec::new());
        }
        let mut expected = self.expected.clone();
        // An empty table has no answer that a subscriber could change.
        if typing == Typing::Subscribed || self.tally.objects == 0 {
            expected.widen(self.subscribed.0.clone());
        }
        let reserved: Vec<_> = self.fixed.iter().map(|field| field.name.as_str()).collect();
        let mut inference = Inference { names: &self.names, typing, notes: Vec::new() };
        (inference.columns(&self.tally, &expected, &reserved), inference.notes)
    }

    /// Also returns the size of the longest line.
    fn write_lines(&mut self, typing: Typing, out: &mut dyn Write) -> anyhow::Result<(Findings, usize)> {
        let ((columns, notes), mut misfits) = (self.columns(typing), Misfits::default());
        let wants_fields = columns.iter().any(|column| !is_value_field(&column.name));
        let key_fields = if typing == Typing::Subscribed && self.declared.is_none() {
            self.subscribed.1.as_slice()
        } else {
            &[]
        };
        self.file.rewind()?;
        let mut file = BufReader::new(self.file.get_ref());
        let (mut encoded, mut line, mut line_bytes) = (Vec::new(), Vec::new(), 0_usize);
        for _ in 0..self.rows {
            let mut length = [0; size_of::<usize>()];
            file.read_exact(&mut length)?;
            encoded.resize(usize::from_le_bytes(length), 0);
            file.read_exact(&mut encoded)?;
            let Row { fixed, mut fields, mut problem } = postcard::from_bytes(&encoded)?;
            if wants_fields && matches!(fields.as_slice(), [(name, _)] if is_value_field(name)) {
                problem.get_or_insert_with(|| "its value is no JSON object or known message".to_owned());
            }
            key_fields.iter().for_each(|name| fill_key(&mut fields, name, fixed.first()));
            // Fixed and other columns can have the same name, but not the same label. So two objects are joined.
            let fixed: Entries = self.fixed.iter().map(|field| field.name.clone()).zip(fixed).collect();
            let mut cells = Cells::default();
            line.clear();
            cells.write_object(&self.fixed, &fixed, &mut line)?;
            let joint = line.len() - 1;
            cells.write_object(&columns, &fields, &mut line)?;
            let needs_comma = joint > 1 && line.len() > joint + 3;
            line.splice(joint..joint + 2, needs_comma.then_some(b','));
            line.push(b'\n');
            line_bytes = line_bytes.max(line.len());
            out.write_all(&line)?;
            if let Some(problem) = problem.or(cells.into_misfit()) {
                misfits.add(Misfits::of(source_of(&fixed), problem));
            }
        }
        out.flush()?;
        self.file.seek(SeekFrom::End(0))?;
        Ok((Findings { misfits, notes }, line_bytes))
    }
}

/// Returns the first typing after `failed` that changes a column of these tables.
pub fn next_typing<'a>(spools: impl Iterator<Item = &'a Spool> + Clone, failed: Typing) -> Option<Typing> {
    let structures = |typing| spools.clone().map(|spool| spool.structure(typing)).collect::<Vec<_>>();
    let tried: Vec<_> = Typing::ALL.into_iter().filter(|typing| *typing <= failed).map(structures).collect();
    Typing::ALL.into_iter().find(|typing| *typing > failed && !tried.contains(&structures(*typing)))
}

fn is_value_field(name: &str) -> bool {
    [VALUE_FIELD, BYTES_FIELD].contains(&name)
}

/// Puts the record's key into the empty key field of a request, as subscriptions do.
pub fn fill_key(fields: &mut Entries, name: &str, key: Option<&Datum>) {
    let is_given = |(known, value): &(String, Datum)| {
        are_alike(known, name) && ![Datum::Null, Datum::Text(String::new())].contains(value)
    };
    if let Some(key) = key.filter(|key| **key != Datum::Null && !fields.iter().any(is_given)) {
        match fields.iter_mut().find(|(known, _)| known == name) {
            Some((_, value)) => *value = key.clone(),
            None => fields.push((name.to_owned(), key.clone())),
        }
    }
}

fn source_of(fixed: &Entries) -> Source {
    match fixed.as_slice() {
        [_, (_, Datum::Integer(partition)), (_, Datum::Integer(offset)), ..] => {
            Source::Record { partition: *partition as u32, offset: *offset as u64 }
        }
        [(_, Datum::Text(key)), ..] => Source::Agent(key.clone()),
        _ => Source::Agent(String::new()),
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

    fn spool(names: &[&str], rows: &[&str]) -> Spool {
        let mut spool =
            Spool::new(&std::env::temp_dir(), &[("key", Shape::Text)], &Names::example(names).into())
                .unwrap();
        rows.iter().for_each(|json| push(&mut spool, json));
        spool
    }

    fn push(spool: &mut Spool, json: &str) {
        let Some(Datum::Object(fields)) = Datum::of_json(json) else { panic!("{json}") };
        spool.push(&Row { fixed: vec![Datum::Text("k".to_owned())], fields, problem: None }).unwrap();
    }

    fn lines(spool: &mut Spool, typing: Typing) -> String {
        let mut out = Vec::new();
        spool.write_lines(typing, &mut out).unwrap();
        String::from_utf8(out).unwrap().replace('"', "").replace('\n', " ")
    }

    #[test]
    fn rows_are_written_with_the_types_that_later_rows_need() {
        let mut spool = spool(&[], &["{}"]);
        assert!(spool.lacks_fields());
        assert_eq!(lines(&mut spool, Typing::Lossless), "{key:k} ");
        push(&mut spool, r#"{"key":1}"#);
        push(&mut spool, r#"{"key":0.5}"#);
        assert_eq!(lines(&mut spool, Typing::Lossless), "{key:k} {key:k,key_2:1} {key:k,key_2:0.5} ");
    }

    #[test]
    fn a_subscriber_counts_only_in_the_last_typing() {
        let mut spool = spool(&["customer"], &[r#"{"totalCents":"30"}"#, r#"{"totalCents":null}"#]);
        let request = [("customer".to_owned(), Shape::Text), ("total_cents".to_owned(), Shape::Integer)];
        spool.add_request(Shape::object(request), Some("customer".to_owned()));
        assert_eq!(lines(&mut spool, Typing::Lossless), "{key:k,totalCents:30} {key:k,totalCents:null} ");
        assert_eq!(next_typing([&spool].into_iter(), Typing::Lossless), Some(Typing::Subscribed));
        assert_eq!(
            lines(&mut spool, Typing::Subscribed),
            "{key:k,customer:k,total_cents:30} {key:k,customer:k,total_cents:null} "
        );
    }

    #[test]
    fn two_spellings_in_one_query_are_a_confusion() {
        let rows = [r#"{"u":[{"Age":1,"age":2}]}"#];
        assert_eq!(spool(&["Age"], &rows).confusions(), []);
        assert_eq!(spool(&["Age", "age"], &rows).confusions(), [("Age".to_owned(), "Age_2".to_owned())]);
    }
}
