//! Converts a payload to protobuf.
//!
//! Fields and map entries are written as the payload has them, and then moved if that order is not protobuf's.

use super::{
    Failure, Usage, deeper,
    path::Path,
    plan::{
        BOOL_VALUE, CONTENT, ENTRY_KEY, ENTRY_VALUE, Element, FieldPlan, LIST_VALUE, MapKey, MessagePlan,
        NANOS, NULL_VALUE, NUMBER_VALUE, Plan, Repetition, SECONDS, STRING_VALUE, STRUCT_KEY, STRUCT_VALUE,
    },
    quoted,
    scalar::{Integer, Raw, Scalar},
    time,
};
use crate::{
    hello::UNSET_KEY,
    wire::{Reader, Token},
};
use afdg_types::marks;
use prost::encoding::{WireType, encode_key, encode_varint};
use std::ops::Range;

const VARINT: Scalar = Scalar::Integer(Integer::Int64);

struct Encoder<'p, 'a> {
    messages: &'p [MessagePlan],
    usage: Usage,
    input: Reader<'a>,
    path: Path,
    out: Vec<u8>,
    marks: Vec<String>,
}

/// The agent's key, and the number of its field.
#[derive(Clone, Copy)]
struct AgentKey<'k> {
    number: u32,
    key: &'k str,
}

/// Whether a field with the value zero is written.
#[derive(Clone, Copy, PartialEq)]
enum Zero {
    Written,
    Omitted,
}

pub(super) fn to_protobuf(
    plan: &Plan,
    usage: Usage,
    payload: &[u8],
    key: Option<&str>,
) -> Result<Vec<u8>, Failure> {
    let out = Vec::with_capacity(payload.len() + key.map_or(0, str::len));
    let (input, path) = (Reader::new(payload), Path::new(plan.has_tracked_fields));
    let mut encoder = Encoder { messages: &plan.messages, usage, input, path, out, marks: Vec::new() };
    let key = plan.key.zip(key).map(|(number, key)| AgentKey { number, key });
    let length = match encoder.input.token()? {
        Token::Nil => 0,
        token => map_length(token)?,
    };
    encoder.message(0, length, key, 1)?;
    if encoder.input.rest().is_empty() {
        encoder.marks.sort_unstable();
        encoder.marks.iter().for_each(|mark| marks::append(&mut encoder.out, mark));
        Ok(encoder.out)
    } else {
        Err(Failure::new("bytes follow the payload"))
    }
}

