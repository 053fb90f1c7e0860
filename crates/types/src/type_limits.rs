//! Limits of one agent type, which can be changed at run time. [`crate::limits`] has all other limits.

use crate::limits::{self, LimitScale};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};

/// A limit of an agent type. The position of a variant in this list is its number on disk: add new limits at
/// the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TypeLimit {
    MailboxMessages,
    MailboxBytes,
    InFlightMessages,
    InFlightBytes,
    TurnsConcurrent,
    TurnsPerSecond,
    TurnMs,
    TurnMemoryBytes,
    TurnEffectBytes,
    WaitMs,
    SendAgeS,
    HistoryMessages,
    WorkflowHistoryS,
    WorkflowHistoryBytes,
}

/// Name, range, default and description of a limit or setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitFacts {
    pub name: &'static str,
    pub default: u64,
    pub min: u64,
    pub max: u64,
    pub meaning: &'static str,
}

impl LimitFacts {
    /// Returns an error if the value is out of range.
    pub fn check(self, value: u64) -> Result<(), LimitOutOfRange> {
        let Self { name, min, max, .. } = self;
        if (min..=max).contains(&value) { Ok(()) } else { Err(LimitOutOfRange { name, min, max, value }) }
    }
}

pub(crate) const fn facts(
    name: &'static str,
    default: u64,
    (min, max): (u64, u64),
    meaning: &'static str,
) -> LimitFacts {
    LimitFacts { name, default, min, max, meaning }
}

impl TypeLimit {
    pub const COUNT: usize = 14;

    pub const ALL: [Self; Self::COUNT] = [
        Self::MailboxMessages,
        Self::MailboxBytes,
        Self::InFlightMessages,
        Self::InFlightBytes,
        Self::TurnsConcurrent,
        Self::TurnsPerSecond,
        Self::TurnMs,
        Self::TurnMemoryBytes,
        Self::TurnEffectBytes,
        Self::WaitMs,
        Self::SendAgeS,
        Self::HistoryMessages,
        Self::WorkflowHistoryS,
        Self::WorkflowHistoryBytes,
    ];

    pub const fn facts(self) -> LimitFacts {
        // The minimum of limits in bytes, so that a message of any valid size can be admitted.
        const ONE_MESSAGE: u64 = limits::MESSAGE_BYTES_MAX as u64;
        match self {
            Self::MailboxMessages => facts(
                "mailbox_messages_max",
                limits::AGENT_MAILBOX_MESSAGES_MAX as u64,
                (1, 65_536),
                "messages that wait for one agent's turn",
            ),
            Self::MailboxBytes => facts(
                "mailbox_bytes_max",
                16 * 1024 * 1024,
                (ONE_MESSAGE, limits::REGION_IN_FLIGHT_BYTES_MAX as u64),
                "request bytes that wait for one agent's turn",
            ),
            Self::InFlightMessages => facts(
                "in_flight_messages_max",
                limits::REGION_IN_FLIGHT_MESSAGES_MAX as u64 / 2,
                (1, limits::REGION_IN_FLIGHT_MESSAGES_MAX as u64),
                "messages of the type that a region has admitted and not answered, per unit of the region",
            ),
            Self::InFlightBytes => facts(
                "in_flight_bytes_max",
                limits::REGION_IN_FLIGHT_BYTES_MAX as u64 / 2,
                (ONE_MESSAGE, limits::REGION_IN_FLIGHT_BYTES_MAX as u64),
                "request bytes of the type that a region has admitted and not answered, per unit of the region",
            ),
            Self::TurnsConcurrent => facts(
                "turns_concurrent_max",
                1_024,
                (1, 65_536),
                "running turns of the type, per unit of a region; others wait",
            ),
            Self::TurnsPerSecond => facts(
                "turns_per_second_max",
                0,
                (0, 10_000_000),
                "messages of the type that one region admits per second and per unit; 0 for no limit. Calls from other \
                 agents are always admitted",
            ),
            Self::TurnMs => facts(
                "turn_ms_max",
                limits::TURN_MS_MAX,
                (1, limits::TURN_MS_MAX),
                "run time of a turn in milliseconds; after calls to other agents, the time since the last answer",
            ),
            Self::TurnMemoryBytes => facts(
                "turn_memory_bytes_max",
                256 * 1024 * 1024,
                (1024 * 1024, 16 * 1024 * 1024 * 1024),
                "bytes that a turn reads, writes and gets as answers to its calls",
            ),
            Self::TurnEffectBytes => facts(
                "turn_effect_bytes_max",
                limits::TURN_EFFECT_BYTES_MAX as u64,
                (1, limits::TURN_EFFECT_BYTES_MAX as u64),
                "bytes that a turn writes, and bytes that it sends",
            ),
            Self::WaitMs => facts(
                "wait_ms_max",
                100,
                (0, 60_000),
                "mean time in milliseconds that messages of the type wait for the region; above it, the region admits \
                 fewer messages. 0 for no limit",
            ),
            Self::SendAgeS => facts(
                "send_age_s_max",
                0,
                (0, limits::SEND_DELAY_MS_MAX / 1_000),
                "seconds until a send that has not succeeded becomes a dead letter, not counting its delay; 0 for no limit",
            ),
            Self::HistoryMessages => facts(
                "history_messages_max",
                20,
                (0, 100),
                "turns that the history of one agent contains; 0 turns the history off",
            ),
            Self::WorkflowHistoryS => facts(
                "workflow_history_s_max",
                7 * 24 * 60 * 60,
                (0, 10 * limits::SEND_DELAY_MS_MAX / 1_000),
                "seconds for which a message with actions, promises or waits is stored after its end; 0 stores none",
            ),
            Self::WorkflowHistoryBytes => facts(
                "workflow_history_bytes_max",
                256 * 1024 * 1024,
                (0, 1024 * 1024 * 1024 * 1024),
                "bytes of such messages of the type in one region; beyond it, the oldest are deleted early",
            ),
        }
    }

