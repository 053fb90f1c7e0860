//! The type of a column, inferred from all of its values.
//!
//! DuckDB's own inference looks at a sample, rounds decimals, takes some texts for dates, and fails on names that differ
//! only in case.

use super::{
    datum::{Datum, write_all, write_name},
    duckdb::quoted,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    mem,
};

/// An object with more names is a map. A column with more scalar parts is JSON.
const FIELDS_MAX: usize = 256;
/// Deeper parts of a column are JSON.
const DEPTH_MAX: usize = 16;
/// A number with more digits after the point is probably a float. As decimals, their products would overflow.
const SCALE_MAX: usize = 9;

#[derive(Clone, Debug, Default, PartialEq)]
pub enum Shape {
    /// All values are null.
    #[default]
    Unknown,
    Bool,
    Integer,
    /// Integers that need more than 64 bits.
    Wide,
    /// With the number of digits after the point.
    Decimal(usize),
    Float,
    Text,
    Time,
    ZonedTime,
    List(Box<Shape>),
    Object(Vec<Field>),
    Map(Box<Shape>),
    /// Values that are declared as JSON, or that DuckDB can't represent otherwise.
    Json,
    /// Values of different kinds, which also become JSON.
    Mixed,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    pub name: String,
    /// The name in DuckDB. Empty before [`Shape::columns`].
    pub label: String,
    pub shape: Shape,
}

impl Shape {
    pub fn of(datum: &Datum) -> Self {
        match datum {
            Datum::Null => Self::Unknown,
            Datum::Bool(_) => Self::Bool,
            Datum::Integer(number) if i64::try_from(*number).is_ok() => Self::Integer,
            Datum::Integer(_) => Self::Wide,
            Datum::Decimal(digits) => {
                let scale = digits.split_once('.').map_or(0, |(_, rest)| rest.len());
                if scale > SCALE_MAX { Self::Float } else { Self::Decimal(scale) }
            }
            Datum::Float(_) => Self::Float,
            Datum::Text(_) => Self::Text,
            Datum::Time(_) => Self::Time,
            Datum::ZonedTime(_) => Self::ZonedTime,
            Datum::List(items) => Self::List(Box::new(Self::common(items.iter().map(Self::of)))),
            Datum::Object(entries) => {
                Self::object(entries.iter().map(|(name, value)| (name.clone(), Self::of(value))))
            }
            Datum::Map(entries) => {
                Self::Map(Box::new(Self::common(entries.iter().map(|(_, value)| Self::of(value)))))
            }
            Datum::Item(item) => Self::of(&Datum::of_item(item)),
            Datum::Packed(packed) => Self::of(&Datum::of_packed(packed)),
        }
    }

    pub fn object(fields: impl IntoIterator<Item = (String, Self)>) -> Self {
        fields
            .into_iter()
            .fold(Self::Object(Vec::new()), |object, (name, shape)| object.with_field(name, shape))
    }

    /// Widens the shape, so that it also fits the values of `other`.
    pub fn widen(&mut self, other: Self) {
        *self = mem::take(self).merged(other);
    }

    /// Returns `false` if the value would give a field of this object values of different kinds.
    pub fn admits(&self, name: &str, value: &Datum) -> bool {
        let Self::Object(fields) = self else { return true };
        fields.iter().find(|field| field.name == name).is_none_or(|field| {
            field.shape.clone().merged(Self::of(value)).mixed_parts("").len()
                <= field.shape.mixed_parts("").len()
        })
    }

