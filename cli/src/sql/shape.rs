//! The type of a column.

use super::{datum::Datum, duckdb::quoted};
use std::mem;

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
    Date,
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
    /// The name in DuckDB.
    pub label: String,
    pub shape: Shape,
    /// The field is a map of all entries of an object that has too many for a field each.
    pub has_all: bool,
}

impl Field {
    pub fn new(name: &str, shape: Shape) -> Self {
        Self { name: name.to_owned(), label: name.to_owned(), shape, has_all: false }
    }
}

impl Shape {
    pub fn object(fields: impl IntoIterator<Item = (String, Self)>) -> Self {
        Self::Object(fields.into_iter().map(|(name, shape)| Field::new(&name, shape)).collect())
    }

    /// Returns the fields of an object, and none for other shapes.
    pub fn fields(&self) -> &[Field] {
        if let Self::Object(fields) = self { fields } else { &[] }
    }

    pub fn is_number(&self) -> bool {
        matches!(self, Self::Integer | Self::Wide | Self::Decimal(_) | Self::Float)
    }

    /// Widens the shape, so that it also fits the values of `other`.
    pub fn widen(&mut self, other: Self) {
        use Shape::{
            Decimal, Float, Integer, Json, List, Map, Mixed, Object, Text, Time, Unknown, Wide, ZonedTime,
        };
        match (&mut *self, other) {
            (_, Unknown) | (Json, _) => {}
            (List(one), List(other)) | (Map(one), Map(other)) => one.widen(*other),
            (Object(fields), Object(others)) => {
                for other in others {
                    match fields.iter_mut().find(|field| field.name == other.name) {
                        Some(field) => field.shape.widen(other.shape),
                        None => fields.push(other),
                    }
                }
            }
            (_, other) => {
                *self = match (mem::take(self), other) {
                    (Unknown, shape) | (_, shape @ Json) => shape,
                    (one, other) if one == other => one,
                    (Integer, Wide) | (Wide, Integer) => Wide,
                    (Decimal(one), Decimal(other)) => Decimal(one.max(other)),
                    (Integer | Wide, Decimal(scale)) | (Decimal(scale), Integer | Wide) => Decimal(scale),
                    (one, other) if one.is_number() && other.is_number() => Float,
                    (Time, ZonedTime) | (ZonedTime, Time) => ZonedTime,
                    (Text, Time | ZonedTime) | (Time | ZonedTime, Text) => Text,
                    _ => Mixed,
                }
            }
        }
    }

    /// Returns the number of scalar parts.
    pub fn leaves(&self) -> usize {
        match self {
            Self::List(part) | Self::Map(part) => part.leaves(),
            Self::Object(fields) => fields.iter().map(|field| field.shape.leaves()).sum(),
            _ => 1,
        }
    }

    /// Returns `true` if a field within the shape, at any depth, passes the test.
    pub fn has_field(&self, test: &dyn Fn(&Field) -> bool) -> bool {
        match self {
            Self::List(part) | Self::Map(part) => part.has_field(test),
            other => other.fields().iter().any(|field| test(field) || field.shape.has_field(test)),
        }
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

    /// A structure has no notation for maps. So the fields within a map are quoted in the name of its type.
    pub fn type_name(&self) -> String {
        match self {
            Self::Bool => "BOOLEAN".to_owned(),
            Self::Integer => "BIGINT".to_owned(),
            Self::Wide => "HUGEINT".to_owned(),
            Self::Decimal(scale) => format!("DECIMAL(38,{scale})"),
            Self::Float => "DOUBLE".to_owned(),
            Self::Unknown | Self::Text => "VARCHAR".to_owned(),
            Self::Date => "DATE".to_owned(),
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

/// Returns `true` for spellings of one name, such as `total_cents`, `totalCents` and `TotalCents`.
pub fn are_alike(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    one.starts_with('_') == other.starts_with('_') && letters(one).eq(letters(other))
}
