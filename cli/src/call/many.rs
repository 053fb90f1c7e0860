//! `afdg call 'TYPE/*'` and `afdg send 'TYPE/*'`: one message to many agents of a type (a scatter).

use super::{ANSWER_GRACE_MS, look_up, transcode::Method};
use crate::{
    arguments::{EndpointArgs, Format},
    client::{CallFailure, Client, status_of},
    failure::{Usage, tell, usage},
    output::{Output, grouped, plain},
};
use afdg_proto::pb::v1::{
    ScatterRequest, ScatterResponse, ScatterResult, ScatterWhereRequest, scatter_result,
};
use afdg_runtime::{Entropy, SystemEntropy, process};
use afdg_types::{AgentRef, Retry};
use serde_json::json;
use std::time::Duration;
use tonic::{Request, Response, Status, Streaming};

/// The receivers of a message.
#[derive(Debug, PartialEq)]
pub enum Recipient {
    One(AgentRef),
    Many(Pattern),
}

/// All agents of a type whose keys share a prefix, such as `bank.v1.Account/de-*`.
#[derive(Debug, PartialEq)]
pub struct Pattern {
    pub agent_type: String,
    pub key_prefix: String,
}

impl Recipient {
    /// Parses `TYPE/KEY` or `TYPE/PREFIX*`. If `exact` is `true`, `*` is an ordinary character of the key.
    pub fn parse(text: &str, exact: bool) -> anyhow::Result<Self> {
        let one = || text.parse().map_err(|error| Usage(format!("{error}")));
        let Some((agent_type, key)) = text.split_once('/').filter(|(_, key)| !exact && key.contains('*'))
        else {
            return Ok(Self::One(one()?));
        };
        match key.strip_suffix('*').filter(|prefix| !prefix.contains('*')) {
            Some(prefix) => {
                // Validates the type and the prefix.
                one()?;
                Ok(Self::Many(Pattern { agent_type: agent_type.to_owned(), key_prefix: prefix.to_owned() }))
            }
            None => usage(format!(
                "'{}': '*' can only be the last character; use --exact if it is part of the key",
                text.escape_debug()
            )),
        }
    }
}

/// A message to many agents.
pub struct Message<'a> {
    pub pattern: &'a Pattern,
    /// Conditions on the agents' data. Empty for all agents of the pattern.
    pub conditions: Vec<String>,
    pub method: &'a str,
    pub json: &'a str,
    pub idempotency_key: Option<String>,
    pub timeout: Duration,
    /// Maximum number of agents called at the same time. 0 means the grid's default.
    pub parallel_max: u32,
    /// The message is a send, not a call.
    pub send: bool,
}

/// Prints each agent's result as it arrives, and at the end the number of results.
pub async fn run(
    message: Message<'_>,
    endpoint: &EndpointArgs,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let Pattern { agent_type, key_prefix } = message.pattern;
    let client = Client::connect(endpoint).await?;
    let method = look_up(&client, agent_type, message.method, message.timeout).await?;
    let key = match message.idempotency_key {
        Some(key) => key,
        None if method.read_only() && !message.send => String::new(),
        None => format!("cli-{}", SystemEntropy.random_name()),
    };
    let request = ScatterRequest {
        r#type: agent_type.clone(),
        key_prefix: key_prefix.clone(),
        method: method.name().to_owned(),
        request: method.encode_for_many(message.json)?.into(),
        idempotency_key: key.clone(),
        timeout_ms: message.timeout.as_millis() as u64,
        parallel_max: message.parallel_max,
        send: message.send,
        ..ScatterRequest::default()
    };
    let with_conditions = if message.conditions.is_empty() { "" } else { " with these conditions" };
    let mut report = Report { method, is_send: message.send, format, ok: 0, failed: 0, unknown: 0 };
    let (begun, ended) = match start(&client, request, message.conditions).await {
        Ok(pages) => (true, report.print_all(pages.into_inner(), output).await?),
        Err(status) => (false, Err(status)),
    };
    if output.is_closed() {
        // The reader has closed the pipe. Dropping the stream ends the scatter.
        return Ok(process::EXIT_OK);
    }
    report.summary(&format!("{agent_type}/{key_prefix}*{with_conditions}"));
    if let Err(status) = ended {
        let mut failure = CallFailure::of_status(&status);
        // The status describes only the remaining agents. The message has already taken effect for others.
        if begun && !key.is_empty() && failure.retry != Retry::Never {
            failure.retry = Retry::Unknown;
        }
        failure.repeat_with = (!key.is_empty()).then(|| format!("--idempotency-key {key}"));
        return Err(failure.into());
    }
    if report.unknown > 0 && !key.is_empty() {
        let unknown = grouped(report.unknown);
        tell(format_args!(
            "the outcome is unknown for {unknown} agents; repeat the command with --idempotency-key {key} to get it"
        ));
    }
    Ok(if report.failed == 0 { process::EXIT_OK } else { process::EXIT_FAILED })
}

