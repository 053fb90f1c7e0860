//! Tests that run the program `afdg`. They are in this package because cargo builds `afdg` for them.

mod command_line;
mod dev_grid;
mod operators;
mod processes;
