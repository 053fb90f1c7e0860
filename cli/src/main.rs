//! The command `afdg`: grid servers, a development grid, calls, admin, demo and bench.

#![expect(clippy::result_large_err, reason = "a `CallFailure` is small beside the request that has failed")]

mod admin;
mod app;
mod arguments;
mod bench;
mod call;
mod cli;
mod client;
mod completion;
mod context;
mod demo;
mod dev;
mod doctor;
mod environment;
mod failure;
mod generate;
mod help;
mod migrate;
mod new;
mod output;
mod private_files;
mod proto;
mod random;
mod server;
mod sql;
mod test_grid;
mod tls;
mod token;
mod topic;

fn main() -> std::process::ExitCode {
    cli::main()
}
