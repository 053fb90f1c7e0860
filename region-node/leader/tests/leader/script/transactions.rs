//! The lines of scripts for transactions.
//!
//! | line | input |
//! | --- | --- |
//! | `begin AGENT ID` | the turn is a root, and wants to make its first call; its attempts are named `t1`, `t2` and so on |
//! | `join AGENT ID CALLER ATTEMPT` | a call in a transaction; `xN` is an attempt of another region that has begun at `N` ms |
//! | `end ... [got:CALLER] [changed:AGENT] [saw:AGENT] [conflict] [paused]` | the turn lists this answer, or a part in another region |
//! | `inquire AGENT ATTEMPT CALLER` | a participant asks the root |
//! | `tell AGENT ATTEMPT CALLER abort\|PARTS` | the verdict arrives; `PARTS` are callers, whose answers it lists |
//! | `learn AGENT ATTEMPT abort\|nothing\|PARTS` | the root has answered |
//! | `resolved AGENT ATTEMPT` | a participant has acknowledged a decision |
//! | `stored` | shows the numbers of parts and decisions in the rows |

use super::{Client, Region, START_MS, agent, render::render_result};
use afdg_region_leader::{Input, RunFailure, Signal, TurnNotes};
use afdg_region_machine::table::{decisions, parts};
use afdg_types::transactions::{self, Age, Attempt, ListedPart, PartAnswer, PartId, Verdict, conflict};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Default)]
pub(super) struct Known {
    attempts: BTreeMap<String, Arc<Attempt>>,
    /// The callers in transactions, with their answers.
    answers: BTreeMap<Client, Option<PartAnswer>>,
    inquirers: BTreeSet<Client>,
}

impl Known {
    pub fn awaits(&self, client: &Client) -> bool {
        self.answers.contains_key(client) || self.inquirers.contains(client)
    }

    fn answer(&self, client: &str) -> &PartAnswer {
        self.answers[client].as_ref().expect("the call has no answer")
    }

    /// Returns `true` if the words are a part of a turn's end in a transaction.
    pub fn add_part(
        &self,
        words: &[&str],
        failure: &mut Option<RunFailure>,
        notes: &mut Option<Box<TurnNotes>>,
    ) -> bool {
        let listed = match words {
            ["conflict"] => {
                return failure.replace(RunFailure::Stopped(conflict("it has met another"))).is_none();
            }
            ["paused"] => {
                let error = conflict("its participant is paused").with(transactions::CAUSE, "PAUSED");
                return failure.replace(RunFailure::Stopped(error)).is_none();
            }
            ["got", client] => self.answer(client).parts.clone(),
            [how @ ("changed" | "saw"), key] => {
                vec![ListedPart {
                    agent: agent(key),
                    id: PartId(1),
                    previous: None,
                    bytes: usize::from(*how == "changed"),
                }]
            }
            _ => return false,
        };
        notes.get_or_insert_default().called.parts.extend(listed);
        true
    }

    fn verdict(&self, text: &str) -> Option<Verdict> {
        let own_part = |client| self.answer(client).parts.last().unwrap().id;
        match text {
            "nothing" => None,
            "abort" => Some(Verdict::Aborted),
            clients => Some(Verdict::Committed(clients.split(',').map(own_part).collect())),
        }
    }
}

impl Region {
    pub(super) fn run_for_transactions(&mut self, words: &[&str]) {
        let input = match words {
            ["begin", key, id] => Input::TurnWantsAttempt { agent: agent(key), turn: self.turn(key, id).0 },
            ["join", key, id, client, attempt] => {
                let mut call = self.arrival(key, id, client);
                let attempt = self.attempt(attempt);
                (call.chain, call.attempt) = (vec![attempt.root.clone()], Some(attempt));
                self.transactions.answers.insert((*client).to_owned(), None);
                Input::Message(call)
            }
            ["inquire", key, attempt, client] => {
                self.transactions.inquirers.insert((*client).to_owned());
                self.signal_of(key, attempt, client, Signal::AskVerdict)
            }
            ["tell", key, attempt, client, verdict] => self.signal_of(
                key,
                attempt,
                client,
                Signal::Resolve(self.transactions.verdict(verdict).unwrap()),
            ),
            ["learn", key, attempt, verdict] => {
                let verdict = self.transactions.verdict(verdict);
                Input::VerdictLearned { agent: agent(key), attempt: self.attempt(attempt).id, verdict }
            }
            ["resolved", key, attempt] => {
                Input::Resolved { agent: agent(key), attempt: self.attempt(attempt).id }
            }
            ["stored"] => {
                let (parts, decisions) =
                    (parts::all(&self.rows).unwrap(), decisions::all(&self.rows).unwrap());
                return self.rendered.push(format!("{} parts, {} decisions", parts.len(), decisions.len()));
            }
            words => return self.run_for_steps(words),
        };
        self.handle(input);
    }

    fn signal_of(&mut self, key: &str, attempt: &str, client: &str, signal: Signal) -> Input<Client> {
        Input::Signal {
            agent: agent(key),
            message_id: self.attempt(attempt).id,
            signal,
            reply_to: client.to_owned(),
        }
    }

    fn attempt(&mut self, name: &str) -> Arc<Attempt> {
        let Some(ms) = name.strip_prefix('x') else { return Arc::clone(&self.transactions.attempts[name]) };
        let id = self.id(name);
        Arc::new(Attempt {
            id,
            root: agent("far"),
            age: Age { since_ms: START_MS + ms.parse::<u64>().unwrap(), message_id: id },
        })
    }

    pub(super) fn name_attempt(&mut self, attempt: Arc<Attempt>) -> String {
        let name = format!("t{}", self.transactions.attempts.len() + 1);
        self.names.insert(attempt.id, name.clone());
        self.transactions.attempts.insert(name.clone(), attempt);
        name
    }

    pub(super) fn render_answer(&mut self, to: Client, answer: &Bytes) -> String {
        if self.transactions.inquirers.contains(&to) {
            let verdict = match transactions::decode(answer).unwrap() {
                None => "undecided",
                Some(Verdict::Aborted) => "aborted",
                Some(Verdict::Committed(_)) => "committed",
            };
            return format!("reply {to} {verdict}");
        }
        let answer: PartAnswer = transactions::decode(answer).unwrap();
        let line = format!(
            "answer {to} {}{}",
            render_result(&answer.result),
            if answer.ends_transaction { " for all" } else { "" }
        );
        self.transactions.answers.insert(to, Some(answer));
        line
    }
}
