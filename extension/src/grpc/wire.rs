//! Iterates over the fields of an encoded protobuf message without its schema.

use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field},
};

/// One field of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Field<'a> {
    pub(crate) number: u32,
    pub(crate) value: Value<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    /// A string, bytes, message or packed list.
    Bytes(&'a [u8]),
    /// Any other wire type. Its value is not needed.
    Other,
}

/// Iterator over the top-level fields of a message, in order. Ends after the first error.
pub(crate) struct Fields<'a> {
    rest: &'a [u8],
}

pub(crate) fn fields(message: &[u8]) -> Fields<'_> {
    Fields { rest: message }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<Field<'a>, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_err() {
            self.rest = &[];
        }
        Some(field)
    }
}

impl<'a> Fields<'a> {
    /// Returns the bytes that have not been read yet.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    fn field(&mut self) -> Result<Field<'a>, DecodeError> {
        let (number, wire_type) = decode_key(&mut self.rest)?;
        let start = self.rest;
        skip_field(wire_type, number, &mut self.rest, DecodeContext::default())?;
        let value = match wire_type {
            WireType::LengthDelimited => {
                let mut value = &start[..start.len() - self.rest.len()];
                decode_varint(&mut value)?;
                Value::Bytes(value)
            }
            _ => Value::Other,
        };
        Ok(Field { number, value })
    }
}

/// Appends a field that holds bytes.
pub(crate) fn put_bytes_field(message: &mut Vec<u8>, number: u32, value: &[u8]) {
    encode_key(number, WireType::LengthDelimited, message);
    encode_varint(value.len() as u64, message);
    message.extend_from_slice(value);
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Random numbers that are the same in every run (xorshift64*).
    pub(crate) struct Seeded(pub(crate) u64);

    impl Seeded {
        pub(crate) fn below(&mut self, bound: u64) -> u64 {
            self.0 ^= self.0 >> 12;
            self.0 ^= self.0 << 25;
            self.0 ^= self.0 >> 27;
            (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 16) % bound
        }
    }

    fn read(message: &[u8]) -> Result<Vec<(u32, Value<'_>)>, DecodeError> {
        fields(message).map(|field| field.map(|field| (field.number, field.value))).collect()
    }

    #[test]
    fn every_wire_type_is_passed_over() {
        let message = [
            0x08, 0x96, 0x01, // 1: varint
            0x11, 1, 2, 3, 4, 5, 6, 7, 8, // 2: 64 bits
            0x1a, 2, b'h', b'i', // 3: bytes
            0x23, 0x2b, 0x08, 1, 0x2c, 0x24, // 4: group with group 5
            0x35, 1, 2, 3, 4, // 6: 32 bits
        ];
        let expected = [
            (1, Value::Other),
            (2, Value::Other),
            (3, Value::Bytes(b"hi")),
            (4, Value::Other),
            (6, Value::Other),
        ];
        assert_eq!(read(&message), Ok(expected.to_vec()));
        for cut in 1..message.len() {
            let whole = [3, 12, 16, 22].contains(&cut);
            assert_eq!(read(&message[..cut]).is_ok(), whole, "cut at {cut}");
        }
    }

    #[test]
    fn broken_messages_are_refused() {
        let deep = vec![0x0b; 200];
        for bad in [
            &[0x00][..],
            &[0x02, 0],
            &[0x0c],
            &[0x0b, 0x14],
            &[0x0e],
            &[0x0f],
            &[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
            &[0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02],
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0x01, 0],
            &deep,
        ] {
            assert!(read(bad).is_err(), "{bad:?} was taken");
        }
    }

    #[test]
    fn random_bytes_neither_panic_nor_loop() {
        let mut seeded = Seeded(0x5eed);
        for _ in 0..200_000 {
            let bytes: Vec<u8> = (0..seeded.below(40)).map(|_| seeded.below(256) as u8).collect();
            assert!(fields(&bytes).count() <= bytes.len());
        }
    }

    #[test]
    fn what_is_put_reads_back() {
        let mut message = Vec::new();
        put_bytes_field(&mut message, 536_870_911, &[7; 300]);
        put_bytes_field(&mut message, 1, b"");
        let expected = [(536_870_911, Value::Bytes(&[7; 300][..])), (1, Value::Bytes(b""))];
        assert_eq!(read(&message), Ok(expected.to_vec()));
    }
}
