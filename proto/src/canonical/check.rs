//! Check whether a request is in canonical form, in one pass and without allocation.

use super::{
    DEPTH_MAX,
    plan::{Kind, Message, Shape},
};
use crate::wire::{Reader, Wire};
use afdg_types::planted::{Bug, planted};

/// Returns whether a request is in canonical form. `false` also for bytes that are not a valid message.
pub(super) fn is_canonical(messages: &[Message], form: usize, request: &[u8]) -> bool {
    Check { messages }.message(form, request, DEPTH_MAX).is_some()
}

/// Checks messages. All functions return `None` as soon as they find something that is not canonical.
struct Check<'a> {
    messages: &'a [Message],
}

impl Check<'_> {
    fn message(&self, form: usize, bytes: &[u8], depth: usize) -> Option<()> {
        let depth = depth.checked_sub(1)?;
        let mut fields = self.messages.get(form)?.fields.iter().peekable();
        let mut reader = Reader::new(bytes);
        let (mut last_number, mut last_key, mut oneofs_set) = (0, None, 0_u64);
        while !reader.is_empty() {
            let (number, wire, is_minimal) = reader.tag()?;
            let is_again = number == last_number;
            if number < last_number || !is_minimal {
                return None;
            }
            last_number = number;
            while fields.next_if(|field| field.number < number).is_some() {}
            let Some(field) = fields.peek().filter(|field| field.number == number) else {
                reader.skip(number, wire)?;
                continue;
            };
            match field.shape {
                Shape::One { .. } if is_again => return None,
                Shape::One { is_implicit } => {
                    if let Some(oneof) = field.oneof {
                        // Messages with more than 64 oneofs are rare, and always count as not canonical.
                        let bit = 1_u64.checked_shl(oneof.cast_unsigned())?;
                        if oneofs_set & bit != 0 {
                            return None;
                        }
                        oneofs_set |= bit;
                    }
                    (wire == field.kind.wire()).then_some(())?;
                    self.value(field.kind, &mut reader, is_implicit, depth)?;
                }
                Shape::List => {
                    (wire == field.kind.wire()).then_some(())?;
                    self.value(field.kind, &mut reader, false, depth)?;
                }
                Shape::PackedList => {
                    if is_again || wire != Wire::Bytes {
                        return None;
                    }
                    let mut values = Reader::new(minimal_bytes(&mut reader)?);
                    (!values.is_empty()).then_some(())?;
                    while !values.is_empty() {
                        self.value(field.kind, &mut values, false, depth)?;
                    }
                }
                Shape::Map(order) => {
                    let Kind::Message(entry_form) = field.kind else { return None };
                    (wire == field.kind.wire()).then_some(())?;
                    let entry = minimal_bytes(&mut reader)?;
                    self.message(entry_form, entry, depth)?;
                    let entry_form = self.messages.get(entry_form)?;
                    let key = entry_form.key(order, entry_form.key_in(entry)?)?;
                    if is_again && last_key >= Some(key) && !planted(Bug::DigestOfMapOrder) {
                        return None;
                    }
                    last_key = Some(key);
                }
            }
        }
        Some(())
    }

    /// Checks one value. If `is_implicit`, the default value is not canonical.
    #[inline]
    fn value(&self, kind: Kind, reader: &mut Reader<'_>, is_implicit: bool, depth: usize) -> Option<()> {
        let is_default = match kind {
            Kind::Bool | Kind::Int32 | Kind::Bits32 | Kind::Bits64 => {
                let number = reader.varint()?;
                if !number.is_minimal || kind.number(number.value) != number.value {
                    return None;
                }
                number.value == 0
            }
            Kind::Fixed32 => reader.take(4)? == [0; 4],
            Kind::Fixed64 => reader.take(8)? == [0; 8],
            Kind::Bytes => minimal_bytes(reader)?.is_empty(),
            Kind::Message(form) => {
                let message = minimal_bytes(reader)?;
                self.message(form, message, depth)?;
                message.is_empty()
            }
            // Groups are rare, and always count as not canonical.
            Kind::Group(_) => return None,
        };
        (!is_default || !is_implicit).then_some(())
    }
}

/// Reads a length, whose encoding must be as short as possible, and returns the bytes that follow it.
#[inline]
fn minimal_bytes<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let length = reader.varint()?;
    length.is_minimal.then_some(())?;
    reader.take(usize::try_from(length.value).ok()?)
}
