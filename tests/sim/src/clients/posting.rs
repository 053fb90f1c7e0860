//! Client messages that take effect later: letters, and schedules of alarms. At the end, the clients check
//! that all letters and rings have arrived.

use super::{Client, OTHER_EXTENSION_PERCENT, Stage, limited};
use crate::{
    alarms::{self, ALARMS},
    letters::{self, BOXES},
    plan::Kind,
};
use afdg_proto::{
    pb::v1::{CallRequest, SendRequest},
    status::to_call_error,
};
use afdg_tests::{alarm::v1 as alarm, mail::v1 as mail};
use afdg_types::{CallError, Reason};
use prost::Message;
use std::time::Duration;

/// Maximum number of times that a box or an alarm is read, one second apart, until it is complete.
const COLLECTIONS_MAX: u32 = 60;
/// Percentage of letters that their box may refuse, and the percentage of its turns that do. Low enough that
/// only one in a hundred million fails all its eight attempts.
const REFUSED_PERCENT: u64 = 60;
const REFUSED_TURNS_PERCENT: u32 = 10;
/// Percentage of a client's letters whose turn takes time, and the maximum time. Some turns take longer than
/// a leader waits before it replicates a send separately from its turn, and some don't.
const SLOW_PERCENT: u64 = 25;
const SLOW_MS_MAX: u64 = 8;
/// Percentage of messages that are sent again after they were accepted.
const REPEATED_PERCENT: u64 = 10;
/// Percentage of letters that are delayed, by up to one second.
const HELD_BACK_PERCENT: u64 = 10;
/// Limits for schedules: the delay until the start, the period, and the number of periods.
const SCHEDULE_START_MS_MAX: u64 = 2_000;
const SCHEDULE_PERIOD_MS: std::ops::Range<u64> = 100..900;
const SCHEDULE_PERIODS_MAX: u64 = 6;

