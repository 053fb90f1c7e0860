//! Conversion of a request to canonical form.

use super::{
    DEPTH_MAX,
    plan::{Field, Kind, Message, Shape},
};
use crate::wire::{Reader, Wire};
use std::{collections::BTreeMap, ops::Range};

/// Returns the canonical form of a request, or `None` if the bytes are not a valid message.
///
/// Time and memory are linear in the size of the request, whatever it contains, except for the time to sort.
/// The worst case for memory is a message with only the smallest fields, of two bytes each: it needs about 20
/// times its size.
pub(super) fn canonical(messages: &[Message], form: usize, request: &[u8]) -> Option<Vec<u8>> {
    let whole = 0..u32::try_from(request.len()).ok()?;
    let mut writer = Writer { messages, request, backwards: Vec::with_capacity(request.len()) };
    writer.message(form, &[whole], DEPTH_MAX)?;
    writer.backwards.reverse();
    Some(writer.backwards)
}

/// One occurrence of a field: its range in the request, including the tag.
#[derive(Clone, Copy)]
struct Occurrence {
    number: u32,
    start: u32,
    end: u32,
}

/// Writes a message in canonical form. All functions return `None` if the bytes are not a valid message.
struct Writer<'a> {
    messages: &'a [Message],
    request: &'a [u8],
    /// The output in reverse. It is written from its end, because a length precedes the data whose length it
    /// is.
    backwards: Vec<u8>,
}

impl<'a> Writer<'a> {
    /// Writes one message, whose fields are spread over these parts of the request.
    fn message(&mut self, form: usize, parts: &[Range<u32>], depth: usize) -> Option<()> {
        let depth = depth.checked_sub(1)?;
        let form = self.messages.get(form)?;
        let mut found = self.occurrences(parts)?;
        if form.fields.iter().any(|field| field.oneof.is_some()) {
            self.drop_replaced(form, &mut found);
        }
        found.sort_unstable_by_key(|occurrence| (occurrence.number, occurrence.start));
        let mut rest = &found[..];
        while let Some(last) = rest.last() {
            let first = rest.partition_point(|other| other.number < last.number);
            let (before, same) = rest.split_at(first);
            self.field(form.field(last.number), same, depth)?;
            rest = before;
        }
        Some(())
    }

    fn occurrences(&self, parts: &[Range<u32>]) -> Option<Vec<Occurrence>> {
        let mut count = 0;
        self.each_occurrence(parts, |_| count += 1)?;
        let mut found = Vec::with_capacity(count);
        self.each_occurrence(parts, |occurrence| found.push(occurrence))?;
        Some(found)
    }

    fn each_occurrence(&self, parts: &[Range<u32>], mut take: impl FnMut(Occurrence)) -> Option<()> {
        for part in parts {
            let mut reader = Reader::new(self.bytes(part));
            while !reader.is_empty() {
                let start = part.end - reader.rest.len() as u32;
                let (number, wire, _) = reader.tag()?;
                reader.skip(number, wire)?;
                take(Occurrence { number, start, end: part.end - reader.rest.len() as u32 });
            }
        }
        Some(())
    }

    /// Removes the fields of each oneof that a later field has replaced: setting one field of a oneof clears
    /// the others.
    fn drop_replaced(&self, form: &Message, found: &mut Vec<Occurrence>) {
        // By oneof: the field that is set last, and whether another field was set before it.
        let mut set: BTreeMap<i32, (u32, bool)> = BTreeMap::new();
        found.reverse();
        found.retain(|occurrence| {
            let field =
                form.field(occurrence.number).filter(|field| self.value_of(field, occurrence).is_some());
            let Some(oneof) = field.and_then(|field| field.oneof) else { return true };
            let (number, is_cleared) = set.entry(oneof).or_insert((occurrence.number, false));
            *is_cleared |= *number != occurrence.number;
            !*is_cleared
        });
    }

