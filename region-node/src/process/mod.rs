//! Runs a region node as a process. A program that needs no development grid only calls [`run()`]. A program
//! with its own command line calls [`resolve`] and [`serve`] instead.

mod command_line;
mod run;
mod settings;

pub use run::{
    HostWatch, begin, begin_as_asked, check_types, run, serve, serve_watched, serve_with_apps, try_run,
};
pub use settings::{File, resolve};