impl Client {
    /// Sends one letter, or makes a box send several. Retries until the message is known to be accepted.
    pub(super) async fn post(&mut self) {
        self.messages += 1;
        let key = format!("{}-{}", self.number, self.messages);
        let timeout_ms = 500 + self.random(4_000);
        let refused_percent = if self.random(100) < REFUSED_PERCENT { REFUSED_TURNS_PERCENT } else { 0 };
        let delay_ms = if self.random(100) < HELD_BACK_PERCENT { self.random(1_000) } else { 0 };
        let spreads = self.random(2) == 0;
        let (agent, method, request) = if spreads {
            let from = format!("from-{}", self.number);
            let count = 1 + self.random(3);
            let first = self.board.lock().letters.spread(&from, count);
            let to = (0..BOXES).map(letters::receiver).collect();
            let spread = mail::SpreadRequest { to, first, count, refused_percent, ..Default::default() };
            (from, "Spread", spread.encode_to_vec())
        } else {
            let (from, to) = (format!("client-{}", self.number), letters::receiver(self.random(BOXES)));
            let number = self.board.lock().letters.letter(&from, &to);
            let takes_ms = if self.random(100) < SLOW_PERCENT { 1 + self.random(SLOW_MS_MAX) } else { 0 };
            let letter = mail::Letter { from, number, refused_percent, takes_ms, ..Default::default() };
            (to, "Receive", letter.encode_to_vec())
        };
        let (agent, method) = (format!("mail.v1.Box/{agent}"), method.to_owned());
        let mut is_repeated = self.random(100) < REPEATED_PERCENT;
        loop {
            let other = usize::from(self.random(100) < OTHER_EXTENSION_PERCENT);
            let extension = (self.number + other) % self.grids.len();
            // Each attempt encodes the entries of the letter's map in another order, as clients with
            // unordered maps do.
            let request =
                if spreads { request.clone() } else { letters::with_marks(&request, self.random(5)) };
            let grid = &mut self.grids[extension];
            let (agent, method) = (agent.clone(), method.clone());
            let (request, idempotency_key) = (request.into(), key.clone());
            let taken = if spreads {
                let call =
                    CallRequest { agent, method, request, idempotency_key, timeout_ms, ..Default::default() };
                grid.call(limited(call, timeout_ms)).await.map(drop)
            } else {
                let send = SendRequest { agent, method, request, idempotency_key, timeout_ms, delay_ms };
                grid.send(limited(send, timeout_ms)).await.map(drop)
            };
            match taken.map_err(|status| to_call_error(&status)) {
                Ok(()) if is_repeated => is_repeated = false,
                Ok(()) => return self.board.events.count("letters posted"),
                Err(CallError::Grid(error)) if error.reason == Reason::IdReused => {
                    let what =
                        format_args!("a letter that was posted again is taken for another one: {error}");
                    return self.board.events.violation("once", what);
                }
                Err(CallError::Agent(error)) => {
                    let what = format_args!("a letter was refused: {error}");
                    return self.board.events.violation("answers", what);
                }
                Err(CallError::Grid(_)) => self.board.events.count("letters posted again"),
            }
            if self.board.stage() == Stage::Over {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20 + self.random(200))).await;
        }
    }

    /// Reads and checks every box, once it holds all letters or after [`COLLECTIONS_MAX`] attempts.
    pub(super) async fn collect_letters(&mut self) {
        let sent = self.board.lock().letters.clone();
        for number in self.numbers_of(Kind::Letters, BOXES) {
            let to = letters::receiver(number);
            let mut received = Vec::new();
            for _ in 0..COLLECTIONS_MAX {
                received = self.read_box(&to).await;
                if received.len() >= sent.count_for(&to) {
                    break;
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            sent.check(&to, &received, &self.board.events);
        }
    }

    async fn read_box(&mut self, key: &str) -> Vec<(String, u64)> {
        let letters: mail::Letters = self.read_all(format!("mail.v1.Box/{key}")).await;
        letters.letters.into_iter().map(|letter| (letter.from, letter.number)).collect()
    }

    /// Makes an alarm set a schedule. Retries until the schedule is known to be set or has expired.
    pub(super) async fn set_alarm(&mut self) {
        self.messages += 1;
        let name = format!("{}-{}", self.number, self.messages);
        let (from, to) = (alarms::ringing(self.random(ALARMS)), alarms::ringing(self.random(ALARMS)));
        let now_ms = self.world.clock.now_ms();
        let period_ms =
            SCHEDULE_PERIOD_MS.start + self.random(SCHEDULE_PERIOD_MS.end - SCHEDULE_PERIOD_MS.start);
        let start_ms = now_ms + self.random(SCHEDULE_START_MS_MAX);
        let until_ms = start_ms + period_ms * self.random(SCHEDULE_PERIODS_MAX);
        let set = alarm::SetRequest {
            name: name.clone(),
            period_ms,
            missed: "all".to_owned(),
            start_ms,
            until_ms,
            to: to.clone(),
            ..Default::default()
        };
        let request = set.encode_to_vec();
        loop {
            let timeout_ms = 500 + self.random(4_000);
            let call = CallRequest {
                agent: format!("alarm.v1.Alarm/{from}"),
                method: "Set".to_owned(),
                request: request.clone().into(),
                idempotency_key: name.clone(),
                timeout_ms,
                ..Default::default()
            };
            let extension = self.number % self.grids.len();
            let set = self.grids[extension].call(limited(call, timeout_ms)).await;
            match set.map_err(|status| to_call_error(&status)) {
                Ok(response) => {
                    let at_ms = alarm::SetResponse::decode(response.into_inner().response)
                        .map_or(u64::MAX, |response| response.at_ms);
                    let set = alarms::Set { from, name, to, period_ms, at_ms, start_ms, until_ms };
                    self.board.lock().alarms.push(set);
                    return self.board.events.count("alarms set");
                }
                // All due times had passed, so no schedule was set.
                Err(CallError::Agent(error)) if error.reason == "SCHEDULE_MALFORMED" => {
                    return self.board.events.count("alarms too late");
                }
                Err(CallError::Agent(error)) => {
                    let what = format_args!("a schedule was refused: {error}");
                    return self.board.events.violation("answers", what);
                }
                Err(CallError::Grid(error)) => {
                    self.board.events.note("client", format_args!("{} can't set: {error}", self.number));
                }
            }
            if self.board.stage() == Stage::Over {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20 + self.random(200))).await;
        }
    }

    /// Reads and checks every alarm, once it holds all rings or after [`COLLECTIONS_MAX`] attempts.
    pub(super) async fn collect_rings(&mut self) {
        let sets = self.board.lock().alarms.clone();
        for number in self.numbers_of(Kind::Alarms, ALARMS) {
            let to = alarms::ringing(number);
            let mut rings = Vec::new();
            for _ in 0..COLLECTIONS_MAX {
                let read: alarm::Rings = self.read_all(format!("alarm.v1.Alarm/{to}")).await;
                let ring = |rung: alarm::Rung| alarms::Ring {
                    from: rung.from,
                    name: rung.name,
                    message_id: rung.message_id,
                };
                rings = read.rings.into_iter().map(ring).collect();
                if self.board.lock().is_restored {
                    rings.retain(|ring| sets.iter().any(|set| set.name == ring.name));
                }
                if rings.len() >= alarms::count_for(&to, &sets) {
                    break;
                }
                self.board.events.note("client", format_args!("waits for rings of {to}"));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            alarms::check(&to, &rings, &sets, &self.board.events);
        }
    }

    /// Calls the method `Read` of an agent until it answers.
    pub(super) async fn read_all<T: Message + Default>(&mut self, agent: String) -> T {
        loop {
            let call = CallRequest {
                agent: agent.clone(),
                method: "Read".to_owned(),
                timeout_ms: 4_000,
                ..Default::default()
            };
            let extension = self.number % self.grids.len();
            if let Ok(response) = self.grids[extension].call(limited(call, 4_000)).await {
                return T::decode(response.into_inner().response).unwrap_or_default();
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
