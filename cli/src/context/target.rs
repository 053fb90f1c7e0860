//! Selects the grid of a command from flags, variables and contexts.
//!
//! An address and its credentials are selected together, so credentials never reach a grid they were not meant for.

use super::Contexts;
use crate::{
    arguments::{ENDPOINT_DEFAULT, EndpointArgs, IdentityArgs},
    environment::{self, read},
    failure::usage,
};
use afdg_runtime::read_text;
use std::{fmt, fs::File, path::Path};

/// The grid of a command.
pub struct Target {
    pub endpoint: String,
    pub identity: IdentityArgs,
    pub source: Source,
}

/// The origin of a grid's address.
pub enum Source {
    Flag,
    Variable,
    Context(String),
    Default,
}

impl Target {
    pub fn of(args: &EndpointArgs) -> anyhow::Result<Self> {
        let without_context =
            |endpoint, source| Ok(Self { endpoint, identity: args.identity.or_environment(), source });
        if let Some(endpoint) = &args.endpoint {
            return without_context(endpoint.clone(), Source::Flag);
        }
        if let Some(name) = &args.context {
            return Self::of_context(name, &args.identity);
        }
        // An empty variable is a script's mistake, which must not select the current context.
        let given = |variable| std::env::var(variable).ok();
        let name = match (given(environment::CONTEXT), given(environment::ENDPOINT)) {
            (Some(name), _) => Some(name),
            (None, Some(endpoint)) => return without_context(endpoint, Source::Variable),
            (None, None) => Contexts::load()?.current,
        };
        let Some(name) = name else { return without_context(ENDPOINT_DEFAULT.to_owned(), Source::Default) };
        let mut variables = [environment::ENDPOINT, environment::TLS, environment::TOKEN].into_iter();
        match variables.find(|variable| read(variable).is_some()) {
            Some(variable) => usage(format!(
                "both {variable} and the context '{name}' apply; unset the variable, or choose with --context or --endpoint"
            )),
            None => Self::of_context(&name, &args.identity),
        }
    }

    fn of_context(name: &str, flags: &IdentityArgs) -> anyhow::Result<Self> {
        let contexts = Contexts::load()?;
        let context = contexts.named(name)?;
        let token = match (&flags.token, &context.token_file) {
            (None, Some(file)) => Some(read_token(file)?),
            (token, _) => token.clone(),
        };
        let identity = IdentityArgs { tls: flags.tls.clone().or_else(|| context.tls.clone()), token };
        Ok(Self { endpoint: context.endpoint.clone(), identity, source: Source::Context(name.to_owned()) })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => f.write_str("--endpoint"),
            Self::Variable => f.write_str(environment::ENDPOINT),
            Self::Context(name) => write!(f, "context {name}"),
            Self::Default => f.write_str("default"),
        }
    }
}

pub fn read_token(file: &Path) -> anyhow::Result<String> {
    match File::open(file).and_then(read_text) {
        Ok(text) if text.split_whitespace().count() == 1 => Ok(text.trim().to_owned()),
        Ok(_) => usage(format!("{} must contain a token and nothing else", file.display())),
        Err(error) => usage(format!("can't read the token in {}: {error}", file.display())),
    }
}
