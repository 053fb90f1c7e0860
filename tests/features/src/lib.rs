//! Selects the same features of dependencies in all development builds, so that cargo compiles each crate once.
//!
//! Cargo combines the features that the selected packages ask for. This crate has no code, and names every outside
//! crate that the workspace names. It is a default member, for `cargo run`, and a development dependency of the other
//! members, for `cargo test -p CRATE`. `.ci/run features` checks the result.
//!
//! Programs that ship are built with `-p afdg-cli` or `cargo install`, which leave this crate out.