impl<'a> Encoder<'_, 'a> {
    /// Converts the `length` entries of a message's map.
    fn message(
        &mut self,
        index: usize,
        length: usize,
        key: Option<AgentKey>,
        depth: usize,
    ) -> Result<(), Failure> {
        let (fields, start) = (&self.messages[index].fields, self.out.len());
        // The written fields by group, with their names.
        let mut parts = Vec::with_capacity(length.min(fields.len()) + 1);
        if let Some(AgentKey { number, key }) = key {
            self.scalar(number, &Scalar::String, Raw::of_bytes(key.as_bytes()), Zero::Omitted);
            parts.push(((number, ""), start..self.out.len()));
        }
        // The fields with marks that the payload has.
        let mut given = Vec::new();
        for position in 0..length {
            let name = self.input.text()?;
            if name == UNSET_KEY {
                self.mark_unset(fields)?;
                continue;
            }
            let field = find(fields, position, name)?;
            let (token, from) = (self.input.token()?, self.out.len());
            let written = match (token, key) {
                (Token::Nil, _) => Ok(()),
                (_, Some(key)) if key.number == field.number => check_key(token, key.key),
                _ => self
                    .within(&field.proto_name, |this| this.field(field, token, depth))
                    .map(|()| parts.push(((field.group, &field.name), from..self.out.len()))),
            };
            written.map_err(|failure| failure.in_field(&field.name))?;
            if field.needs_marks {
                given.push(field.number);
                if field.is_marked_if_given(self.usage) && self.out.len() == from {
                    self.marks.push(self.path.mark(&field.proto_name, true));
                }
            }
        }
        for field in fields.iter().filter(|field| field.needs_marks && !field.is_marked_if_given(self.usage))
        {
            self.marks
                .extend((!given.contains(&field.number)).then(|| self.path.mark(&field.proto_name, false)));
        }
        self.reorder(start, &mut parts);
        match parts.windows(2).map(|pair| (pair[0].0, pair[1].0)).find(|(one, other)| one.0 == other.0) {
            None => Ok(()),
            Some(((_, one), (_, other))) if one == other => {
                Err(Failure::new("it occurs twice").in_field(one))
            }
            Some(((_, one), (_, other))) => {
                Err(Failure::new(format!("'{one}' and '{other}' belong to one oneof; set only one of them")))
            }
        }
    }

    /// Converts the value of [`UNSET_KEY`].
    fn mark_unset(&mut self, fields: &[FieldPlan]) -> Result<(), Failure> {
        for _ in 0..list_length(self.input.token()?)? {
            let field = find(fields, 0, self.input.text()?)?;
            self.marks.push(self.path.mark(&field.proto_name, false));
        }
        Ok(())
    }

    /// Converts the value that stands for a wrapper, or else the map of a message.
    fn nested(&mut self, index: usize, token: Token<'a>, depth: usize) -> Result<(), Failure> {
        let plan = &self.messages[index];
        match (&plan.fields[..], token) {
            ([_], Token::Nil) if plan.is_wrapper => Ok(()),
            ([only], _) if plan.is_wrapper => {
                self.within(&only.proto_name, |this| this.field(only, token, depth))
            }
            _ => self.message(index, map_length(token)?, None, depth),
        }
    }

    fn within(
        &mut self,
        step: impl std::fmt::Display,
        write: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let before = self.path.enter(step);
        write(self).map(|()| self.path.leave(before))
    }

    fn field(&mut self, field: &FieldPlan, token: Token<'a>, depth: usize) -> Result<(), Failure> {
        let FieldPlan { number, element, .. } = field;
        match (&field.repetition, element) {
            (Repetition::Single, _) => {
                let zero = if field.has_presence { Zero::Written } else { Zero::Omitted };
                self.element(*number, element, token, zero, depth)
            }
            (Repetition::List { is_packed: true }, Element::Scalar(scalar)) => {
                self.packed(*number, scalar, token)
            }
            (Repetition::List { .. }, _) => self.list(*number, element, token, depth),
            (Repetition::Map(key), _) => self.map(*number, key, element, token, depth),
        }
    }

    fn list(&mut self, number: u32, element: &Element, token: Token, depth: usize) -> Result<(), Failure> {
        for index in 0..list_length(token)? {
            let item = self.input.token()?;
            self.within(index, |this| this.element(number, element, item, Zero::Written, depth))
                .map_err(|failure| failure.at(index))?;
        }
        Ok(())
    }

    fn packed(&mut self, number: u32, scalar: &Scalar, token: Token) -> Result<(), Failure> {
        self.delimited(number, Zero::Omitted, |this| {
            for index in 0..list_length(token)? {
                let raw = scalar.read(this.input.token()?).map_err(|failure| failure.at(index))?;
                scalar.write_protobuf(raw, &mut this.out);
            }
            Ok(())
        })
    }

    fn map(
        &mut self,
        number: u32,
        key: &MapKey,
        value: &Element,
        token: Token,
        depth: usize,
    ) -> Result<(), Failure> {
        let (start, mut parts) = (self.out.len(), Vec::new());
        for _ in 0..map_length(token)? {
            let (raw, from) = (key.read(self.input.token()?)?, self.out.len());
            let (name, token) = (key.key(raw)?, self.input.token()?);
            let written = self.delimited(number, Zero::Written, |this| {
                this.scalar(ENTRY_KEY, &key.scalar, raw, Zero::Omitted);
                this.within(name.step(), |this| {
                    this.element(ENTRY_VALUE, value, token, Zero::Omitted, deeper(depth)?)
                })
            });
            written.map_err(|failure| failure.at(name))?;
            parts.push((name, from..self.out.len()));
        }
        self.reorder(start, &mut parts);
        match parts.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => Err(Failure::new(format!("the key {} occurs twice", pair[0].0))),
            None => Ok(()),
        }
    }

    /// Converts the value that begins with `token` into one occurrence of a field.
    fn element(
        &mut self,
        number: u32,
        element: &Element,
        token: Token<'a>,
        zero: Zero,
        depth: usize,
    ) -> Result<(), Failure> {
        match element {
            Element::Scalar(scalar) => scalar.read(token).map(|raw| self.scalar(number, scalar, raw, zero)),
            Element::Message(index) => {
                self.delimited(number, zero, |this| this.nested(*index, token, deeper(depth)?))
            }
            Element::Wrapper(scalar) => self.delimited(number, zero, |this| {
                scalar.read(token).map(|raw| this.scalar(CONTENT, scalar, raw, Zero::Omitted))
            }),
            Element::Timestamp => self.delimited(number, zero, |this| this.timestamp(token)),
            Element::Value => self.delimited(number, zero, |this| this.json(token, deeper(depth)?)),
            Element::Struct => self.delimited(number, zero, |this| {
                this.map(CONTENT, &STRUCT_KEY, &Element::Value, token, deeper(depth)?)
            }),
            Element::ListValue => self
                .delimited(number, zero, |this| this.list(CONTENT, &Element::Value, token, deeper(depth)?)),
        }
    }

    fn timestamp(&mut self, token: Token) -> Result<(), Failure> {
        let Token::Text(text) = token else { return Err(token.unexpected("a time as text").into()) };
        let (seconds, nanos) = time::parse(text)?;
        self.scalar(SECONDS, &VARINT, Raw::of_bits(seconds as u64), Zero::Omitted);
        self.scalar(NANOS, &VARINT, Raw::of_bits(nanos as u64), Zero::Omitted);
        Ok(())
    }

    fn json(&mut self, token: Token<'a>, depth: usize) -> Result<(), Failure> {
        let (number, element, token) = match token {
            Token::Nil => (NULL_VALUE, Element::Scalar(VARINT), Token::Int(0)),
            Token::Int(number) if Token::Float(number as f64).as_integer() != Some(number) => {
                return Err(Failure::new(format!(
                    "JSON would round {number}, which has over 53 bits; use a text"
                )));
            }
            Token::Float(float) if !float.is_finite() => {
                return Err(Failure::new(format!("JSON lacks {float}")));
            }
            Token::Int(_) | Token::Float(_) => (NUMBER_VALUE, Element::Scalar(Scalar::Double), token),
            Token::Text(_) => (STRING_VALUE, Element::Scalar(Scalar::String), token),
            Token::Bool(_) => (BOOL_VALUE, Element::Scalar(Scalar::Bool), token),
            Token::Map(_) => (STRUCT_VALUE, Element::Struct, token),
            Token::List(_) => (LIST_VALUE, Element::ListValue, token),
            Token::Bytes(_) | Token::Extension => return Err(token.unexpected("a JSON value").into()),
        };
        self.element(number, &element, token, Zero::Written, depth)
    }

    fn scalar(&mut self, number: u32, scalar: &Scalar, raw: Raw, zero: Zero) {
        if zero == Zero::Written || !scalar.is_zero(raw) {
            encode_key(number, scalar.wire_type(), &mut self.out);
            scalar.write_protobuf(raw, &mut self.out);
        }
    }

    /// Writes a field whose content has a length. An empty content counts as zero.
    fn delimited(
        &mut self,
        number: u32,
        zero: Zero,
        write: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let start = self.out.len();
        encode_key(number, WireType::LengthDelimited, &mut self.out);
        // Most lengths need one byte.
        let at = self.out.len();
        self.out.push(0);
        write(self)?;
        match self.out.len() - at - 1 {
            0 if zero == Zero::Omitted => self.out.truncate(start),
            length @ ..0x80 => self.out[at] = length as u8,
            length => {
                let mut varint = Vec::new();
                encode_varint(length as u64, &mut varint);
                self.out.splice(at..=at, varint);
            }
        }
        Ok(())
    }

    /// Sorts `parts`, which cover the output from `start` on, together with their bytes.
    fn reorder<K: Ord + Copy>(&mut self, start: usize, parts: &mut [(K, Range<usize>)]) {
        if parts.is_sorted_by_key(|(key, _)| *key) {
            return;
        }
        parts.sort_unstable_by_key(|(key, _)| *key);
        let end = self.out.len();
        for (_, range) in parts {
            self.out.extend_from_within(range.clone());
        }
        self.out.drain(start..end);
    }
}

