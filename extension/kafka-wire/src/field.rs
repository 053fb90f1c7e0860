//! The types of fields, and the macro that declares structures of them.

use crate::{
    reader::{DecodeError, Reader, Width},
    writer::Writer,
};
use bytes::Bytes;

const STRING_BYTES_MAX: usize = i16::MAX as usize;

pub trait Field: Sized {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError>;
    fn write(&self, writer: &mut Writer);
}

/// Declares structures, with their fields in the order of the wire: `name: Type [versions] = default`.
///
/// A field without versions is in all of them. In other versions, it is not written, and is read as its default.
macro_rules! structures {
    ($($(#[$doc:meta])* $name:ident $(<$item:ident>)? {
        $($(#[$field_doc:meta])* $field:ident: $type:ty $([$versions:pat])? $(= $default:expr)?,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name $(<$item>)? {
            $($(#[$field_doc])* pub $field: $type,)*
        }

        impl $(<$item>)? Default for $name $(<$item>)? {
            fn default() -> Self {
                Self { $($field: structures!(@default $($default)?),)* }
            }
        }

        impl $(<$item: $crate::field::Field>)? $crate::field::Field for $name $(<$item>)? {
            fn read(reader: &mut $crate::reader::Reader) -> Result<Self, $crate::DecodeError> {
                let mut value = Self::default();
                $($(if matches!(reader.format.version, $versions))? {
                    value.$field = $crate::field::Field::read(reader)?;
                })*
                reader.skip_tags()?;
                Ok(value)
            }

            fn write(&self, writer: &mut $crate::writer::Writer) {
                $($(if matches!(writer.format.version, $versions))? {
                    $crate::field::Field::write(&self.$field, writer);
                })*
                writer.empty_tags();
            }
        }
    )*};
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
}
pub(crate) use structures;

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
                reader.fixed().map(Self::from_be_bytes)
            }

            fn write(&self, writer: &mut Writer) {
                writer.copy(&self.to_be_bytes());
            }
        }
    )*};
}
integers!(i8, i16, i32, i64);

impl Field for bool {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(i8::read(reader)? != 0)
    }

    fn write(&self, writer: &mut Writer) {
        i8::from(*self).write(writer);
    }
}

/// A structure that may be null.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Nullable<T>(pub Option<T>);

impl<T: Field> Field for Nullable<T> {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self((i8::read(reader)? >= 0).then(|| T::read(reader)).transpose()?))
    }

    fn write(&self, writer: &mut Writer) {
        self.0.as_ref().map_or(-1_i8, |_| 1).write(writer);
        self.0.iter().for_each(|value| value.write(writer));
    }
}

/// A type whose encoding begins with a length. An `Option` of it is written as the length -1.
pub trait Sequence: Sized {
    const WIDTH: Width = Width::Long;

    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError>;
    fn write_with_length(&self, writer: &mut Writer);
}

impl<T: Sequence> Field for T {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Option::<T>::read(reader)?.ok_or(DecodeError::Malformed("a required field is null"))
    }

    fn write(&self, writer: &mut Writer) {
        self.write_with_length(writer);
    }
}

impl<T: Sequence> Field for Option<T> {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        reader.length(T::WIDTH)?.map(|length| T::read_content(reader, length)).transpose()
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Some(value) => value.write_with_length(writer),
            None => writer.length(T::WIDTH, None),
        }
    }
}

impl Sequence for String {
    const WIDTH: Width = Width::Short;

    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError> {
        if length > STRING_BYTES_MAX {
            return Err(DecodeError::Malformed("a string is too long"));
        }
        Self::from_utf8(reader.bytes(length)?.to_vec())
            .map_err(|_| DecodeError::Malformed("a string is not UTF-8"))
    }

    /// Truncates a string that is too long, such as an error message that quotes a request.
    fn write_with_length(&self, writer: &mut Writer) {
        let text =
            (0..=self.len().min(STRING_BYTES_MAX)).rev().find_map(|end| self.get(..end)).unwrap_or_default();
        writer.length(Self::WIDTH, Some(text.len()));
        writer.copy(text.as_bytes());
    }
}

impl Sequence for Bytes {
    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError> {
        reader.bytes(length)
    }

    fn write_with_length(&self, writer: &mut Writer) {
        writer.length(Self::WIDTH, Some(self.len()));
        writer.share(self);
    }
}

impl<T: Field> Sequence for Vec<T> {
    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError> {
        reader.count_elements(length)?;
        // Grows only with the elements that are really there.
        let mut elements = Self::new();
        for _ in 0..length {
            elements.push(T::read(reader)?);
        }
        Ok(elements)
    }

    fn write_with_length(&self, writer: &mut Writer) {
        writer.length(Self::WIDTH, Some(self.len()));
        for element in self {
            element.write(writer);
        }
    }
}
