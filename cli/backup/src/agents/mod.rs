//! Export and import of agents. Each agent is one line of JSON with its entities and schedules.

mod export;
mod import;
mod line;

pub use export::{Exported, Selection, export, export_backup};
pub use import::{Imported, check_lines, import};
