//! Chooses the columns of a table from all of its values, and from the names in the query.
//!
//! DuckDB's own inference looks at a sample, rounds decimals, and takes some texts for dates.

use super::{
    duckdb::quoted,
    shape::{Field, Shape, are_alike},
    syntax::Names,
    tally::{FIELDS_MAX, Tally},
};
use std::collections::BTreeSet;

/// The map of all fields, in an object that has too many different ones.
const MAP_FIELD: &str = "_fields";
/// Deeper parts of a column are JSON, unless the query names them.
const DEPTH_MAX: usize = 16;

/// A rule for choosing the types of columns. If a query fails on a type, it runs again with the next rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Typing {
    /// Every value is kept, and a column of several kinds is JSON.
    #[default]
    Lossless,
    /// Such a column has its most frequent kind, if the query names it.
    Frequent,
    /// It has numbers if there are any, and so has a column of nulls or of numbers in quotes.
    Numeric,
    /// Like `Frequent`, with the fields of the subscribers' requests. It is last, so that a subscriber changes no answer.
    Subscribed,
}

impl Typing {
    pub const ALL: [Self; 4] = [Self::Lossless, Self::Frequent, Self::Numeric, Self::Subscribed];
}

/// The reason for a warning about a column.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// The column is JSON.
    Mixed(String),
    SpelledNumbers(String),
    /// The path and the name of a field, and its label.
    Renamed(String, String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Bool,
    Text,
    List,
    Object,
    Number,
}

/// A part of a column.
#[derive(Clone, Copy)]
struct Part<'a> {
    /// The name of the innermost field.
    name: &'a str,
    path: &'a str,
    depth: usize,
}

pub struct Inference<'a> {
    pub names: &'a Names,
    pub typing: Typing,
    pub notes: Vec<Note>,
}

