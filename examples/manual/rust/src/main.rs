//! Runs the example of the manual that the variable `EXAMPLE` names: see `examples/manual/README.md`.

use afdg_agent::{AgentType, NativeHost};
use afdg_example_manual::*;
use std::process::ExitCode;

type Types = fn() -> Vec<AgentType>;

const EXAMPLES: &[(&str, Types)] = &[
    ("basket", basket::types),
    ("booking", booking::types),
    ("census", census::types),
    ("club", club::types),
    ("door", door::types),
    ("helpdesk", helpdesk::types),
    ("ledger", ledger::types),
    ("library", library::types),
    ("likes", likes::types),
    ("loan", loan::types),
    ("member", member::types),
    ("parcel", parcel::types),
    ("poet", poet::types),
    ("poll", poll::types),
    ("repository", repository::types),
    ("revenue", revenue::types),
    ("review", review::types),
    ("room", room::types),
    ("shipping", shipping::types),
    ("team", team::types),
    ("till", till::types),
    ("transfer", transfer::types),
    ("translator", translator::types),
    ("trial", trial::types),
    ("v2/club", afdg_example_manual_v2::club::types),
    ("v2/trial", afdg_example_manual_v2::trial::types),
];

fn main() -> ExitCode {
    let wanted = std::env::var("EXAMPLE").unwrap_or_default();
    let Some((_, types)) = EXAMPLES.iter().find(|(name, _)| *name == wanted) else {
        let names: Vec<_> = EXAMPLES.iter().map(|(name, _)| *name).collect();
        eprintln!("error: set the variable EXAMPLE to one of {}", names.join(", "));
        return ExitCode::from(2);
    };
    afdg_program::run(types().into_iter().fold(NativeHost::new(), NativeHost::with))
}