    /// Returns `true` if the limit grows with a region's slots: see [`LimitScale`].
    pub const fn is_per_unit(self) -> bool {
        matches!(
            self,
            Self::InFlightMessages | Self::InFlightBytes | Self::TurnsConcurrent | Self::TurnsPerSecond
        )
    }

    pub const fn name(self) -> &'static str {
        self.facts().name
    }

    /// Returns an error, which contains the valid range, if the limit can't be set to `value`.
    pub fn check(self, value: u64) -> Result<(), LimitOutOfRange> {
        self.facts().check(value)
    }
}

impl fmt::Display for TypeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitOutOfRange {
    pub name: &'static str,
    pub min: u64,
    pub max: u64,
    pub value: u64,
}

impl fmt::Display for LimitOutOfRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, min, max, value } = self;
        write!(f, "{name} can be {min} to {max}, not {value}")
    }
}

impl std::error::Error for LimitOutOfRange {}

/// The error for the name of an unknown limit or setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownLimit {
    /// `limit` or `setting`.
    kind: &'static str,
    name: String,
    known: Vec<&'static str>,
}

impl fmt::Display for UnknownLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown: String = self.name.chars().take(80).collect();
        write!(
            f,
            "there is no {} '{}'; there are: {}",
            self.kind,
            shown.escape_debug(),
            self.known.join(", ")
        )
    }
}

impl std::error::Error for UnknownLimit {}

/// Returns the element of `all` with this name.
pub(crate) fn parse_name<T: Copy>(
    kind: &'static str,
    all: &[T],
    name_of: fn(T) -> &'static str,
    name: &str,
) -> Result<T, UnknownLimit> {
    let found = all.iter().copied().find(|one| name_of(*one) == name);
    let known = || all.iter().map(|one| name_of(*one)).collect();
    found.ok_or_else(|| UnknownLimit { kind, name: name.to_owned(), known: known() })
}

impl FromStr for TypeLimit {
    type Err = UnknownLimit;

    fn from_str(name: &str) -> Result<Self, UnknownLimit> {
        parse_name("limit", &Self::ALL, Self::name, name)
    }
}

/// The values of all limits of one agent type: those set by an administrator, and the defaults of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TypeLimits([Option<u64>; TypeLimit::COUNT]);

impl TypeLimits {
    /// Returns the values in `set`, and the defaults of all other limits.
    pub fn of(set: &BTreeMap<TypeLimit, u64>) -> Self {
        let mut limits = Self::default();
        for (limit, value) in set {
            limits = limits.with(*limit, *value);
        }
        limits
    }

    pub fn with(mut self, limit: TypeLimit, value: u64) -> Self {
        self.0[limit as usize] = Some(value);
        self
    }

    pub const fn get(&self, limit: TypeLimit) -> u64 {
        match self.0[limit as usize] {
            Some(value) => value,
            None => limit.facts().default,
        }
    }

    /// Returns the value that applies in a region of this scale.
    pub fn scaled(&self, limit: TypeLimit, scale: LimitScale) -> usize {
        if limit.is_per_unit() { scale.of(self.size(limit)) } else { self.size(limit) }
    }

    pub const fn is_set(&self, limit: TypeLimit) -> bool {
        self.0[limit as usize].is_some()
    }

    /// Returns the value as a `usize`, for limits on objects in memory.
    pub fn size(&self, limit: TypeLimit) -> usize {
        usize::try_from(self.get(limit)).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bound_has_its_place_and_its_name_and_its_default_can_be_set() {
        for (place, limit) in TypeLimit::ALL.into_iter().enumerate() {
            assert_eq!(limit as usize, place);
            assert_eq!(limit.name().parse(), Ok(limit));
            let facts = limit.facts();
            assert_eq!(limit.check(facts.default), Ok(()), "{limit}");
            assert_eq!(limit.check(facts.min), Ok(()));
            assert!(limit.check(facts.max + 1).is_err());
            assert_eq!(TypeLimits::default().get(limit), facts.default);
        }
    }

    #[test]
    fn what_was_set_takes_the_place_of_the_default() {
        let limits = TypeLimits::of(&[(TypeLimit::TurnMs, 250)].into());
        assert_eq!((limits.get(TypeLimit::TurnMs), limits.size(TypeLimit::MailboxMessages)), (250, 1_024));
        assert!(limits.is_set(TypeLimit::TurnMs) && !limits.is_set(TypeLimit::MailboxMessages));
    }

    #[test]
    fn what_is_wrong_is_said_with_what_would_be_right() {
        let error = TypeLimit::TurnMs.check(0).unwrap_err().to_string();
        assert_eq!(error, "turn_ms_max can be 1 to 60000, not 0");
        let error = "turn_ms".parse::<TypeLimit>().unwrap_err().to_string();
        assert!(
            error.starts_with("there is no limit 'turn_ms'; there are: mailbox_messages_max, mailbox_"),
            "{error}"
        );
    }
}
