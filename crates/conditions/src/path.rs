//! The place of a value in an agent's data: `ENTITY[.field...]`.

use crate::invalid;
use afdg_agent::row::EntityKey;
use afdg_types::{GridError, indexes::Index};
use serde_json::Value;
use std::fmt;

const PATH_BYTES_MAX: usize = 1_024;
/// These characters end a name, and can't begin a value, unless they are in double quotes.
pub(crate) const RESERVED: [char; 7] = ['=', '!', '<', '>', '~', '"', '\''];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Path {
    /// The entity whose last item contains the value.
    pub entity: String,
    /// Names of fields, and positions in lists. Empty for the item itself.
    pub fields: Vec<String>,
}

impl Path {
    pub fn parse(text: &str) -> Result<Self, GridError> {
        if text.len() > PATH_BYTES_MAX {
            return Err(invalid("path", format!("a path has at most {PATH_BYTES_MAX} bytes")));
        }
        let mut rest = text.trim();
        let path = Self::take(&mut rest).and_then(|path| match rest.is_empty() {
            true => Ok(path),
            false => Err("needs double quotes around a name that has spaces or operators"),
        });
        let path = path.map_err(|problem| {
            let form = "ENTITY[.field], such as 'order.status'";
            invalid("path", format!("the path {text:?} {problem}; write {form}"))
        })?;
        EntityKey::new(&path.entity).map_err(|error| invalid("path", error.to_string()))?;
        Ok(path)
    }

    pub fn of(index: &Index) -> Self {
        Self { entity: index.entity.clone(), fields: index.fields.clone() }
    }

    pub fn into_index(self, agent_type: &str) -> Index {
        Index { agent_type: agent_type.to_owned(), entity: self.entity, fields: self.fields }
    }

    /// Removes a path from the start of `rest`.
    pub(crate) fn take(rest: &mut &str) -> Result<Self, &'static str> {
        let entity = take_name(rest).ok_or("does not begin with an entity")?;
        let mut fields = Vec::new();
        while let Some(after) = rest.strip_prefix('.') {
            *rest = after;
            fields.push(take_name(rest).ok_or("has no field after a dot")?);
        }
        Ok(Self { entity, fields })
    }
}

impl fmt::Display for Path {
    /// Writes the form that [`Path::parse`] reads, with double quotes only where a name needs them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(f, &self.entity)?;
        self.fields.iter().try_for_each(|field| {
            f.write_str(".")?;
            write_name(f, field)
        })
    }
}

/// Returns the part of an item to which `fields` lead, if the item has it.
pub(crate) fn select(fields: &[String], item: Value) -> Option<Value> {
    fields.iter().try_fold(item, |value, field| match value {
        Value::Object(mut fields) => fields.remove(field),
        Value::Array(elements) => elements.into_iter().nth(field.parse().ok()?),
        _ => None,
    })
}

/// Removes a name, which may be a JSON string, from the start of `rest`.
fn take_name(rest: &mut &str) -> Option<String> {
    let (name, end) = if rest.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        (strings.next()?.ok()?, strings.byte_offset())
    } else {
        let name = rest.split(ends_name).next()?;
        (name.to_owned(), name.len())
    };
    *rest = rest.get(end..)?;
    (end > 0).then_some(name)
}

fn write_name(f: &mut fmt::Formatter<'_>, name: &str) -> fmt::Result {
    if name.is_empty() || name.contains(|c: char| ends_name(c) || c.is_control()) {
        return f.write_str(&Value::from(name).to_string());
    }
    f.write_str(name)
}

fn ends_name(c: char) -> bool {
    c == '.' || c.is_whitespace() || RESERVED.contains(&c)
}
