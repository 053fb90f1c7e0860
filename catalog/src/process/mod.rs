//! The settings of a catalog server that runs as a process. [`resolve`] combines its file with the environment.

mod settings;

pub use settings::{File, resolve};
