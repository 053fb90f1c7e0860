//! Tests that equal messages have equal digests in all encodings, and that different messages have different
//! ones.

use super::{RequestForms, check, write};
use afdg_types::RequestDigest;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::{collections::HashMap, time::Instant};

const FILE: &str = r#"
syntax = "proto3";
package t;
import "google/protobuf/struct.proto";
message All {
  double double = 1; float float = 2; int32 int32 = 3; int64 int64 = 4; uint32 uint32 = 5; uint64 uint64 = 6;
  sint32 sint32 = 7; sint64 sint64 = 8; fixed32 fixed32 = 9; fixed64 fixed64 = 10; sfixed32 sfixed32 = 11;
  sfixed64 sfixed64 = 12; bool bool = 13; string string = 14; bytes bytes = 15; Choice choice = 16;
  optional int32 maybe = 17; optional string maybe_text = 18;
  All inner = 19;
  repeated int32 numbers = 20; repeated sint64 loose = 21 [packed = false]; repeated string texts = 22;
  repeated All list = 23; repeated double doubles = 24; repeated Choice choices = 25;
  map<string, string> labels = 26; map<sint32, All> parts = 27; map<bool, Choice> flags = 28;
  map<sfixed32, double> fixed = 29; map<int64, bytes> signed = 30; map<uint64, uint64> unsigned = 31;
  oneof one { int32 one_number = 32; All one_message = 33; string one_text = 34; }
  google.protobuf.Struct any = 35;
}
enum Choice { NONE = 0; SOME = 1; LESS = -1; }
"#;

struct Source;

impl protox::file::FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<protox::file::File, protox::Error> {
        match name {
            "t.proto" => protox::file::File::from_source(name, FILE),
            name => protox::file::GoogleFileResolver::new().open_file(name),
        }
    }
}

fn all() -> (MessageDescriptor, RequestForms) {
    let mut compiler = protox::Compiler::with_file_resolver(Source);
    let set = compiler.include_imports(true).open_file("t.proto").unwrap().encode_file_descriptor_set();
    let message = DescriptorPool::decode(&set[..]).unwrap().get_message_by_name("t.All").unwrap();
    (message, RequestForms::new(&set, [("Do", "t.All")]).unwrap())
}

/// Creates random messages, and encodes them in random ways that protobuf allows.
struct Random(StdRng);

impl Random {
    fn message(&mut self, message: &MessageDescriptor, depth: u32) -> DynamicMessage {
        let mut made = DynamicMessage::new(message.clone());
        let fields: Vec<_> = message.fields().collect();
        for _ in 0..self.0.random_range(0..8) {
            let field = &fields[self.0.random_range(0..fields.len())];
            if depth > 0 || !matches!(field.kind(), Kind::Message(_)) {
                let value = self.value_of(field, depth);
                made.set_field(field, value);
            }
        }
        made
    }

