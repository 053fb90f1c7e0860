//! Tagged fields at the end of an encoded value.
//!
//! In postcard, the list is the number of extensions, and then the tag, the length and the content of each. The numbers
//! are varints. The list is not empty, and its tags ascend.
//!
//! An unknown tag is an error. A replica that skipped the field would get other rows than the replicas that know it.

use afdg_types::encoding::{DecodeError, EncodeError};
use bytes::Bytes;

/// A tag and its content.
pub(crate) type Tagged = (u32, Bytes);

/// A field of `T` that is encoded only if it is set.
pub(crate) struct Extension<T> {
    pub tag: u32,
    /// Returns the content, or `None` if the field is not set.
    pub write: fn(&T) -> Result<Option<Bytes>, EncodeError>,
    /// Sets the field to the content.
    pub read: fn(&mut T, &[u8]) -> Result<(), DecodeError>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ExtensionError {
    #[error("this server does not know its extension {0}: start a newer server")]
    Unknown(u32),
    #[error("its list of extensions is empty, or not in ascending order")]
    InvalidList,
    #[error(transparent)]
    Content(#[from] DecodeError),
}

/// Returns the fields of `value` that are set.
pub(crate) fn write<T>(known: &[Extension<T>], value: &T) -> Result<Vec<Tagged>, EncodeError> {
    let mut list = Vec::new();
    for extension in known {
        list.extend((extension.write)(value)?.map(|content| (extension.tag, content)));
    }
    Ok(list)
}

/// Sets the fields of `value` that `list` contains.
pub(crate) fn read<T>(known: &[Extension<T>], list: &[Tagged], value: &mut T) -> Result<(), ExtensionError> {
    if list.is_empty() || !list.is_sorted_by(|(earlier, _), (later, _)| earlier < later) {
        return Err(ExtensionError::InvalidList);
    }
    for (tag, content) in list {
        let extension = known.iter().find(|known| known.tag == *tag).ok_or(ExtensionError::Unknown(*tag))?;
        (extension.read)(value, content)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::encoding;

    type Fields = [Option<u64>; 2];

    const KNOWN: [Extension<Fields>; 2] = [field::<0>(), field::<1>()];

    const fn field<const INDEX: usize>() -> Extension<Fields> {
        Extension {
            tag: INDEX as u32 + 1,
            write: |fields| fields[INDEX].map(|field| encoding::encode(1, &field)).transpose(),
            read: |fields, bytes| {
                fields[INDEX] = Some(encoding::decode(1, "a field", bytes)?);
                Ok(())
            },
        }
    }

    fn read_tags(tags: &[u32]) -> Result<(), ExtensionError> {
        let list: Vec<_> = tags.iter().map(|tag| (*tag, Bytes::from_static(&[1, 9]))).collect();
        read(&KNOWN, &list, &mut Fields::default())
    }

    #[test]
    fn only_the_fields_that_are_set_are_written_and_read() {
        assert_eq!(write(&KNOWN, &[None, None]), Ok(Vec::new()));
        for fields in [[Some(8), None], [None, Some(9)], [Some(8), Some(9)]] {
            let list = write(&KNOWN, &fields).unwrap();
            assert_eq!(list.len(), fields.iter().flatten().count());
            let mut found = Fields::default();
            read(&KNOWN, &list, &mut found).unwrap();
            assert_eq!(found, fields);
        }
    }

    #[test]
    fn an_unknown_tag_among_known_ones_is_refused() {
        assert_eq!(read_tags(&[1, 2, 3]), Err(ExtensionError::Unknown(3)));
        assert_eq!(read_tags(&[0, 1]), Err(ExtensionError::Unknown(0)));
    }

    #[test]
    fn a_damaged_list_is_refused() {
        for tags in [&[][..], &[1, 1], &[2, 1]] {
            assert_eq!(read_tags(tags), Err(ExtensionError::InvalidList), "{tags:?}");
        }
        let empty_content = read(&KNOWN, &[(1, Bytes::new())], &mut Fields::default());
        assert!(matches!(empty_content, Err(ExtensionError::Content(_))));
    }
}
