//! The steps that a test gives to an agent, and their interpreter.

use super::{
    flow::{Flow, NOTES},
    outside::{Answer, Outside},
};
use afdg_agent::{Action, AgentError, Attempt, Context, NamedPromise, RetryPolicy, TypedPromise};
use afdg_types::limits::MESSAGE_STEPS_MAX;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The label of the typed promise.
pub const PAYMENT: &str = "payment";
const BACKOFF: Duration = Duration::from_millis(1);

#[derive(Deserialize)]
pub struct Payment {
    cents: u64,
}

/// Numbers are times in milliseconds. The result of a wait is the promise's value, or `none`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound(deserialize = "'de: 'a"))]
pub enum Step<'a> {
    /// Appends a note.
    Note(&'a str),
    /// Completes the named promise with a value. The result says whether it was open.
    Complete(&'a str, &'a str),
    /// Waits for the named promise.
    WaitFor(&'a str, u64),
    /// Creates the promise of a payment.
    Promise,
    WaitForPayment(u64),
    /// Waits for the payment or for the named promise.
    WaitForPaymentOr(&'a str, u64),
    /// Closes the promise of the payment.
    Close,
    /// Creates a promise without a label, and waits for its payment with [`Context::wait`].
    PlainWait(u64),
    Sleep(u64),
    /// Runs actions in parallel, with a time limit for each attempt. Each has a name, and one attempt for each answer. Its
    /// result is the number of the successful attempt, or the reason of its error.
    Actions(u64, Vec<(&'a str, Vec<Answer>)>),
    /// Holds the agent in an action until the gate is open.
    Gate(&'a str),
    /// Refuses with `NOT_NOW` unless the gate is open.
    RefuseUntil(&'a str),
    /// Refuses for good with `TAKEN`. Counts as a request with this name.
    RefuseForGood(&'a str),
    TooManySteps,
    /// Never returns.
    Hang,
    Call(Flow, Vec<Step<'a>>),
    Send(Flow, Vec<Step<'a>>),
    SendNamed(&'a str, u64, Flow, Vec<Step<'a>>),
    CancelSend(&'a str),
}

/// Carries out the steps, and returns their results with commas in between.
pub async fn run(ctx: &mut Context, outside: &Outside, json: &str) -> Result<String, AgentError> {
    let steps: Vec<Step<'_>> = serde_json::from_str(json).expect("the request has steps");
    let mut script = Script { outside, payment: None, results: Vec::new() };
    for step in steps {
        script.carry_out(ctx, step).await?;
    }
    Ok(script.results.join(", "))
}

struct Script<'a> {
    outside: &'a Outside,
    payment: Option<TypedPromise<Payment>>,
    results: Vec<String>,
}

impl Script<'_> {
    async fn carry_out(&mut self, ctx: &mut Context, step: Step<'_>) -> Result<(), AgentError> {
        let (named, ms) = (|name: &str| NamedPromise::<String>::named(name), Duration::from_millis);
        match step {
            Step::Note(text) => ctx.entity(NOTES).push(text).await?,
            Step::Complete(name, value) => self.add(Some(ctx.complete(&named(name), &value.into()).await?)),
            Step::WaitFor(name, timeout) => self.add(ctx.wait_for(&named(name), ms(timeout)).await?),
            Step::Promise => self.payment = Some(ctx.promise_of(PAYMENT).await?),
            Step::WaitForPayment(timeout) => {
                let paid = ctx.wait_for(self.payment(), ms(timeout)).await?;
                self.add(paid.map(cents));
            }
            Step::WaitForPaymentOr(name, timeout) => {
                let branches = [self.payment().map(cents), named(name).map(|value| value)];
                self.add(ctx.wait_for_first(branches, ms(timeout)).await?);
            }
            Step::Close => {
                let payment = self.payment.take().expect("the promise exists");
                self.add(ctx.close(payment).await?.map(cents));
            }
            Step::PlainWait(timeout) => {
                let promise = ctx.promise().await?;
                self.add(Some(cents(ctx.wait(promise, ms(timeout)).await?)));
            }
            Step::Sleep(time) => ctx.sleep(ms(time)).await?,
            Step::Actions(timeout, actions) => {
                let outside = self.outside;
                let actions = actions.into_iter().map(|(name, answers)| action(outside, name, answers));
                let actions = actions.map(|action| action.timeout(ms(timeout))).collect();
                for result in ctx.run_all(actions).await {
                    self.results.push(result.map_or_else(|error| error.reason, |number| number.to_string()));
                }
            }
            Step::Gate(name) => {
                ctx.run_action(action(self.outside, name, vec![Answer::Gated])).await?;
            }
            Step::RefuseUntil(gate) if self.outside.is_open(gate) => {}
            Step::RefuseUntil(_) => return Err(AgentError::refused("NOT_NOW", "the gate is closed")),
            Step::RefuseForGood(name) => {
                self.outside.add_request(name, "");
                return Err(AgentError::refused("TAKEN", "the seat is taken").into_final());
            }
            Step::TooManySteps => {
                let empty = |number: usize| Action::new(number.to_string(), |_| async { Ok(0_u32) });
                let actions = (0..=MESSAGE_STEPS_MAX).map(empty).collect();
                ctx.run_all(actions).await.remove(0)?;
            }
            Step::Hang => std::future::pending().await,
            Step::Call(to, steps) => drop(ctx.call(to.run(&steps)).await?),
            Step::Send(to, steps) => {
                ctx.send(to.run(&steps))?;
            }
            Step::SendNamed(name, delay, to, steps) => ctx.send_named(name, ms(delay), to.run(&steps))?,
            Step::CancelSend(name) => ctx.cancel_send(name)?,
        }
        Ok(())
    }

    fn payment(&self) -> &TypedPromise<Payment> {
        self.payment.as_ref().expect("the promise exists")
    }

    fn add(&mut self, result: Option<impl ToString>) {
        self.results.push(result.map_or("none".to_owned(), |value| value.to_string()));
    }
}

fn cents(payment: Payment) -> String {
    payment.cents.to_string()
}

fn action<'a>(outside: &'a Outside, name: &'a str, answers: Vec<Answer>) -> Action<'a, u32> {
    let retry = RetryPolicy::attempts(answers.len() as u32).backoff(BACKOFF, BACKOFF);
    let request = move |attempt: Attempt| {
        let answer = answers[attempt.number() as usize - 1];
        outside.serve(name, attempt, answer)
    };
    Action::new(name, request).retry(retry)
}