    fn value_of(&mut self, field: &FieldDescriptor, depth: u32) -> Value {
        let count = self.0.random_range(0..5);
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let (key, value) = (entry.map_entry_key_field(), entry.map_entry_value_field());
                let entries = (0..count).map(|_| {
                    (self.value(&key.kind(), depth).into_map_key().unwrap(), self.value(&value.kind(), depth))
                });
                Value::Map(entries.collect())
            }
            kind if field.is_list() => Value::List((0..count).map(|_| self.value(&kind, depth)).collect()),
            kind => self.value(&kind, depth),
        }
    }

    fn value(&mut self, kind: &Kind, depth: u32) -> Value {
        // Mostly small numbers, so that equal and default values occur, and sometimes extreme ones.
        let number: i64 = match self.0.random_range(0..8) {
            0 => i64::MIN,
            1 => i64::MAX,
            2 => self.0.random(),
            _ => self.0.random_range(-2..3),
        };
        let text = ["", "a", "b", "ab"][self.0.random_range(0..4)];
        match kind {
            Kind::Double => Value::F64(number as f64 / 2.0),
            Kind::Float => Value::F32(number as f32 / 2.0),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(number as i32),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(number),
            Kind::Uint32 | Kind::Fixed32 => Value::U32(number as u32),
            Kind::Uint64 | Kind::Fixed64 => Value::U64(number as u64),
            Kind::Bool => Value::Bool(number % 2 == 0),
            Kind::String => Value::String(text.to_owned()),
            Kind::Bytes => Value::Bytes(text.into()),
            Kind::Enum(_) => Value::EnumNumber(number as i32 % 2),
            Kind::Message(message) => Value::Message(self.message(message, depth.saturating_sub(1))),
        }
    }

    /// Returns a random encoding of a message, with the field `unknown` at a random position.
    fn encode(&mut self, message: &DynamicMessage, unknown: &[u8]) -> Vec<u8> {
        let mut pieces: Vec<Vec<u8>> = vec![unknown.to_vec()];
        for field in message.descriptor().fields() {
            let value = message.get_field(&field);
            let is_set = message.has_field(&field);
            match &*value {
                Value::Map(entries) if is_set => pieces.extend(self.entries(&field, entries)),
                Value::List(values) if is_set => pieces.push(self.list(&field, values)),
                value if is_set || (!field.supports_presence() && !field.is_list() && !field.is_map()) => {
                    pieces.push(self.singular(&field, value, is_set));
                }
                _ => {}
            }
        }
        pieces.shuffle(&mut self.0);
        pieces.concat()
    }

    fn entries(&mut self, field: &FieldDescriptor, entries: &HashMap<MapKey, Value>) -> Vec<Vec<u8>> {
        let Kind::Message(entry) = field.kind() else { panic!("a map has entries") };
        let (key_field, value_field) = (entry.map_entry_key_field(), entry.map_entry_value_field());
        let encode = |(key, value): (&MapKey, &Value)| {
            let mut parts = [
                self.singular(&key_field, &key.clone().into(), true),
                self.singular(&value_field, value, true),
            ];
            parts.shuffle(&mut self.0);
            let mut bytes = self.tag(field.number(), 2);
            let body = parts.concat();
            bytes.extend(self.varint(body.len() as u64));
            bytes.extend(body);
            bytes
        };
        entries.iter().map(encode).collect()
    }

    fn list(&mut self, field: &FieldDescriptor, values: &[Value]) -> Vec<u8> {
        let is_packable = !matches!(field.kind(), Kind::Message(_) | Kind::String | Kind::Bytes);
        let mut bytes = Vec::new();
        let mut rest = values;
        while !rest.is_empty() {
            let (some, others) = rest.split_at(self.0.random_range(1..=rest.len()));
            rest = others;
            if is_packable && self.0.random() {
                let packed: Vec<u8> =
                    some.iter().flat_map(|value| self.scalar(&field.kind(), value)).collect();
                bytes.extend(self.tag(field.number(), 2));
                bytes.extend(self.varint(packed.len() as u64));
                bytes.extend(packed);
            } else {
                some.iter().for_each(|value| bytes.extend(self.tagged(field, value)));
            }
        }
        bytes
    }

    /// Encodes a singular field. Sometimes another value precedes it, a message is split into two parts, or a
    /// default value is omitted.
    fn singular(&mut self, field: &FieldDescriptor, value: &Value, is_set: bool) -> Vec<u8> {
        let is_entry = field.parent_message().is_map_entry();
        if (!is_set || (is_entry && value.is_default(&field.kind()))) && self.0.random() {
            return Vec::new();
        }
        let mut bytes = Vec::new();
        if self.0.random_range(0..4) == 0 && !matches!(field.kind(), Kind::Message(_)) {
            let other = self.value(&field.kind(), 0);
            bytes.extend(self.tagged(field, &other));
        }
        if let Value::Message(message) = value
            && self.0.random_range(0..3) == 0
        {
            // Two parts, which decoders merge. Each field goes into one of them.
            let (mut one, mut other) = (message.clone(), message.clone());
            for field in message.descriptor().fields() {
                if self.0.random() { one.clear_field(&field) } else { other.clear_field(&field) }
            }
            for half in [one, other] {
                // Encoded without default values: one in the second part would replace the value in the
                // first.
                bytes.extend(self.tagged(field, &Value::Bytes(half.encode_to_vec().into())));
            }
            return bytes;
        }
        bytes.extend(self.tagged(field, value));
        bytes
    }

    fn tagged(&mut self, field: &FieldDescriptor, value: &Value) -> Vec<u8> {
        let wire = match field.kind() {
            Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => 1,
            Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => 5,
            Kind::String | Kind::Bytes | Kind::Message(_) => 2,
            _ => 0,
        };
        let mut bytes = self.tag(field.number(), wire);
        bytes.extend(self.scalar(&field.kind(), value));
        bytes
    }

    fn scalar(&mut self, kind: &Kind, value: &Value) -> Vec<u8> {
        let with_length = |random: &mut Self, bytes: &[u8]| {
            let mut all = random.varint(bytes.len() as u64);
            all.extend(bytes);
            all
        };
        match (kind, value) {
            (_, Value::F64(number)) => number.to_le_bytes().to_vec(),
            (_, Value::F32(number)) => number.to_le_bytes().to_vec(),
            (Kind::Fixed32, Value::U32(number)) => number.to_le_bytes().to_vec(),
            (Kind::Sfixed32, Value::I32(number)) => number.to_le_bytes().to_vec(),
            (Kind::Fixed64, Value::U64(number)) => number.to_le_bytes().to_vec(),
            (Kind::Sfixed64, Value::I64(number)) => number.to_le_bytes().to_vec(),
            (Kind::Sint32, Value::I32(number)) => self.varint(((number << 1) ^ (number >> 31)) as u32 as u64),
            (Kind::Sint64, Value::I64(number)) => self.varint(((number << 1) ^ (number >> 63)) as u64),
            // Some encoders omit the sign extension.
            (_, Value::I32(number) | Value::EnumNumber(number)) if self.0.random() => {
                self.varint(*number as u32 as u64)
            }
            (_, Value::I32(number) | Value::EnumNumber(number)) => self.varint(*number as i64 as u64),
            (_, Value::I64(number)) => self.varint(*number as u64),
            (_, Value::U32(number)) => self.varint((*number).into()),
            (_, Value::U64(number)) => self.varint(*number),
            (_, Value::Bool(flag)) => self.varint((*flag).into()),
            (_, Value::String(text)) => with_length(self, text.as_bytes()),
            (_, Value::Bytes(bytes)) => with_length(self, bytes),
            (_, Value::Message(message)) => {
                let bytes = self.encode(message, b"");
                with_length(self, &bytes)
            }
            (_, Value::List(_) | Value::Map(_)) => panic!("it is no single value"),
        }
    }

    fn tag(&mut self, number: u32, wire: u64) -> Vec<u8> {
        self.varint(u64::from(number) << 3 | wire)
    }

    /// Encodes a varint, sometimes with more bytes than necessary.
    fn varint(&mut self, number: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        prost::encoding::encode_varint(number, &mut bytes);
        if bytes.len() < 5 && self.0.random_range(0..10) == 0 {
            *bytes.last_mut().unwrap() |= 0x80;
            bytes.extend([0x80, 0]);
        }
        bytes
    }
}

