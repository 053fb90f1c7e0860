//! Converts protobuf to a payload.

use super::{
    Failure, Usage, deeper,
    path::Path,
    plan::{
        BOOL_VALUE, CONTENT, ENTRY_KEY, ENTRY_VALUE, Element, FieldPlan, LIST_VALUE, MapKey, MessagePlan,
        NANOS, NULL_VALUE, NUMBER_VALUE, Plan, Repetition, SECONDS, STRING_VALUE, STRUCT_KEY, STRUCT_VALUE,
    },
    scalar::{Raw, Scalar, write_integer},
    time,
};
use crate::{
    hello::{Absent, UNSET_KEY},
    wire::{Token, Writer},
};
use afdg_types::{limits::MESSAGE_BYTES_MAX, marks};
use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

/// Payloads spell out names and defaults, so two bytes of an empty message can become hundreds.
const PAYLOAD_BYTES_MAX: usize = 16 * MESSAGE_BYTES_MAX;

struct Decoder<'p> {
    messages: &'p [MessagePlan],
    usage: Usage,
    marks: BTreeSet<&'p str>,
    path: Path,
    out: Writer,
}

/// One occurrence of a field.
#[derive(Clone, Copy)]
struct Occurrence<'a> {
    group: u32,
    number: u32,
    wire_type: WireType,
    raw: Raw<'a>,
}

/// The known fields of one encoded message, ordered by group and then as they occur.
struct Fields<'a>(Vec<Occurrence<'a>>);

pub(super) fn to_payload(plan: &Plan, usage: Usage, protobuf: &[u8]) -> Result<Vec<u8>, Failure> {
    let marks = if plan.has_tracked_fields { marks::of(protobuf).collect() } else { BTreeSet::new() };
    let (path, out) = (Path::new(!marks.is_empty()), Writer(Vec::with_capacity(64 + protobuf.len())));
    let mut decoder = Decoder { messages: &plan.messages, usage, marks, path, out };
    decoder.message(0, protobuf, 1)?;
    Ok(decoder.out.0)
}

