//! Removes the bytes of deleted data from this node's files. See docs/internals/adr/0077-erasure.md.
//!
//! | file | contents |
//! | --- | --- |
//! | `rows` | a region's leader deletes at once what would expire or be collected later |
//! | `files` | the node rewrites its files, regularly and on request |

mod files;
mod rows;

pub use files::Purges;
pub use rows::purge_rows;