/// Fields that `All` does not have, and a value with the wrong type for its field.
const UNKNOWN: [&[u8]; 5] =
    [b"", b"\xc0\x3e\x01", b"\xc2\x3e\x01a", b"\xc3\x3e\x08\x01\xc4\x3e", b"\x0a\x01x"];

fn canonical(forms: &RequestForms, bytes: &[u8]) -> Vec<u8> {
    write::canonical(&forms.messages, forms.methods["Do"], bytes).expect("it is a message")
}

#[test]
fn a_message_has_one_digest_however_it_is_encoded_and_another_one_has_another() {
    let (descriptor, forms) = all();
    for seed in 0..1_000 {
        let mut random = Random(StdRng::seed_from_u64(seed));
        let message = random.message(&descriptor, 3);
        let unknown = UNKNOWN[random.0.random_range(0..UNKNOWN.len())];
        let (one, other) = (random.encode(&message, unknown), random.encode(&message, unknown));
        let form = canonical(&forms, &one);
        assert_eq!(form, canonical(&forms, &other), "seed {seed}: {one:x?}\n{other:x?}");
        assert_eq!(canonical(&forms, &form), form, "seed {seed}");
        // The canonical form decodes to the same message.
        let decode = |bytes: &[u8]| DynamicMessage::decode(descriptor.clone(), bytes).unwrap();
        // Decoded twice, since the first decoding keeps explicit default values.
        let read = |bytes: &[u8]| decode(&decode(bytes).encode_to_vec());
        if unknown.is_empty() {
            assert!(read(&form) == read(&one), "seed {seed}: {one:x?}\n{form:x?}");
            assert!(
                check::is_canonical(&forms.messages, forms.methods["Do"], &form),
                "seed {seed}: {form:x?}"
            );
            assert_eq!(forms.digest("Do", &form), None);
        }
        if check::is_canonical(&forms.messages, forms.methods["Do"], &one) {
            assert_eq!(form, one, "seed {seed}");
        }
        let different = random.message(&descriptor, 3);
        let is_same = read(&canonical(&forms, &different.encode_to_vec()))
            == read(&canonical(&forms, &message.encode_to_vec()));
        assert_eq!(
            canonical(&forms, &different.encode_to_vec()) == canonical(&forms, &message.encode_to_vec()),
            is_same
        );
    }
}