async fn start(
    client: &Client,
    scatter: ScatterRequest,
    conditions: Vec<String>,
) -> Result<Response<Streaming<ScatterResponse>>, Status> {
    let timeout = Duration::from_millis(scatter.timeout_ms.saturating_add(ANSWER_GRACE_MS));
    let mut request = Request::new(scatter);
    request.set_timeout(timeout);
    if conditions.is_empty() {
        return client.grid().scatter(request).await;
    }
    let request = request.map(|scatter| ScatterWhereRequest { scatter: Some(scatter), conditions });
    client.grid().scatter_where(request).await
}

struct Report {
    method: Method,
    is_send: bool,
    format: Format,
    ok: u64,
    failed: u64,
    /// Failed results whose message may have taken effect.
    unknown: u64,
}

impl Report {
    /// Prints results until the stream ends or the reader closes the pipe. Returns the stream's status.
    async fn print_all(
        &mut self,
        mut pages: Streaming<ScatterResponse>,
        output: &mut Output,
    ) -> anyhow::Result<Result<(), Status>> {
        loop {
            let page = match pages.message().await {
                Ok(Some(page)) => page,
                Ok(None) => return Ok(Ok(())),
                Err(status) => return Ok(Err(status)),
            };
            for result in page.results {
                self.print(result, output)?;
            }
            if output.is_closed() {
                return Ok(Ok(()));
            }
        }
    }

    fn print(&mut self, result: ScatterResult, output: &mut Output) -> anyhow::Result<()> {
        let agent = result.agent;
        match result.result {
            Some(scatter_result::Result::Response(response)) => {
                self.ok += 1;
                if self.is_send {
                    return accepted(&agent, &result.message_id, self.format, output);
                }
                let response = self.method.decode_line(&response)?;
                match self.format {
                    Format::Table => output.line(format_args!("{agent}  {response}"))?,
                    // The response is JSON already.
                    Format::Json => {
                        let agent = serde_json::to_string(&agent)?;
                        output.line(format_args!("{{\"agent\":{agent},\"response\":{response}}}"))?;
                    }
                }
            }
            Some(scatter_result::Result::Error(error)) => {
                self.failed += 1;
                let failure = CallFailure::of_status(&status_of(&error));
                self.unknown += u64::from(failure.retry == Retry::Unknown);
                match self.format {
                    Format::Table => {
                        let (reason, message) = (&failure.reason, plain(&failure.message));
                        output.line(format_args!("{agent}  error: {reason}: {message}"))?;
                    }
                    Format::Json => {
                        output.json_line(&json!({"agent": agent, "error": failure.to_json()}))?;
                    }
                }
            }
            None => anyhow::bail!("the grid returned neither a response nor an error for {agent}"),
        }
        Ok(())
    }

    fn summary(&self, pattern: &str) {
        let (ok, failed) = (grouped(self.ok), grouped(self.failed));
        match self.ok + self.failed {
            0 => tell(format_args!("no results for {pattern}")),
            1 => tell(format_args!("1 agent: {ok} ok, {failed} failed")),
            all => tell(format_args!("{} agents: {ok} ok, {failed} failed", grouped(all))),
        }
    }
}

/// Prints the id of an accepted send.
fn accepted(agent: &str, id: &str, format: Format, output: &mut Output) -> anyhow::Result<()> {
    match format {
        Format::Table => output.line(format_args!("{agent}  {id}"))?,
        Format::Json => output.json_line(&json!({"agent": agent, "accepted": true, "message_id": id}))?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn many(text: &str) -> Option<(String, String)> {
        match Recipient::parse(text, false).unwrap() {
            Recipient::Many(pattern) => Some((pattern.agent_type, pattern.key_prefix)),
            Recipient::One(_) => None,
        }
    }

    #[test]
    fn a_star_at_the_end_is_a_pattern_and_elsewhere_an_error() {
        let pattern = |prefix: &str| Some(("bank.v1.Account".to_owned(), prefix.to_owned()));
        assert_eq!(many("bank.v1.Account/*"), pattern(""));
        assert_eq!(many("bank.v1.Account/de-*"), pattern("de-"));
        assert_eq!(many("bank.v1.Account/de/x*"), pattern("de/x"));
        assert_eq!(many("bank.v1.Account/alice"), None);
        for wrong in ["a.B/*x", "a.B/x*y*", "a.B/**", "a.*/x", "*/x", "*", "a.B/", "nonsense*"] {
            let error = Recipient::parse(wrong, false).unwrap_err();
            assert_eq!(crate::failure::exit_code(&error), process::EXIT_USAGE, "{wrong}");
        }
        for key in ["*", "x*", "*x", "x*y*"] {
            let text = format!("a.B/{key}");
            let one = Recipient::One(text.parse().unwrap());
            assert_eq!(Recipient::parse(&text, true).unwrap(), one);
        }
    }
}
