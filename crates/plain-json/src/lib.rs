//! The JSON that people write by hand, for messages of Python and TypeScript. Pure.
//!
//! Protobuf's own mapping has no required fields, takes an empty list for an absent one, and shows the wrappers and
//! oneofs that nested lists and unions need. A [`Form`] rewrites JSON from and to that mapping, which `prost-reflect`
//! then converts. It follows two sources in a type's descriptors:
//!
//! - the option `(afdg.json)`, which is part of the `.proto` and so the same in all languages;
//! - [`Note`]s, which a node adds from what its workers say about their code.

mod form;
mod notes;
mod read;
mod text;
mod write;

pub use form::{Dialect, Form};
pub use notes::{DECIMAL, JsonOptions, Note, StoredPart, StoredType, TIME, annotate};
pub use read::{Problem, Read};
pub use text::indented;