#[test]
fn what_encoders_are_free_in_makes_no_difference() {
    let (_, forms) = all();
    for (what, one, other) in [
        ("a default spelled out", &b""[..], &b"\x18\x00"[..]),
        ("the order of fields", b"\x18\x01\x20\x02", b"\x20\x02\x18\x01"),
        ("the last of several values", b"\x18\x02", b"\x18\x01\x18\x02"),
        ("packed or not", b"\xa2\x01\x02\x01\x02", b"\xa0\x01\x01\xa0\x01\x02"),
        ("a list that is declared not to be packed", b"\xa8\x01\x01\xa8\x01\x02", b"\xaa\x01\x02\x01\x02"),
        (
            "the order of map entries",
            b"\xd2\x01\x03\x0a\x01a\xd2\x01\x03\x0a\x01b",
            b"\xd2\x01\x03\x0a\x01b\xd2\x01\x03\x0a\x01a",
        ),
        (
            "the last entry of a key",
            b"\xd2\x01\x03\x12\x01b",
            b"\xd2\x01\x05\x0a\x00\x12\x01a\xd2\x01\x03\x12\x01b",
        ),
        ("a oneof that was set before", b"\x80\x02\x07", b"\x92\x02\x01a\x80\x02\x07"),
        (
            "a message of a oneof, cleared between",
            b"\x8a\x02\x02\x18\x01",
            b"\x8a\x02\x02\x20\x01\x80\x02\x07\x8a\x02\x02\x18\x01",
        ),
        ("a message in parts", b"\x9a\x01\x04\x18\x01\x20\x02", b"\x9a\x01\x02\x20\x02\x9a\x01\x02\x18\x01"),
    ] {
        assert_eq!(canonical(&forms, other), one, "{what}");
        assert_eq!(forms.digest("Do", one), None, "{what}");
        assert_eq!(forms.digest("Do", other), Some(RequestDigest::of(one)), "{what}");
    }
    for (what, one, other) in [
        ("presence", &b""[..], &b"\x88\x01\x00"[..]),
        ("an empty message", b"", b"\x9a\x01\x00"),
        ("the order of a list", b"\xa2\x01\x02\x01\x02", b"\xa2\x01\x02\x02\x01"),
        ("an unknown field's bytes", b"\xc0\x3e\x01", b"\xc0\x3e\x81\x00"),
    ] {
        assert_ne!(canonical(&forms, one), canonical(&forms, other), "{what}");
    }
}