    /// Returns the labels of the parts that have values of different kinds, each after `path`.
    pub fn mixed_parts(&self, path: &str) -> Vec<String> {
        match self {
            Self::Mixed => vec![path.to_owned()],
            Self::List(part) | Self::Map(part) => part.mixed_parts(&format!("{path}[]")),
            Self::Object(fields) => {
                let dot = if path.is_empty() { "" } else { "." };
                fields
                    .iter()
                    .flat_map(|field| field.shape.mixed_parts(&format!("{path}{dot}{}", field.label)))
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the columns of a table whose rows have this shape. A map becomes the one column `map_name`.
    pub fn columns(&self, reserved: &[&str], map_name: &str) -> Vec<Field> {
        let mut columns = match self {
            Self::Object(fields) => fields.clone(),
            other => vec![Field { name: map_name.to_owned(), label: String::new(), shape: other.clone() }],
        };
        assign_labels(&mut columns, reserved);
        for column in &mut columns {
            if column.shape.finish(0) > FIELDS_MAX {
                column.shape = Self::Json;
            }
        }
        columns
    }

    /// Returns the type as DuckDB's `from_json` takes it.
    pub fn structure(&self) -> Datum {
        match self {
            Self::List(item) => Datum::List(vec![item.structure()]),
            Self::Object(fields) => Datum::Object(
                fields.iter().map(|field| (field.label.clone(), field.shape.structure())).collect(),
            ),
            other => Datum::Text(other.type_name()),
        }
    }

    /// Writes a value of this shape as the JSON from which `from_json` restores it exactly.
    pub fn write(&self, datum: &Datum, out: &mut Vec<u8>) -> io::Result<()> {
        match (self, datum) {
            (_, Datum::Item(item)) => self.write(&Datum::of_item(item), out),
            (_, Datum::Packed(packed)) => self.write(&Datum::of_packed(packed), out),
            // DuckDB would parse a number as a float first.
            (Self::Wide | Self::Decimal(_), Datum::Integer(number)) => write!(out, "\"{number}\""),
            (Self::Decimal(_), Datum::Decimal(digits)) => write!(out, "\"{digits}\""),
            (Self::List(shape), Datum::List(items)) => {
                write_all(*b"[]", items, out, |item, out| shape.write(item, out))
            }
            (Self::Object(fields), Datum::Object(entries)) => {
                let present = fields.iter().filter_map(|field| {
                    Some((field, entries.iter().rfind(|(name, _)| *name == field.name)?))
                });
                write_all(*b"{}", present, out, |(field, (_, value)), out| {
                    write_name(&field.label, out)?;
                    field.shape.write(value, out)
                })
            }
            (Self::Map(shape), Datum::Object(entries) | Datum::Map(entries)) => {
                let unique: BTreeMap<_, _> = entries.iter().map(|(name, value)| (name, value)).collect();
                write_all(*b"{}", unique, out, |(name, value), out| {
                    write_name(name, out)?;
                    shape.write(value, out)
                })
            }
            _ => datum.write_json(out),
        }
    }

    fn common(shapes: impl Iterator<Item = Self>) -> Self {
        shapes.fold(Self::Unknown, Self::merged)
    }

    fn merged(self, other: Self) -> Self {
        use Shape::{
            Decimal, Float, Integer, Json, List, Map, Mixed, Object, Text, Time, Unknown, Wide, ZonedTime,
        };
        match (self, other) {
            (Unknown, shape) | (shape, Unknown) => shape,
            (List(one), List(other)) => List(Box::new(Self::merged(*one, *other))),
            (Map(one), Map(other)) => Map(Box::new(Self::merged(*one, *other))),
            (object @ (Object(_) | Map(_)), Object(fields)) | (Object(fields), object @ Map(_)) => {
                fields.into_iter().fold(object, |object, field| object.with_field(field.name, field.shape))
            }
            (Integer, Wide) | (Wide, Integer) => Wide,
            (Decimal(one), Decimal(other)) => Decimal(one.max(other)),
            (Integer, Decimal(scale)) | (Decimal(scale), Integer) => Decimal(scale),
            (Integer | Decimal(_), Float) | (Float, Integer | Decimal(_)) => Float,
            (Text, Time | ZonedTime) | (Time | ZonedTime, Text) => Text,
            (one, other) if one == other => one,
            (Json, _) | (_, Json) => Json,
            _ => Mixed,
        }
    }

    fn with_field(self, name: String, shape: Self) -> Self {
        match self {
            Self::Object(mut fields) => {
                match fields.iter().position(|field| field.name == name) {
                    Some(index) => fields[index].shape.widen(shape),
                    None => fields.push(Field { name, label: String::new(), shape }),
                }
                if fields.len() <= FIELDS_MAX {
                    return Self::Object(fields);
                }
                Self::Map(Box::new(Self::common(fields.into_iter().map(|field| field.shape))))
            }
            Self::Map(value) => Self::Map(Box::new(Self::merged(*value, shape))),
            other => other,
        }
    }

    /// Labels all fields, and replaces the parts that DuckDB can't represent. Returns the number of scalar parts.
    fn finish(&mut self, depth: usize) -> usize {
        if depth == DEPTH_MAX || matches!(&*self, Self::Object(fields) if fields.is_empty()) {
            *self = Self::Json;
        }
        match self {
            Self::List(part) | Self::Map(part) => part.finish(depth + 1),
            Self::Object(fields) => {
                assign_labels(fields, &[]);
                fields.iter_mut().map(|field| field.shape.finish(depth + 1)).sum()
            }
            _ => 1,
        }
    }

    /// A structure has no notation for maps. So the fields within a map are quoted in the name of its type.
    fn type_name(&self) -> String {
        match self {
            Self::Bool => "BOOLEAN".to_owned(),
            Self::Integer => "BIGINT".to_owned(),
            Self::Wide => "HUGEINT".to_owned(),
            Self::Decimal(scale) => format!("DECIMAL(38,{scale})"),
            Self::Float => "DOUBLE".to_owned(),
            Self::Unknown | Self::Text => "VARCHAR".to_owned(),
            Self::Time => "TIMESTAMP".to_owned(),
            Self::ZonedTime => "TIMESTAMPTZ".to_owned(),
            Self::Json | Self::Mixed => "JSON".to_owned(),
            Self::List(item) => format!("{}[]", item.type_name()),
            Self::Map(value) => format!("MAP(VARCHAR, {})", value.type_name()),
            Self::Object(fields) => {
                let field = |field: &Field| format!("{} {}", quoted(&field.label), field.shape.type_name());
                format!("STRUCT({})", fields.iter().map(field).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

/// Gives the fields labels that differ from each other and from `reserved` in more than case.
///
/// The labels don't depend on the order of the fields. A name in lower case stays, and its rivals get `_2`, `_3` and so on.
fn assign_labels(fields: &mut [Field], reserved: &[&str]) {
    for field in fields.iter_mut() {
        // The map of the entities `bidder/ann` and `bidder/bob` has the name `bidder/`.
        let name = field.name.strip_suffix('/').unwrap_or(&field.name);
        field.label = if name.is_empty() { "_".to_owned() } else { name.replace(char::is_control, "_") };
    }
    let mut taken: BTreeSet<String> = reserved.iter().map(|name| name.to_ascii_lowercase()).collect();
    let mut rivals: Vec<&mut Field> = fields.iter_mut().collect();
    rivals.sort_by(|a, b| (a.label != a.name).cmp(&(b.label != b.name)).then_with(|| b.name.cmp(&a.name)));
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

    /// Returns the structure of a table with these rows, and its lines.
    fn table(rows: &[&str]) -> Vec<String> {
        let rows: Vec<_> = rows.iter().map(|row| Datum::of_json(row).unwrap()).collect();
        let shape = Shape::Object(Shape::common(rows.iter().map(Shape::of)).columns(&["key"], "_fields"));
        let mut out = Vec::new();
        shape.structure().write_json(&mut out).unwrap();
        for row in &rows {
            out.push(b'\n');
            shape.write(row, &mut out).unwrap();
        }
        String::from_utf8(out).unwrap().lines().map(str::to_owned).collect()
    }

    #[test]
    fn a_column_fits_all_of_its_values() {
        assert_eq!(
            table(&[
                r#"{"a":1,"b":1,"c":1,"d":[],"e":{},"f":null}"#,
                r#"{"a":2.50,"b":18446744073709551615,"c":"x","d":[{"g":true}],"late":1e3}"#,
            ]),
            [
                r#"{"a":"DECIMAL(38,2)","b":"HUGEINT","c":"JSON","d":[{"g":"BOOLEAN"}],"e":"JSON","f":"VARCHAR","late":"DOUBLE"}"#,
                r#"{"a":"1","b":"1","c":1,"d":[],"e":{},"f":null}"#,
                r#"{"a":"2.50","b":"18446744073709551615","c":"x","d":[{"g":true}],"late":1000.0}"#,
            ]
        );
    }

    #[test]
    fn names_that_duckdb_would_confuse_get_numbers() {
        let lines = table(&[r#"{"ID":1,"id":2,"Id":3,"id_2":4,"Key":5,"":6,"a\u0000":7,"id/":8,"id":9}"#]);
        assert_eq!(lines[1], r#"{"ID_4":1,"id":9,"Id_3":3,"id_2":4,"Key_2":5,"_":6,"a_":7,"id_5":8}"#);
    }

    #[test]
    fn an_object_with_many_names_is_a_map_whose_fields_are_quoted() {
        let rows: Vec<_> =
            (0..=FIELDS_MAX).map(|n| format!(r#"{{"m":{{"{n}":{{"a\" INT)":1}}}}}}"#)).collect();
        let lines = table(&rows.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(lines[0], r#"{"m":"MAP(VARCHAR, STRUCT(\"a\"\" INT)\" BIGINT))"}"#);
        assert_eq!(lines[1], rows[0]);
    }

    #[test]
    fn deep_parts_stay_json() {
        let row = format!(r#"{{"a":{}1{}}}"#, "[".repeat(30), "]".repeat(30));
        let structure = format!(r#"{{"a":{}"JSON"{}}}"#, "[".repeat(DEPTH_MAX), "]".repeat(DEPTH_MAX));
        assert_eq!(table(&[&row]), [structure, row.clone()]);
    }

    #[test]
    fn a_long_fraction_makes_a_column_of_floats() {
        let lines = table(&[r#"{"a":1.5,"b":0.123456789}"#, r#"{"a":0.30000000000000004}"#]);
        assert_eq!(lines[0], r#"{"a":"DOUBLE","b":"DECIMAL(38,9)"}"#);
    }
}