    fn bytes(&self, range: &Range<u32>) -> &'a [u8] {
        self.request.get(range.start as usize..range.end as usize).unwrap_or_default()
    }

    /// Returns the range of the value without tag and length. `None` if the value does not have the field's
    /// type.
    fn value_of(&self, field: &Field, occurrence: &Occurrence) -> Option<Range<u32>> {
        let mut reader = Reader::new(self.bytes(&(occurrence.start..occurrence.end)));
        let (number, wire, _) = reader.tag()?;
        field.takes(wire).then_some(())?;
        if wire == Wire::Bytes {
            reader.varint()?;
        }
        let start = occurrence.end - reader.rest.len() as u32;
        let length = if wire == Wire::GroupStart { reader.group(number)?.len() } else { reader.rest.len() };
        Some(start..start + length as u32)
    }

    /// Writes all occurrences of one field.
    fn field(&mut self, field: Option<&Field>, found: &[Occurrence], depth: usize) -> Option<()> {
        let mut values = Vec::new();
        // Unknown values follow the known ones, so they are written first.
        for occurrence in found.iter().rev() {
            match field.and_then(|field| self.value_of(field, occurrence)) {
                Some(value) => values.push(value),
                None => self.put(self.bytes(&(occurrence.start..occurrence.end))),
            }
        }
        let Some(field) = field.filter(|_| !values.is_empty()) else { return Some(()) };
        match field.shape {
            Shape::One { is_implicit } => {
                values.reverse();
                let end = self.backwards.len();
                if self.value(field, &values, depth)? && is_implicit {
                    self.backwards.truncate(end);
                } else {
                    self.put_number(field.kind.wire().tag(field.number));
                }
            }
            Shape::List => {
                for value in values {
                    self.elements(field, value, depth, |writer| {
                        writer.put_number(field.kind.wire().tag(field.number));
                    })?;
                }
            }
            Shape::PackedList => {
                let end = self.backwards.len();
                for value in values {
                    self.elements(field, value, depth, |_| {})?;
                }
                if self.backwards.len() > end {
                    self.put_length_from(end);
                    self.put_number(Wire::Bytes.tag(field.number));
                }
            }
            Shape::Map(_) => self.map(field, values, depth)?,
        }
        Some(())
    }

    /// Writes the entries of a map in the order of their keys. Of several entries with the same key, the last
    /// one counts.
    fn map(&mut self, field: &Field, entries: Vec<Range<u32>>, depth: usize) -> Option<()> {
        let (Kind::Message(form), Shape::Map(order)) = (field.kind, field.shape) else { return None };
        let form = self.messages.get(form)?;
        let keyed = entries.into_iter().map(|entry| Some((form.key_in(self.bytes(&entry))?, entry)));
        let mut keyed = keyed.collect::<Option<Vec<_>>>()?;
        let key = |value: &'a [u8]| form.key(order, value);
        keyed.sort_unstable_by(|(one, at), (other, other_at)| {
            key(other).cmp(&key(one)).then(other_at.start.cmp(&at.start))
        });
        keyed.dedup_by(|(earlier, _), (kept, _)| key(earlier) == key(kept));
        for (_, entry) in keyed {
            self.value(field, &[entry], depth)?;
            self.put_number(Wire::Bytes.tag(field.number));
        }
        Some(())
    }

    /// Writes one value of a list, or all values if they are packed. Calls `after` for each value, to write
    /// what precedes it.
    fn elements(
        &mut self,
        field: &Field,
        mut value: Range<u32>,
        depth: usize,
        mut after: impl FnMut(&mut Self),
    ) -> Option<()> {
        // A single unpacked number has the same bytes as a packed list with one element.
        while !value.is_empty() || !field.kind.is_packable() {
            let bytes = self.bytes(&value);
            let length = match field.kind {
                Kind::Bool | Kind::Int32 | Kind::Bits32 | Kind::Bits64 => {
                    let (_, before) = bytes.split_last()?;
                    before.iter().rev().take_while(|byte| **byte >= 0x80).count() + 1
                }
                Kind::Fixed32 => 4,
                Kind::Fixed64 => 8,
                Kind::Bytes | Kind::Message(_) | Kind::Group(_) => bytes.len(),
            };
            let start = value.end.checked_sub(length as u32).filter(|start| *start >= value.start)?;
            let element = start..value.end;
            self.value(field, &[element], depth)?;
            after(self);
            if !field.kind.is_packable() {
                break;
            }
            value.end = start;
        }
        Some(())
    }

    /// Writes one value without its tag, and returns whether it is the default value. `parts` are all
    /// occurrences of the value: of several numbers or texts the last one counts, and messages are merged.
    fn value(&mut self, field: &Field, parts: &[Range<u32>], depth: usize) -> Option<bool> {
        let bytes = self.bytes(parts.last()?);
        Some(match field.kind {
            Kind::Bool | Kind::Int32 | Kind::Bits32 | Kind::Bits64 => {
                let mut reader = Reader::new(bytes);
                let number = field.kind.number(reader.varint()?.value);
                reader.is_empty().then_some(())?;
                self.put_number(number);
                number == 0
            }
            Kind::Fixed32 | Kind::Fixed64 => {
                self.put(bytes);
                bytes.iter().all(|byte| *byte == 0)
            }
            Kind::Bytes => {
                self.put(bytes);
                self.put_number(bytes.len() as u64);
                bytes.is_empty()
            }
            Kind::Message(form) => {
                let end = self.backwards.len();
                self.message(form, parts, depth)?;
                self.put_length_from(end) == 0
            }
            Kind::Group(form) => {
                self.put_number(Wire::GroupEnd.tag(field.number));
                self.message(form, parts, depth)?;
                false
            }
        })
    }

    fn put(&mut self, bytes: &[u8]) {
        self.backwards.extend(bytes.iter().rev());
    }

    fn put_number(&mut self, number: u64) {
        let mut bytes = [0; 10];
        let mut rest = &mut bytes[..];
        prost::encoding::encode_varint(number, &mut rest);
        let length = 10 - rest.len();
        self.put(&bytes[..length]);
    }

    /// Writes the length of the data written since the output had `end` bytes, and returns this length.
    fn put_length_from(&mut self, end: usize) -> usize {
        let length = self.backwards.len() - end;
        self.put_number(length as u64);
        length
    }
}
