//! `--columns`: the columns that the user declares for a topic, such as `sales(customer varchar, cents bigint)`.

use super::{
    shape::{Field, Shape},
    topic::FIXED_COLUMNS,
};
use std::str::FromStr;

const TYPES: &str = "boolean, bigint, hugeint, decimal(P,S), double, varchar, date, timestamp, timestamptz, json, \
    TYPE[], struct(NAME TYPE, ...) and map(varchar, TYPE)";
/// The digits after the point of a decimal that does not name them, as in DuckDB, and the most that a value can have.
const SCALE_DEFAULT: usize = 3;
const SCALE_MAX: usize = 18;

#[derive(Clone, Debug)]
pub struct Declared {
    pub topic: String,
    pub columns: Vec<Field>,
}

impl FromStr for Declared {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (topic, columns) =
            text.split_once('(').ok_or("write TOPIC(NAME TYPE, ...), such as 'sales(cents bigint)'")?;
        let topic = topic.trim().replace('"', "");
        let mut parser = Parser(columns);
        let columns = parser.fields()?;
        if let Some(own) =
            columns.iter().find(|column| FIXED_COLUMNS.contains(&column.name.to_ascii_lowercase().as_str()))
        {
            return Err(format!("every topic has the column {}; leave it out", own.name));
        }
        match parser.0.trim() {
            "" => Ok(Self { topic, columns }),
            _ => Err(parser.expected("the end")),
        }
    }
}

impl Declared {
    /// Returns `true` if this is the declaration of a topic. It may have the table's name, as in the query.
    pub fn is_of(&self, topic: &str) -> bool {
        self.topic == topic || self.topic.strip_prefix("topics.") == Some(topic)
    }
}

/// The text that is not read yet.
struct Parser<'a>(&'a str);

impl Parser<'_> {
    /// Reads fields and the parenthesis after them.
    fn fields(&mut self) -> Result<Vec<Field>, String> {
        let mut fields = Vec::<Field>::new();
        loop {
            let name = self.word().ok_or_else(|| self.expected("a name"))?;
            if fields.iter().any(|field| field.name.eq_ignore_ascii_case(&name)) {
                return Err(format!("there are two columns {name}; SQL ignores the case of names"));
            }
            fields.push(Field::new(&name, self.shape()?));
            let has_comma = self.take(",");
            if self.take(")") {
                return Ok(fields);
            }
            if !has_comma {
                return Err(self.expected("',' or ')'"));
            }
        }
    }

    fn shape(&mut self) -> Result<Shape, String> {
        let name = self.word().ok_or_else(|| self.expected("a type"))?;
        let mut shape = match name.to_ascii_lowercase().as_str() {
            "boolean" | "bool" => Shape::Bool,
            "bigint" | "int" | "integer" | "smallint" | "tinyint" => Shape::Integer,
            "hugeint" | "ubigint" => Shape::Wide,
            "double" | "float" | "real" => Shape::Float,
            "varchar" | "text" | "string" => Shape::Text,
            "date" => Shape::Date,
            "timestamp" => Shape::Time,
            "timestamptz" => Shape::ZonedTime,
            "json" => Shape::Json,
            "decimal" | "numeric" => {
                Shape::Decimal(if self.take("(") { self.scale()? } else { SCALE_DEFAULT })
            }
            "struct" if self.take("(") => Shape::Object(self.fields()?),
            "map" if self.take("(") && self.shape()? == Shape::Text && self.take(",") => {
                let value = self.shape()?;
                self.close(Shape::Map(Box::new(value)))?
            }
            _ => return Err(format!("'{name}' is no type here; the types are {TYPES}")),
        };
        while self.take("[]") {
            shape = Shape::List(Box::new(shape));
        }
        Ok(shape)
    }

    /// Reads the rest of `decimal(P,S)`. All decimals have 38 digits.
    fn scale(&mut self) -> Result<usize, String> {
        self.number().ok_or_else(|| self.expected("a precision"))?;
        let scale = if self.take(",") { self.number().filter(|scale| *scale <= SCALE_MAX) } else { Some(0) };
        self.close(scale.ok_or(format!("a decimal has 0 to {SCALE_MAX} digits after its point"))?)
    }

    fn number(&mut self) -> Option<usize> {
        self.word()?.parse().ok()
    }

    /// Reads a name, which may be in double quotes.
    fn word(&mut self) -> Option<String> {
        let (word, rest) = match self.take("\"") {
            true => self.0.split_once('"')?,
            false => self
                .0
                .split_at(self.0.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(self.0.len())),
        };
        (!word.is_empty() && !word.contains(char::is_control)).then(|| {
            self.0 = rest;
            word.to_owned()
        })
    }

    fn close<T>(&mut self, value: T) -> Result<T, String> {
        if self.take(")") { Ok(value) } else { Err(self.expected("')'")) }
    }

    fn take(&mut self, expected: &str) -> bool {
        self.0 = self.0.trim_start();
        self.0.strip_prefix(expected).map(|rest| self.0 = rest).is_some()
    }

    fn expected(&self, what: &str) -> String {
        match self.0.trim() {
            "" => format!("expected {what} at the end"),
            rest => format!("expected {what} before '{rest:.30}'"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_written_as_in_sql() {
        let text = "topics.\"a-b\" (\r\n \"unit price\" DECIMAL(9, 2), u struct(age int, tags text[])[], m map(text, json),\n)";
        let declared: Declared = text.parse().unwrap();
        assert!(declared.is_of("a-b"));
        assert_eq!(
            Shape::Object(declared.columns).type_name(),
            r#"STRUCT("unit price" DECIMAL(38,2), "u" STRUCT("age" BIGINT, "tags" VARCHAR[])[], "m" MAP(VARCHAR, JSON))"#
        );
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, part) in [
            ("cents bigint", "write TOPIC("),
            ("t()", "a name before ')'"),
            ("t(a int b int)", "',' or ')' before 'b int)'"),
            ("t(a money)", "'money' is no type"),
            ("t(a int, A int)", "two columns A"),
            ("t(_key int)", "leave it out"),
            ("t(a decimal(30,19))", "0 to 18 digits"),
            ("t(a int) x", "the end before 'x'"),
        ] {
            let error = text.parse::<Declared>().unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