impl Decoder<'_> {
    fn message(&mut self, index: usize, bytes: &[u8], depth: usize) -> Result<(), Failure> {
        if self.out.0.len() > PAYLOAD_BYTES_MAX {
            return Err(Failure::new(format!(
                "with all names and defaults, the message has more than {PAYLOAD_BYTES_MAX} bytes; send fewer items"
            )));
        }
        let plan = &self.messages[index];
        let fields = Fields::read(bytes, |number| plan.group(number))?;
        let found = |field: &FieldPlan| fields.of(field.group, field.number);
        if let [only] = &plan.fields[..]
            && plan.is_wrapper
        {
            return self.within(&only.proto_name, |this| this.field(only, found(only), depth));
        }
        let is_unset =
            |field: &&FieldPlan| field.is_tracked && !found(field).is_empty() && self.is_marked(field, false);
        let unset: Vec<_> = plan.fields.iter().filter(is_unset).collect();
        let given = plan
            .fields
            .iter()
            .filter(|field| !found(field).is_empty() || self.is_written_without_content(field));
        let count = given.count() + usize::from(!unset.is_empty());
        self.out.map(count);
        for field in &plan.fields {
            let found = found(field);
            if found.is_empty() && field.is_required && self.usage != Usage::Result {
                return Err(Failure::new("it is required").in_field(&field.name));
            }
            if !found.is_empty() || self.is_written_without_content(field) {
                self.out.text(&field.name);
                let written = self.within(&field.proto_name, |this| this.field(field, found, depth));
                written.map_err(|failure| failure.in_field(&field.name))?;
            }
        }
        if !unset.is_empty() {
            unset.iter().fold(self.out.text(UNSET_KEY).list(unset.len()), |out, field| out.text(&field.name));
        }
        Ok(())
    }

    /// Returns `true` if the payload has a field although the protobuf lacks it.
    fn is_written_without_content(&self, field: &FieldPlan) -> bool {
        if !field.needs_marks {
            return field.absent != Absent::Omit;
        }
        let is_given = field.is_marked_if_given(self.usage);
        self.is_marked(field, is_given) == is_given
    }

    fn is_marked(&self, field: &FieldPlan, is_given: bool) -> bool {
        !self.marks.is_empty() && self.marks.contains(self.path.mark(&field.proto_name, is_given).as_str())
    }

    fn within(
        &mut self,
        step: impl std::fmt::Display,
        write: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let before = self.path.enter(step);
        write(self).map(|()| self.path.leave(before))
    }

    fn field(&mut self, field: &FieldPlan, found: &[Occurrence], depth: usize) -> Result<(), Failure> {
        match &field.repetition {
            Repetition::List { .. } => self.list(&field.element, found, depth),
            Repetition::Map(key) => self.map(key, &field.element, found, depth),
            Repetition::Single if !found.is_empty() => self.element(&field.element, found, depth),
            Repetition::Single if field.absent == Absent::Null => {
                self.out.nil();
                Ok(())
            }
            Repetition::Single => self.element(&field.element, &Fields::read(&field.default, Some)?.0, depth),
        }
    }

    fn list(&mut self, element: &Element, found: &[Occurrence], depth: usize) -> Result<(), Failure> {
        if let Element::Scalar(scalar) = element
            && scalar.wire_type() != WireType::LengthDelimited
        {
            let mut length = 0;
            each_number(scalar.wire_type(), found, |_| {
                length += 1;
                Ok(())
            })?;
            self.out.list(length);
            return each_number(scalar.wire_type(), found, |raw| scalar.write_payload(raw, &mut self.out));
        }
        self.out.list(found.len());
        for (index, item) in found.iter().enumerate() {
            self.within(index, |this| this.element(element, &[*item], depth))
                .map_err(|failure| failure.at(index))?;
        }
        Ok(())
    }

    fn map(
        &mut self,
        key: &MapKey,
        value: &Element,
        found: &[Occurrence],
        depth: usize,
    ) -> Result<(), Failure> {
        let mut entries = BTreeMap::new();
        for entry in found {
            let entry = Fields::read(entry.raw(WireType::LengthDelimited)?.bytes, Some)?;
            entries.insert(key.key(last(entry.plain(ENTRY_KEY), key.scalar.wire_type())?)?, entry);
        }
        self.out.map(entries.len());
        for (name, entry) in entries {
            key.write_payload(name, &mut self.out);
            self.within(name.step(), |this| this.element(value, entry.plain(ENTRY_VALUE), deeper(depth)?))
                .map_err(|failure| failure.at(name))?;
        }
        Ok(())
    }

    /// Writes one value, which is zero if nothing is `found`.
    fn element(&mut self, element: &Element, found: &[Occurrence], depth: usize) -> Result<(), Failure> {
        let content = || merged(found);
        match element {
            Element::Scalar(scalar) => self.scalar(scalar, found),
            Element::Message(index) => self.message(*index, &content()?, deeper(depth)?),
            Element::Wrapper(scalar) => self.scalar(scalar, Fields::read(&content()?, Some)?.plain(CONTENT)),
            Element::Timestamp => self.timestamp(&content()?),
            Element::Value => self.json(&content()?, deeper(depth)?),
            Element::Struct => {
                let depth = deeper(depth)?;
                self.map(&STRUCT_KEY, &Element::Value, Fields::read(&content()?, Some)?.plain(CONTENT), depth)
            }
            Element::ListValue => {
                self.list(&Element::Value, Fields::read(&content()?, Some)?.plain(CONTENT), deeper(depth)?)
            }
        }
    }

    fn scalar(&mut self, scalar: &Scalar, found: &[Occurrence]) -> Result<(), Failure> {
        scalar.write_payload(last(found, scalar.wire_type())?, &mut self.out)
    }

    fn timestamp(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let fields = Fields::read(bytes, Some)?;
        let bits = |number| last(fields.plain(number), WireType::Varint).map(|raw| raw.bits);
        self.out.text(&time::format(bits(SECONDS)? as i64, bits(NANOS)? as i32)?);
        Ok(())
    }

    fn json(&mut self, bytes: &[u8], depth: usize) -> Result<(), Failure> {
        let fields =
            Fields::read(bytes, |number| (NULL_VALUE..=LIST_VALUE).contains(&number).then_some(NULL_VALUE))?;
        let number = fields.0.last().map_or(NULL_VALUE, |last| last.number);
        let found = fields.of(NULL_VALUE, number);
        match number {
            STRING_VALUE => return self.scalar(&Scalar::String, found),
            BOOL_VALUE => return self.scalar(&Scalar::Bool, found),
            STRUCT_VALUE => return self.element(&Element::Struct, found, depth),
            LIST_VALUE => return self.element(&Element::ListValue, found, depth),
            NUMBER_VALUE => {
                let float = f64::from_bits(last(found, WireType::SixtyFourBit)?.bits);
                match Token::Float(float).as_integer() {
                    Some(number) => write_integer(number, &mut self.out),
                    None => self.out.float(float),
                }
            }
            _ => self.out.nil(),
        };
        Ok(())
    }
}

