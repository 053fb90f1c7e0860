//! The promises of one script, by the names that it gives them.

use crate::actions::append;
use afdg_agent::{Action, AgentError, Branch, Context, NamedPromise, Promise, TypedPromise};
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::Path, time::Duration};

/// A name that is in neither map means a named promise.
#[derive(Default)]
pub struct Promises {
    plain: BTreeMap<String, Promise>,
    typed: BTreeMap<String, TypedPromise<i64>>,
}

pub fn named(name: &str) -> NamedPromise<String> {
    NamedPromise::named(name)
}

impl Promises {
    /// Creates a promise, and writes its id to `file` in an action.
    pub async fn create(
        &mut self,
        ctx: &mut Context,
        name: &str,
        file: &Path,
        is_typed: bool,
    ) -> Result<usize, AgentError> {
        let id = if is_typed {
            let promise = ctx.promise_of("amount").await?;
            self.typed.entry(name.to_owned()).or_insert(promise).id()
        } else {
            let promise = ctx.promise().await?;
            self.plain.entry(name.to_owned()).or_insert(promise).id()
        };
        ctx.run_action(Action::new(name, |_| async { append(file, id) })).await
    }

    /// Only the wait for a plain promise fails at its timeout.
    pub async fn wait(
        &mut self,
        ctx: &mut Context,
        name: &str,
        timeout: Duration,
    ) -> Result<Value, AgentError> {
        match (self.plain.remove(name), self.typed.get(name)) {
            (Some(plain), _) => ctx.wait(plain, timeout).await,
            (None, Some(typed)) => Ok(json!(ctx.wait_for(typed, timeout).await?)),
            (None, None) => Ok(json!(ctx.wait_for(&named(name), timeout).await?)),
        }
    }

    pub async fn wait_first(
        &self,
        ctx: &mut Context,
        names: &[String],
        timeout: Duration,
    ) -> Result<Option<Value>, AgentError> {
        let branches: Vec<_> = names.iter().map(|name| self.branch(name)).collect();
        ctx.wait_for_first(branches, timeout).await
    }

    pub async fn close(&mut self, ctx: &mut Context, name: &str) -> Result<Option<i64>, AgentError> {
        let promise = self.typed.remove(name);
        ctx.close(promise.ok_or_else(|| AgentError::invalid("SCRIPT_INVALID", name))?).await
    }

    fn branch<'a>(&self, name: &'a str) -> Branch<'a, Value> {
        match (self.plain.get(name), self.typed.get(name)) {
            (Some(plain), _) => plain.map(move |value: Value| json!([name, value])),
            (None, Some(typed)) => typed.map(move |value| json!([name, value])),
            (None, None) => named(name).map(move |value| json!([name, value])),
        }
    }
}
