//! A test's second run of each turn. It gets the results of the first, so a different answer shows that the handler depends
//! on something besides its context.

use crate::{
    errors::{Stop, shortened},
    worker::{Answer, Run},
};
use afdg_agent::{Context, host::TurnFailure, inspect::item_to_json};
use afdg_worker_api::{
    Api,
    wire::{Reader, Token, WireError, Writer},
};
use std::time::Duration;

/// Lets a clock with milliseconds differ between the runs.
const PAUSE: Duration = Duration::from_millis(1);
const SHOWN_BYTES_MAX: usize = 300;

/// Sends the twin the message that has got `first` as its answer. Fails the turn, and tells the test, if the twin answers
/// otherwise.
pub(crate) async fn compare(
    twin: &mut Run,
    context: &Context,
    write: &(dyn Fn(&mut Writer, u64) + Sync),
    first: &Answer,
) -> Result<(), Stop> {
    let own = parts(first)?;
    // The test gets the exception itself.
    if first.is_end && own.last().is_some_and(|outcome| name_of(outcome) == Ok("exception")) {
        return Ok(());
    }
    tokio::time::sleep(PAUSE).await;
    let second = twin.ask(None, write).await?;
    let other = parts(&second)?;
    let Some(index) = (0..own.len().max(other.len())).find(|&index| own.get(index) != other.get(index))
    else {
        return Ok(());
    };
    let shown = |parts: &[&[u8]]| {
        let text = parts.get(index).and_then(|part| describe(&twin.worker.api, part).ok());
        shortened(text.unwrap_or_else(|| "nothing further".to_owned()), SHOWN_BYTES_MAX)
    };
    let text = format!(
        "a handler of {} is not deterministic.\n  first run:  {}\n  second run: {}\nTake time and random numbers from \
         ctx, keep no data in variables between turns, and put everything else into ctx.run",
        context.agent(),
        shown(&own),
        shown(&other)
    );
    twin.worker.link.send(|out| _ = out.list(2).text("defect").text(&text));
    Err(TurnFailure::Step(text).into())
}

/// Returns the operations of an answer, followed by its outcome.
fn parts(answer: &Answer) -> Result<Vec<&[u8]>, WireError> {
    let mut input = Reader::new(&answer.bytes);
    let mut parts = input.each(Reader::value)?;
    if answer.is_end {
        parts.push(input.value()?);
    }
    Ok(parts)
}

fn name_of(part: &[u8]) -> Result<&str, WireError> {
    let mut input = Reader::new(part);
    input.list()?;
    input.text()
}

/// Returns an operation or an outcome as text, such as `call bank.v1.Wallet/Add "bob" {"cents":5}`.
fn describe(api: &Api, part: &[u8]) -> Result<String, WireError> {
    let mut input = Reader::new(part);
    let (length, name) = (input.list()?, input.text()?);
    let mut words = vec![if name == "ok" { "respond" } else { name }.to_owned()];
    for position in 1..length {
        let value = input.value()?;
        let method = Reader::new(value).number().ok().and_then(|id| api.method(id).ok());
        match (Reader::new(value).token()?, method) {
            (_, Some(method)) if position == 1 && matches!(name, "call" | "send" | "schedule") => {
                words.push(format!("{}/{}", method.agent_type, method.name));
            }
            (Token::Nil, _) => {}
            (Token::Bytes(payload), _) if Reader::new(payload).value() == Ok(payload) => {
                words.push(item_to_json(payload).to_string());
            }
            (Token::Bytes(raw), _) => words.push(raw.escape_ascii().to_string()),
            _ => words.push(item_to_json(value).to_string()),
        }
    }
    Ok(words.join(" "))
}