#[test]
fn any_bytes_are_taken() {
    let (_, forms) = all();
    let mut random = StdRng::seed_from_u64(7);
    let mut messages = 0;
    for _ in 0..200_000 {
        let length = random.random_range(0..24);
        let bytes: Vec<u8> = (0..length)
            .map(|_| [random.random(), random.random_range(0..32)][random.random_range(0..2)])
            .collect();
        let root = forms.methods["Do"];
        let form = write::canonical(&forms.messages, root, &bytes);
        if check::is_canonical(&forms.messages, root, &bytes) {
            assert_eq!(form.as_deref(), Some(&bytes[..]), "{bytes:x?}");
        }
        if let Some(form) = form {
            messages += 1;
            assert_eq!(write::canonical(&forms.messages, root, &form), Some(form), "{bytes:x?}");
        }
    }
    assert!(messages > 1_000, "{messages}");
    // Nested more deeply than decoders accept.
    let deep = (0..200).fold(Vec::new(), |inner: Vec<u8>, _| {
        let mut outer = b"\x9a\x01".to_vec();
        prost::encoding::encode_varint(inner.len() as u64, &mut outer);
        outer.extend(inner);
        outer
    });
    assert_eq!(forms.digest("Do", &deep), None);
}

#[test]
fn what_a_hostile_request_costs_grows_with_its_size_only() {
    let (_, forms) = all();
    let flood = |piece: &[u8]| piece.repeat(1 << 18);
    let mut big_entry = b"\xd2\x01\x80\x80\x10".to_vec();
    big_entry.extend(b"\x18\x01".repeat(1 << 17));
    big_entry.extend(b"\xd2\x01\x00".repeat(1 << 17));
    let requests = [flood(b"\x20\x01\x18\x01"), flood(b"\xd2\x01\x00"), flood(b"\x9a\x01\x00"), big_entry];
    for request in requests {
        let start = Instant::now();
        let _ = forms.digest("Do", &request);
        // Takes about 0.1 s in a debug build. A quadratic algorithm would take hours.
        assert!(start.elapsed().as_secs() < 60, "{:x?}", &request[..8]);
    }
}

/// Prints the time per request: `cargo test --release -p afdg-proto --lib canonical -- --ignored
/// --nocapture`.
#[test]
#[ignore = "measures"]
#[allow(clippy::print_stdout, reason = "that is what it is for")]
fn the_time_that_a_digest_takes() {
    let (descriptor, forms) = all();
    let mut deposit = DynamicMessage::new(descriptor.clone());
    deposit.set_field_by_name("string", Value::String("alice".to_owned()));
    deposit.set_field_by_name("int64", Value::I64(500));
    let mut random = Random(StdRng::seed_from_u64(3));
    let large =
        (0..).map(|_| random.message(&descriptor, 3)).find(|message| message.encoded_len() > 1_000).unwrap();
    for (what, message) in [("a small request", deposit), ("a large one", large)] {
        let form = canonical(&forms, &message.encode_to_vec());
        let mut other = b"\x20\x01".to_vec();
        other.extend(&form);
        for (how, bytes) in [("in its canonical form", &form), ("in another", &other)] {
            let (start, rounds) = (Instant::now(), 200_000);
            for _ in 0..rounds {
                std::hint::black_box(forms.digest("Do", std::hint::black_box(bytes)));
            }
            println!("{what} of {} bytes {how}: {:?}", bytes.len(), start.elapsed() / rounds);
        }
    }
}