impl<'a> Fields<'a> {
    /// Skips the fields for which `group_of` returns `None`.
    fn read(mut bytes: &'a [u8], group_of: impl Fn(u32) -> Option<u32>) -> Result<Self, Failure> {
        let mut found = Vec::new();
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(&mut bytes)?;
            let raw = read_raw(number, wire_type, &mut bytes)?;
            found.extend(group_of(number).map(|group| Occurrence { group, number, wire_type, raw }));
        }
        found.sort_by_key(|occurrence| occurrence.group);
        Ok(Self(found))
    }

    /// Returns the occurrences of a field, except those that another member of its oneof has replaced.
    fn of(&self, group: u32, number: u32) -> &[Occurrence<'a>] {
        let end = self.0.partition_point(|occurrence| occurrence.group <= group);
        let before = self.0[..end].iter().rposition(|occurrence| occurrence.number != number);
        &self.0[before.map_or(0, |index| index + 1)..end]
    }

    /// Returns the occurrences of a field that is in no oneof.
    fn plain(&self, number: u32) -> &[Occurrence<'a>] {
        self.of(number, number)
    }
}

impl<'a> Occurrence<'a> {
    fn raw(&self, expected: WireType) -> Result<Raw<'a>, Failure> {
        if self.wire_type == expected {
            return Ok(self.raw);
        }
        Err(Failure::new(format!(
            "the wire type is {:?} instead of {expected:?}; use the same .proto on both sides",
            self.wire_type
        )))
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        Self::new(error.to_string())
    }
}

fn read_raw<'a>(number: u32, wire_type: WireType, bytes: &mut &'a [u8]) -> Result<Raw<'a>, Failure> {
    let length = match wire_type {
        WireType::Varint => return Ok(Raw::of_bits(decode_varint(bytes)?)),
        WireType::StartGroup | WireType::EndGroup => {
            skip_field(wire_type, number, bytes, DecodeContext::default())?;
            return Ok(Raw::default());
        }
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        WireType::LengthDelimited => usize::try_from(decode_varint(bytes)?).unwrap_or(usize::MAX),
    };
    let (taken, rest) =
        bytes.split_at_checked(length).ok_or_else(|| Failure::new("the protobuf ends too early"))?;
    *bytes = rest;
    Ok(match wire_type {
        WireType::LengthDelimited => Raw::of_bytes(taken),
        _ => Raw::of_bits(taken.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte))),
    })
}

/// Returns the value of a scalar field, of which the last occurrence counts.
fn last<'a>(found: &[Occurrence<'a>], wire_type: WireType) -> Result<Raw<'a>, Failure> {
    found.iter().try_fold(Raw::default(), |_, occurrence| occurrence.raw(wire_type))
}

/// Returns the bytes of a message field. Concatenation merges its occurrences.
fn merged<'a>(found: &[Occurrence<'a>]) -> Result<Cow<'a, [u8]>, Failure> {
    let mut parts = found.iter().map(|occurrence| occurrence.raw(WireType::LengthDelimited));
    let mut bytes = Cow::Borrowed(parts.next().transpose()?.unwrap_or_default().bytes);
    for part in parts {
        bytes.to_mut().extend_from_slice(part?.bytes);
    }
    Ok(bytes)
}

/// Visits the numbers of a list, whose parts may be packed or not.
fn each_number(
    wire_type: WireType,
    found: &[Occurrence],
    mut visit: impl FnMut(Raw) -> Result<(), Failure>,
) -> Result<(), Failure> {
    for part in found {
        if part.wire_type != WireType::LengthDelimited {
            visit(part.raw(wire_type)?)?;
        }
        let mut packed = part.raw.bytes;
        while !packed.is_empty() {
            visit(read_raw(part.number, wire_type, &mut packed)?)?;
        }
    }
    Ok(())
}