impl Inference<'_> {
    /// Returns the columns for the rows of a table. Those of `expected` exist even without values, and decide their kinds.
    pub fn columns(&mut self, rows: &Tally, expected: &Shape, reserved: &[&str]) -> Vec<Field> {
        let mut columns = self.fields(rows, expected, reserved, Part { name: "", path: "", depth: 0 });
        columns.iter_mut().for_each(|column| self.narrow(&mut column.shape));
        columns
    }

    fn fields(&mut self, tally: &Tally, expected: &Shape, reserved: &[&str], at: Part<'_>) -> Vec<Field> {
        let mut parts: Vec<_> = expected
            .fields()
            .iter()
            .map(|field| (field.name.as_str(), &field.shape, Tally::default()))
            .collect();
        let declared = parts.len();
        for (name, values) in
            tally.fields.iter().filter(|(name, _)| tally.others.is_none() || self.names.has(name))
        {
            let find =
                |test: &dyn Fn(&str) -> bool| parts[..declared].iter().position(|(known, ..)| test(known));
            match find(&|known| known == name).or_else(|| find(&|known| are_alike(known, name))) {
                Some(index) => parts[index].2.merge(values, self.names),
                None => parts.push((name, &Shape::Unknown, values.clone())),
            }
        }
        let mut fields: Vec<_> = parts.iter().map(|(name, ..)| Field::new(name, Shape::Unknown)).collect();
        if tally.others.is_some() {
            fields.push(Field { has_all: true, ..Field::new(MAP_FIELD, Shape::Unknown) });
        }
        assign_labels(&mut fields, reserved, self.names);
        let prefix = if at.path.is_empty() { String::new() } else { format!("{}.", at.path) };
        for (index, field) in fields.iter_mut().enumerate() {
            let path = format!("{prefix}{}", field.label);
            let at = Part { name: &field.label, path: &path, depth: at.depth + 1 };
            field.shape = match parts.get(index) {
                Some((_, expected, values)) => self.shape(values, expected, at),
                None if self.names.has(MAP_FIELD) => self.map(tally, &Shape::Unknown, at),
                None => Inference { notes: Vec::new(), ..*self }.map(tally, &Shape::Unknown, at),
            };
            if field.label != plain_label(&field.name) {
                self.notes
                    .push(Note::Renamed(format!("{prefix}{}", quoted(&plain_label(&field.name))), path));
            }
        }
        fields
    }

    fn shape(&mut self, tally: &Tally, expected: &Shape, at: Part<'_>) -> Shape {
        let mut numbers = tally.numbers.clone();
        numbers.merge(&tally.spelled_numbers);
        let kind = match (expected, self.kind(tally, at)) {
            (number, _) if number.is_number() => {
                let mut shape = numbers.shape();
                shape.widen(number.clone());
                return shape;
            }
            (Shape::Bool | Shape::Text | Shape::Time | Shape::ZonedTime | Shape::Json, _) => {
                return expected.clone();
            }
            // The JSON of a wrapper or a union may differ from its message.
            (Shape::List(_), Err(Shape::Unknown)) => Kind::List,
            (Shape::Object(_) | Shape::Map(_), Err(Shape::Unknown)) => Kind::Object,
            (_, Ok(kind)) => kind,
            (_, Err(Shape::Unknown)) if self.typing == Typing::Numeric && self.names.has(at.name) => {
                return Shape::Integer;
            }
            (_, Err(shape)) => {
                self.notes.extend((shape == Shape::Mixed).then(|| Note::Mixed(at.path.to_owned())));
                return shape;
            }
        };
        let shape = match kind {
            Kind::Bool => Shape::Bool,
            Kind::Number => {
                self.notes.extend(
                    (tally.spelled_numbers.count > 0).then(|| Note::SpelledNumbers(at.path.to_owned())),
                );
                numbers.shape()
            }
            Kind::Text => tally.text_shape.clone(),
            Kind::List => {
                let expected = if let Shape::List(item) = expected { item } else { &Shape::Unknown };
                Shape::List(Box::new(self.items(
                    tally.items.as_deref().unwrap_or(&Tally::default()),
                    expected,
                    at,
                )))
            }
            Kind::Object => self.object(tally, expected, at),
        };
        if at.depth > DEPTH_MAX && !self.is_named_within(&shape) && !self.names.has(at.name) {
            Shape::Json
        } else {
            shape
        }
    }

    /// Returns the kind that a part gets, or its shape if it has none or several.
    fn kind(&self, tally: &Tally, at: Part<'_>) -> Result<Kind, Shape> {
        let wants_numbers = self.typing == Typing::Numeric && self.names.has(at.name);
        let has_numbers =
            tally.numbers.count > 0 || (wants_numbers && tally.spelled_numbers.count == tally.texts);
        let spelled = if has_numbers { tally.spelled_numbers.count } else { 0 };
        // Among equally frequent kinds, the last one wins.
        let counts = [
            (Kind::Bool, tally.bools),
            (Kind::Text, tally.texts - spelled),
            (Kind::List, tally.lists),
            (Kind::Object, tally.objects),
            (Kind::Number, tally.numbers.count + spelled),
        ];
        let present = counts.into_iter().filter(|(_, count)| *count > 0);
        let (frequent, _) = present.clone().max_by_key(|(_, count)| *count).ok_or(Shape::Unknown)?;
        match self.typing {
            _ if present.count() == 1 => Ok(frequent),
            _ if frequent == Kind::Number && self.names.compares(at.name) => Ok(frequent),
            _ if !self.names.has(at.name) => Err(Shape::Mixed),
            Typing::Lossless => Err(Shape::Mixed),
            Typing::Numeric if tally.numbers.count > 0 => Ok(Kind::Number),
            Typing::Frequent | Typing::Numeric | Typing::Subscribed => Ok(frequent),
        }
    }

    fn object(&mut self, tally: &Tally, expected: &Shape, at: Part<'_>) -> Shape {
        let is_wide = tally.others.is_some();
        if let Shape::Map(value) = expected {
            return self.map(tally, value, at);
        }
        // In a map of JSON, the fields that the query names would lose their types.
        let has_named = tally.fields.iter().any(|(name, _)| self.names.has(name));
        let mut probe = Inference { names: self.names, typing: Typing::Lossless, notes: Vec::new() };
        let is_uniform = |probe: &mut Inference<'_>| {
            probe.map(tally, &Shape::Unknown, Part { name: "", ..at });
            probe.notes.is_empty()
        };
        if is_wide && (!has_named || is_uniform(&mut probe)) {
            return self.map(tally, &Shape::Unknown, at);
        }
        let fields = self.fields(tally, expected, &[], at);
        if fields.is_empty() { Shape::Json } else { Shape::Object(fields) }
    }

    fn map(&mut self, tally: &Tally, expected: &Shape, at: Part<'_>) -> Shape {
        let mut values = tally.others.as_deref().cloned().unwrap_or_default();
        tally.fields.iter().for_each(|(_, field)| values.merge(field, self.names));
        Shape::Map(Box::new(self.items(&values, expected, at)))
    }

    fn items(&mut self, tally: &Tally, expected: &Shape, at: Part<'_>) -> Shape {
        self.shape(tally, expected, Part { path: &format!("{}[]", at.path), depth: at.depth + 1, ..at })
    }

    /// Turns the parts of a wide column into JSON, except those that lead to a field that the query names.
    fn narrow(&self, shape: &mut Shape) {
        if shape.leaves() <= FIELDS_MAX {
            return;
        }
        match shape {
            _ if !self.is_named_within(shape) => *shape = Shape::Json,
            Shape::List(part) | Shape::Map(part) => self.narrow(part),
            Shape::Object(fields) => {
                for Field { label, shape, .. } in fields {
                    match self.names.has(label) || self.is_named_within(shape) {
                        true => self.narrow(shape),
                        false if shape.leaves() > 1 => *shape = Shape::Json,
                        false => {}
                    }
                }
            }
            _ => {}
        }
    }

    fn is_named_within(&self, shape: &Shape) -> bool {
        shape.has_field(&|field| self.names.has(&field.label))
    }
}

