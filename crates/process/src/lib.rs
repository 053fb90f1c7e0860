//! The process around a server: settings from a file and the environment, logging, signals and exit codes.
//!
//! This crate has what all three kinds of servers share. The settings of each kind are in the module `process` of its
//! crate.

#[cfg(feature = "mimalloc")]
mod allocator;
mod end;
pub mod environment;
mod error;
mod format_version;
mod peer_token;
mod process_settings;
mod protection;
mod settings;
mod timing;
mod traces;

pub use end::End;
pub use error::{ProcessError, SettingsError};
pub use format_version::format_version;
pub use peer_token::peer_token;
pub use process_settings::{AppSettings, ProcessFile, ProcessSettings};
pub use protection::{Protection, ProtectionFile};
pub use settings::{Settings, Shown, Value, read_file};
pub use timing::TimingFile;
pub use traces::{Collector, TraceExport, TraceSettings, TracesFile};

/// Creates [the runtime of a process](afdg_runtime::process::runtime), and prepares the allocator for its threads.
#[doc(hidden)] // For AFDG's programs.
pub fn runtime(hosts_agents: bool) -> std::io::Result<tokio::runtime::Runtime> {
    let builder = &mut afdg_runtime::process::runtime_builder(hosts_agents);
    #[cfg(feature = "mimalloc")]
    allocator::keep_spare_blocks(builder);
    builder.build()
}
