//! Server-streaming methods: read-only handlers that run again after each change of their agent.
//!
//! This module has the handler's side of [`afdg_types::streams`]. The extension holds the connection and the cursor.

mod call;
mod cursor;
mod run;
mod updates;

pub use call::StreamCall;
pub use cursor::Cursor;
pub use run::StreamRun;
pub use updates::Updates;