/// The map of the entities `bidder/ann` and `bidder/bob` has the name `bidder/`.
fn plain_label(name: &str) -> String {
    let name = name.strip_suffix('/').unwrap_or(name);
    if name.is_empty() { "_".to_owned() } else { name.replace(char::is_control, "_") }
}

/// Gives the fields labels that differ from each other and from `reserved` in more than case.
///
/// The labels don't depend on the order of the fields. The spelling in the query stays, or else the one in lower case. Its
/// rivals get `_2`, `_3` and so on.
fn assign_labels(fields: &mut [Field], reserved: &[&str], names: &Names) {
    fields.iter_mut().for_each(|field| field.label = plain_label(&field.name));
    let mut taken: BTreeSet<String> = reserved.iter().map(|name| name.to_ascii_lowercase()).collect();
    let mut rivals: Vec<&mut Field> = fields.iter_mut().collect();
    let rank = |field: &Field| (field.label != field.name, !names.spells(&field.name));
    rivals.sort_by(|a, b| rank(a).cmp(&rank(b)).then_with(|| b.name.cmp(&a.name)));
    rivals.retain(|field| !taken.insert(field.label.to_ascii_lowercase()));
    for field in rivals {
        let mut numbered = (2_u32..).map(|number| format!("{}_{number}", field.label));
        let label = numbered.find(|label| taken.insert(label.to_ascii_lowercase()));
        field.label = label.unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::datum::Datum;

    /// Returns the type of a table with these rows, for a query with these names.
    fn table(rows: &[&str], names: &[&str], typing: Typing) -> (String, Vec<Note>) {
        let (names, mut tally) = (Names::example(names), Tally::default());
        rows.iter().for_each(|row| tally.add(&Datum::of_json(row).unwrap(), &names));
        let mut inference = Inference { names: &names, typing, notes: Vec::new() };
        let columns = inference.columns(&tally, &Shape::Unknown, &["key"]);
        (Shape::Object(columns).type_name().replace('"', ""), inference.notes)
    }

    fn lossless(rows: &[&str], names: &[&str]) -> String {
        table(rows, names, Typing::Lossless).0
    }

    #[test]
    fn a_column_fits_all_of_its_values() {
        let rows = [
            r#"{"a":1,"b":1,"c":1,"d":[],"e":{},"f":null,"id":1,"v":1,"long":1.5}"#,
            r#"{"a":2.50,"b":18446744073709551615,"c":"x","d":[{"g":true}],"id":3.0,"v":"5","long":0.30000000000000004}"#,
        ];
        let (columns, notes) = table(&rows, &[], Typing::Lossless);
        assert_eq!(
            columns,
            "STRUCT(a DECIMAL(38,2), b HUGEINT, c JSON, d STRUCT(g BOOLEAN)[], e JSON, f VARCHAR, id BIGINT, v BIGINT, long DOUBLE)"
        );
        assert_eq!(notes, [Note::Mixed("c".into()), Note::SpelledNumbers("v".into())]);
    }

    #[test]
    fn later_typings_change_only_the_columns_that_the_query_names() {
        let rows =
            [r#"{"a":1,"b":"x","c":1,"d":null}"#, r#"{"a":2,"b":"y","c":"z"}"#, r#"{"a":"n/a","b":3}"#];
        let columns = |typing| table(&rows, &["a", "b", "d"], typing).0;
        assert_eq!(columns(Typing::Frequent), "STRUCT(a BIGINT, b VARCHAR, c JSON, d VARCHAR)");
        assert_eq!(columns(Typing::Numeric), "STRUCT(a BIGINT, b BIGINT, c JSON, d BIGINT)");
    }

    #[test]
    fn the_spelling_of_the_query_keeps_a_name_that_duckdb_would_confuse() {
        let row = r#"{"ID":1,"id":2,"Id":3,"id_2":4,"Key":5,"":6,"a\u0000":7,"id/":8}"#;
        let labels = |names| lossless(&[row], names).replace(" BIGINT", "");
        assert_eq!(labels(&[]), "STRUCT(ID_4, id, Id_3, id_2, Key_2, _, a_, id_5)");
        assert_eq!(labels(&["ID"]), "STRUCT(ID, id_3, Id_4, id_2, Key_2, _, a_, id_5)");
    }

    #[test]
    fn an_object_with_many_names_is_a_map_but_keeps_the_types_of_named_fields() {
        let members =
            |value: &str| (0..300).map(|n| format!(r#""n{n}":{value}"#)).collect::<Vec<_>>().join(",");
        let uniform = format!(r#"{{"m":{{{}}}}}"#, members(r#"{"a":1}"#));
        assert_eq!(lossless(&[&uniform], &["n7"]), "STRUCT(m MAP(VARCHAR, STRUCT(a BIGINT)))");
        let mixed = format!(r#"{{{},"age":9}}"#, members("true"));
        assert_eq!(lossless(&[&mixed], &["age"]), "STRUCT(age BIGINT, _fields MAP(VARCHAR, JSON))");
        let nested = format!(r#"{{"u":{mixed}}}"#);
        assert_eq!(lossless(&[&nested], &[]), "STRUCT(u MAP(VARCHAR, JSON))");
        assert_eq!(
            lossless(&[&nested], &["age"]),
            "STRUCT(u STRUCT(age BIGINT, _fields MAP(VARCHAR, JSON)))"
        );
    }

    #[test]
    fn wide_and_deep_parts_are_json_unless_the_query_names_them() {
        let half = (0..200).map(|n| format!(r#""n{n}":1"#)).collect::<Vec<_>>().join(",");
        let wide = format!(r#"{{"u":{{"age":9,"a":{{{half}}},"b":{{{half}}}}}}}"#);
        assert_eq!(lossless(&[&wide], &["u"]), "STRUCT(u JSON)");
        assert_eq!(lossless(&[&wide], &["u", "age"]), "STRUCT(u STRUCT(age BIGINT, a JSON, b JSON))");
        let deep = format!(r#"{{"a":{}{{"age":1}}{}}}"#, "[".repeat(30), "]".repeat(30));
        assert_eq!(lossless(&[&deep], &[]), format!("STRUCT(a JSON{})", "[]".repeat(DEPTH_MAX)));
        assert_eq!(lossless(&[&deep], &["age"]), format!("STRUCT(a STRUCT(age BIGINT){})", "[]".repeat(30)));
    }
}