/// Finds the field of a payload's key. Most payloads have the order of the plan, so the search begins at `position`.
fn find<'p>(fields: &'p [FieldPlan], position: usize, name: &str) -> Result<&'p FieldPlan, Failure> {
    let (before, after) = fields.split_at(position.min(fields.len()));
    after.iter().chain(before).find(|field| field.name == name).ok_or_else(|| {
        let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
        Failure::new(format!("the field {} is not declared; the fields are {names:?}", quoted(name)))
    })
}

/// Checks the value that the code has put into the field for the agent's key.
fn check_key(token: Token, key: &str) -> Result<(), Failure> {
    match token {
        Token::Text(given) if given.is_empty() || given == key => Ok(()),
        Token::Text(given) => Err(Failure::new(format!(
            "it holds {}, but the message is for the agent {}; leave the field empty",
            quoted(given),
            quoted(key)
        ))),
        _ => Err(token.unexpected("a text").into()),
    }
}

fn list_length(token: Token) -> Result<usize, Failure> {
    match token {
        Token::List(length) => Ok(length),
        _ => Err(token.unexpected("a list").into()),
    }
}

fn map_length(token: Token) -> Result<usize, Failure> {
    match token {
        Token::Map(length) => Ok(length),
        _ => Err(token.unexpected("a map").into()),
    }
}
