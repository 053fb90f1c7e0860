//! Writes the primitive types of the protocol.

use crate::reader::{Format, Width};
use bytes::{BufMut, Bytes, BytesMut};

/// Larger byte strings become chunks of their own.
const COPIED_BYTES_MAX: usize = 4 * 1024;

#[derive(Default)]
pub struct Writer {
    pub format: Format,
    chunks: Vec<Bytes>,
    tail: BytesMut,
}

impl Writer {
    pub fn copy(&mut self, bytes: &[u8]) {
        self.tail.put_slice(bytes);
    }

    pub fn share(&mut self, bytes: &Bytes) {
        if bytes.len() <= COPIED_BYTES_MAX {
            self.copy(bytes);
        } else {
            self.chunks.extend([self.tail.split().freeze(), bytes.clone()]);
        }
    }

    /// Writes a length. `None` stands for null.
    pub fn length(&mut self, width: Width, length: Option<usize>) {
        match width {
            _ if self.format.is_flexible => self.varint(length.map_or(0, |length| length + 1)),
            Width::Short => self.tail.put_i16(length.map_or(-1, |length| length as i16)),
            Width::Long => self.tail.put_i32(length.map_or(-1, |length| length as i32)),
        }
    }

    /// Ends a structure, without tagged fields.
    pub fn empty_tags(&mut self) {
        if self.format.is_flexible {
            self.varint(0);
        }
    }

    /// Returns the chunks of a frame. The first one is the size of the others.
    pub fn into_frame(mut self) -> Vec<Bytes> {
        self.chunks.push(self.tail.freeze());
        let size: usize = self.chunks.iter().map(Bytes::len).sum();
        self.chunks.insert(0, Bytes::copy_from_slice(&(size as u32).to_be_bytes()));
        self.chunks
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.tail.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.tail.put_u8(value as u8);
    }
}
