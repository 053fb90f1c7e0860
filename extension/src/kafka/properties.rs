//! All of Kafka's topic properties, of its versions 3 and 4, and their meaning for a topic of the grid.
//!
//! A property is ignored only if that does not change which records a topic accepts, and which consumers get.

use super::errors::Refusal;
use afdg_kafka_wire::ErrorCode;
use afdg_proto::{pb::admin, topics::options_to_wire};
use afdg_types::{
    topic_options::{Cleanup, TopicOptions},
    topics::{BATCH_BYTES_MAX, RETAIN_MS_DEFAULT, Topic, TopicLimits},
};
use std::collections::BTreeMap;

/// A longer value is not stored, which bounds the size of routing tables. Only lists of replicas are longer.
const STORED_VALUE_BYTES_MAX: usize = 64;
const LONG_MAX: &str = "9223372036854775807";
const ANY_TIME: &str = "AFDG accepts records with any time";
const CODECS: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];
const TIME_TYPES: &[&str] = &["CreateTime", "LogAppendTime"];

pub(super) const PROPERTIES: &[Property] = &[
    applied("afdg.max.bytes", Kind::Long, Setting::BytesMax),
    applied("cleanup.policy", Kind::List, Setting::Cleanup),
    ignored("compression.gzip.level", Kind::Int, "-1"),
    ignored("compression.lz4.level", Kind::Int, "9"),
    ignored("compression.type", Kind::OneOf(CODECS), "producer"),
    ignored("compression.zstd.level", Kind::Int, "3"),
    applied("delete.retention.ms", Kind::Long, Setting::TombstoneRetainMs),
    ignored("file.delete.delay.ms", Kind::Long, "60000"),
    ignored("flush.messages", Kind::Long, LONG_MAX),
    ignored("flush.ms", Kind::Long, LONG_MAX),
    ignored("follower.replication.throttled.replicas", Kind::List, ""),
    ignored("index.interval.bytes", Kind::Int, "4096"),
    ignored("internal.segment.bytes", Kind::Int, "1073741824"),
    ignored("leader.replication.throttled.replicas", Kind::List, ""),
    ignored("local.retention.bytes", Kind::Long, "-2"),
    ignored("local.retention.ms", Kind::Long, "-2"),
    applied("max.compaction.lag.ms", Kind::Long, Setting::CompactWithinMs),
    applied("max.message.bytes", Kind::Int, Setting::BatchBytesMax),
    ignored("message.downconversion.enable", Kind::Boolean, "true"),
    ignored("message.format.version", Kind::Text, "3.0-IV1"),
    fixed("message.timestamp.after.max.ms", Kind::Long, LONG_MAX, ANY_TIME),
    fixed("message.timestamp.before.max.ms", Kind::Long, LONG_MAX, ANY_TIME),
    fixed("message.timestamp.difference.max.ms", Kind::Long, LONG_MAX, ANY_TIME),
    applied("message.timestamp.type", Kind::OneOf(TIME_TYPES), Setting::AppendTimes),
    ignored("min.cleanable.dirty.ratio", Kind::Double, "0.5"),
    applied("min.compaction.lag.ms", Kind::Long, Setting::CompactAfterMs),
    ignored("min.insync.replicas", Kind::Int, "1"),
    ignored("preallocate", Kind::Boolean, "false"),
    ignored("remote.copy.lag.bytes", Kind::Long, "0"),
    ignored("remote.copy.lag.ms", Kind::Long, "0"),
    ignored("remote.log.copy.disable", Kind::Boolean, "false"),
    ignored("remote.log.delete.on.disable", Kind::Boolean, "false"),
    fixed("remote.storage.enable", Kind::Boolean, "false", "AFDG has no tiered storage"),
    applied("retention.bytes", Kind::Long, Setting::RetainBytes),
    applied("retention.ms", Kind::Long, Setting::RetainMs),
    ignored("segment.bytes", Kind::Int, "1073741824"),
    ignored("segment.index.bytes", Kind::Int, "10485760"),
    ignored("segment.jitter.ms", Kind::Long, "0"),
    ignored("segment.ms", Kind::Long, "604800000"),
    ignored("unclean.leader.election.enable", Kind::Boolean, "false"),
];

pub(super) struct Property {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    effect: Effect,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Boolean,
    Text,
    OneOf(&'static [&'static str]),
    Int,
    Long,
    Double,
    List,
}

#[derive(Clone, Copy)]
enum Effect {
    Applied(Setting),
    /// Any value is accepted and reported back.
    Ignored {
        default: &'static str,
    },
    /// Other values are refused.
    Fixed {
        value: &'static str,
        why: &'static str,
    },
}

#[derive(Clone, Copy)]
enum Setting {
    RetainMs,
    RetainBytes,
    BytesMax,
    Cleanup,
    CompactAfterMs,
    CompactWithinMs,
    TombstoneRetainMs,
    AppendTimes,
    BatchBytesMax,
}

/// The operations of `IncrementalAlterConfigs`.
#[derive(Clone, Copy)]
pub(super) enum Operation<'a> {
    Set(&'a str),
    Reset,
    Append(&'a str),
    Subtract(&'a str),
}

/// The parts of a topic that properties stand for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) limits: TopicLimits,
    pub(super) options: TopicOptions,
    /// See [`Topic::properties`]. Tools compare them with what they have set.
    pub(super) given: BTreeMap<String, String>,
}

impl Default for Settings {
    fn default() -> Self {
        let limits = TopicLimits { retain_ms: Some(RETAIN_MS_DEFAULT), retain_bytes: None, bytes_max: None };
        Self { limits, options: TopicOptions::default(), given: BTreeMap::new() }
    }
}

impl Settings {
    pub(super) fn of(topic: &Topic) -> Self {
        Self { limits: topic.limits, options: topic.options, given: topic.properties.clone() }
    }

    /// Returns the settings after the operations on the named properties.
    pub(super) fn changed(&self, operations: &[(&str, Operation)]) -> Result<Self, Refusal> {
        let mut new = self.clone();
        for (name, operation) in operations {
            let property = PROPERTIES.iter().find(|property| property.name == *name);
            let applied = property
                .ok_or_else(|| "Kafka has no such topic property; check its spelling".to_owned())
                .and_then(|property| property.apply(*operation, &mut new));
            applied.map_err(|why| Refusal::new(ErrorCode::INVALID_CONFIG, format!("{name:.80}: {why}")))?;
        }
        let lags = |settings: &Self| (settings.options.compact_after_ms, settings.options.compact_within_ms);
        let ((min, max), (default_min, default_max)) = (lags(&new), lags(&Self::default()));
        // Kafka's default lags are 0 and unlimited, so a client that sets only one of them expects no conflict.
        if (min, max) != lags(self) && min > max && max != default_max {
            if min != default_min {
                let text = format!("min.compaction.lag.ms ({min}) is above max.compaction.lag.ms ({max})");
                return Err(Refusal::new(ErrorCode::INVALID_CONFIG, text));
            }
            new.options.compact_after_ms = 0;
        }
        Ok(new)
    }

    /// Returns only the limits that differ from `old`, so that a concurrent change of others remains.
    pub(super) fn limits_since(&self, old: &Self) -> admin::TopicLimits {
        // In the admin API, 0 stands for no limit.
        let limit = |new: Option<u64>, old: Option<u64>| (new != old).then_some(new.unwrap_or(0));
        admin::TopicLimits {
            retain_ms: limit(self.limits.retain_ms, old.limits.retain_ms),
            retain_bytes: limit(self.limits.retain_bytes, old.limits.retain_bytes),
            bytes_max: limit(self.limits.bytes_max, old.limits.bytes_max),
        }
    }

    /// Returns only the options that differ from `old`.
    pub(super) fn options_since(&self, old: &Self) -> admin::TopicOptions {
        fn other<T: PartialEq>(new: Option<T>, old: Option<T>) -> Option<T> {
            if new == old { None } else { new }
        }
        let (new, old) = (options_to_wire(self.options), options_to_wire(old.options));
        admin::TopicOptions {
            cleanup: other(Some(new.cleanup), Some(old.cleanup)).unwrap_or_default(),
            compact_after_ms: other(new.compact_after_ms, old.compact_after_ms),
            compact_within_ms: other(new.compact_within_ms, old.compact_within_ms),
            tombstone_retain_ms: other(new.tombstone_retain_ms, old.tombstone_retain_ms),
            append_times: other(new.append_times, old.append_times),
            batch_bytes_max: other(new.batch_bytes_max, old.batch_bytes_max),
        }
    }
}

impl Property {
    pub(super) fn value(&self, settings: &Settings) -> String {
        match (self.given(settings), self.effect) {
            (Some(given), _) => given.to_owned(),
            (None, Effect::Applied(setting)) => setting.read(settings),
            (None, Effect::Ignored { default: value } | Effect::Fixed { value, .. }) => value.to_owned(),
        }
    }

    /// Returns the value that a client has set, if it still applies. `afdg topic update` may have changed it.
    pub(super) fn given<'a>(&self, settings: &'a Settings) -> Option<&'a str> {
        let given = settings.given.get(self.name)?;
        let applies = match self.effect {
            // The value may have been lowered, and producers must see the real limit.
            Effect::Applied(setting @ Setting::BatchBytesMax) => setting.read(settings) == *given,
            Effect::Applied(setting) => {
                let mut written = Settings::default();
                setting.write(given, &mut written).is_ok() && setting.read(&written) == setting.read(settings)
            }
            Effect::Ignored { .. } | Effect::Fixed { .. } => true,
        };
        applies.then_some(given)
    }

    /// Returns how the property differs from Kafka's, if it does.
    pub(super) fn remark(&self) -> Option<&'static str> {
        match self.effect {
            Effect::Applied(_) => None,
            Effect::Ignored { .. } => Some("AFDG ignores this property"),
            Effect::Fixed { why, .. } => Some(why),
        }
    }

    fn apply(&self, operation: Operation, settings: &mut Settings) -> Result<(), String> {
        let old = self.value(settings);
        let value = match (operation, self.kind) {
            (Operation::Set(value), _) => value.trim().to_owned(),
            (Operation::Reset, _) => self.value(&Settings::default()),
            (Operation::Append(added), Kind::List) => {
                items(&old).chain(items(added)).collect::<Vec<_>>().join(",")
            }
            (Operation::Subtract(removed), Kind::List) => {
                let kept = items(&old).filter(|item| items(removed).all(|removed| removed != *item));
                kept.collect::<Vec<_>>().join(",")
            }
            _ => return Err("only a list can be appended to or subtracted from".to_owned()),
        };
        let result = self.kind.check(&value).and_then(|()| match self.effect {
            Effect::Applied(setting) => setting.write(&value, settings),
            Effect::Fixed { value: only, why } if !value.eq_ignore_ascii_case(only) => {
                Err(format!("{why}; remove the property"))
            }
            Effect::Fixed { .. } | Effect::Ignored { .. } => Ok(()),
        });
        result.map_err(|why| format!("can't be '{value:.80}': {why}"))?;
        if matches!(operation, Operation::Reset) || value.len() > STORED_VALUE_BYTES_MAX {
            settings.given.remove(self.name);
        } else {
            settings.given.insert(self.name.to_owned(), value);
        }
        Ok(())
    }
}

impl Kind {
    /// Returns the value of Kafka's `ConfigType`.
    pub(super) fn number(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::Text | Self::OneOf(_) => 2,
            Self::Int => 3,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
        }
    }

    fn check(self, value: &str) -> Result<(), String> {
        let expected = match self {
            Self::Boolean if !["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(value)) => {
                "true or false".to_owned()
            }
            Self::OneOf(words) if !words.contains(&value) => format!("one of {}", words.join(", ")),
            Self::Int if value.parse::<i32>().is_err() => "an integer of 32 bits".to_owned(),
            Self::Long if value.parse::<i64>().is_err() => "an integer of 64 bits".to_owned(),
            Self::Double if value.parse::<f64>().is_err() => "a number".to_owned(),
            _ => return Ok(()),
        };
        Err(format!("expected {expected}"))
    }
}

impl Setting {
    fn read(self, Settings { limits, options, .. }: &Settings) -> String {
        let limit = |limit: Option<u64>| limit.map_or_else(|| "-1".to_owned(), |limit| limit.to_string());
        match self {
            Self::RetainMs => limit(limits.retain_ms),
            Self::RetainBytes => limit(limits.retain_bytes),
            Self::BytesMax => limit(limits.bytes_max),
            Self::Cleanup => match options.cleanup {
                Cleanup::Delete => "delete".to_owned(),
                Cleanup::Compact => "compact".to_owned(),
                Cleanup::CompactAndDelete => "compact,delete".to_owned(),
            },
            Self::CompactAfterMs => options.compact_after_ms.to_string(),
            Self::CompactWithinMs => options.compact_within_ms.to_string(),
            Self::TombstoneRetainMs => options.tombstone_retain_ms.to_string(),
            Self::AppendTimes => TIME_TYPES[usize::from(options.append_times)].to_owned(),
            Self::BatchBytesMax => options.batch_bytes_max.to_string(),
        }
    }

    /// `value` has the property's kind.
    fn write(self, value: &str, Settings { limits, options, .. }: &mut Settings) -> Result<(), String> {
        let at_least = |min: i64| {
            let number = value.parse::<i64>().ok().filter(|number| *number >= min);
            number.ok_or_else(|| format!("expected at least {min}"))
        };
        // A negative number stands for no limit. The grid's lowest limit is 1.
        let limit = |min| at_least(min).map(|number| u64::try_from(number).ok().map(|limit| limit.max(1)));
        match self {
            Self::RetainMs => limits.retain_ms = limit(-1)?,
            Self::RetainBytes => limits.retain_bytes = limit(i64::MIN)?,
            Self::BytesMax => limits.bytes_max = limit(-1)?,
            Self::Cleanup => options.cleanup = parse_cleanup(value)?,
            Self::CompactAfterMs => options.compact_after_ms = at_least(0)?.cast_unsigned(),
            Self::CompactWithinMs => options.compact_within_ms = at_least(1)?.cast_unsigned(),
            Self::TombstoneRetainMs => options.tombstone_retain_ms = at_least(0)?.cast_unsigned(),
            Self::AppendTimes => options.append_times = value == TIME_TYPES[1],
            // Many programs ask for more than they need, and could not start if that were refused. No result changes
            // silently, since the producer of a larger batch gets an error.
            Self::BatchBytesMax => {
                options.batch_bytes_max = at_least(0)?.clamp(1, BATCH_BYTES_MAX as i64) as u32;
            }
        }
        Ok(())
    }
}

fn parse_cleanup(list: &str) -> Result<Cleanup, String> {
    let has = |policy| items(list).any(|item| item == policy);
    match (has("compact"), has("delete")) {
        _ if items(list).any(|item| item != "compact" && item != "delete") => {
            Err("expected compact, delete or both".to_owned())
        }
        (true, true) => Ok(Cleanup::CompactAndDelete),
        (true, false) => Ok(Cleanup::Compact),
        (false, true) => Ok(Cleanup::Delete),
        (false, false) => Err("to keep all records, use 'delete' with retention.ms=-1".to_owned()),
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

const fn applied(name: &'static str, kind: Kind, setting: Setting) -> Property {
    Property { name, kind, effect: Effect::Applied(setting) }
}

const fn ignored(name: &'static str, kind: Kind, default: &'static str) -> Property {
    Property { name, kind, effect: Effect::Ignored { default } }
}

const fn fixed(name: &'static str, kind: Kind, value: &'static str, why: &'static str) -> Property {
    Property { name, kind, effect: Effect::Fixed { value, why } }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN_LAG: &str = "min.compaction.lag.ms";
    const MAX_LAG: &str = "max.compaction.lag.ms";

    fn with(values: &[(&str, &str)]) -> Option<Settings> {
        let operations: Vec<_> = values.iter().map(|(name, value)| (*name, Operation::Set(value))).collect();
        Settings::default().changed(&operations).ok()
    }

    #[test]
    fn a_client_can_send_back_all_values_that_it_was_given() {
        let unusual = [("cleanup.policy", "delete, compact"), ("retention.ms", "-1"), (MIN_LAG, "86400000")];
        for settings in [Settings::default(), with(&unusual).unwrap(), with(&[(MAX_LAG, "5")]).unwrap()] {
            let values: Vec<_> = PROPERTIES.iter().map(|one| (one.name, one.value(&settings))).collect();
            let values: Vec<_> = values.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let again = with(&values).unwrap();
            assert_eq!((again.limits, again.options), (settings.limits, settings.options));
        }
    }

    #[test]
    fn a_given_value_is_reported_as_long_as_it_applies() {
        let given =
            [("segment.ms", "5"), ("cleanup.policy", "delete,compact"), ("max.message.bytes", "99999999")];
        let values = |settings: &Settings| {
            given.map(|(name, _)| PROPERTIES.iter().find(|one| one.name == name).unwrap().value(settings))
        };
        let mut settings = with(&given).unwrap();
        assert_eq!(values(&settings), ["5", "delete,compact", "1064960"]);
        settings.options.cleanup = Cleanup::Compact;
        let settings = settings.changed(&[("segment.ms", Operation::Reset)]).unwrap();
        assert_eq!(values(&settings), ["604800000", "compact", "1064960"]);
    }

    #[test]
    fn the_lags_conflict_only_if_both_are_chosen() {
        let lags = |values: &[(&str, &str)]| {
            with(values).map(|Settings { options, .. }| (options.compact_after_ms, options.compact_within_ms))
        };
        assert_eq!(lags(&[(MAX_LAG, "100")]), Some((0, 100)));
        assert_eq!(lags(&[(MIN_LAG, "86400000")]), Some((86_400_000, 3_600_000)));
        assert_eq!(lags(&[(MIN_LAG, "101"), (MAX_LAG, "100")]), None);
    }

    #[test]
    fn a_change_names_only_what_differs() {
        let old = with(&[("cleanup.policy", "compact"), ("retention.bytes", "9")]).unwrap();
        let operations = [("retention.bytes", Operation::Reset), (MIN_LAG, Operation::Set("0"))];
        let new = old.changed(&operations).unwrap();
        assert_eq!(
            new.limits_since(&old),
            admin::TopicLimits { retain_bytes: Some(0), ..Default::default() }
        );
        assert_eq!(
            new.options_since(&old),
            admin::TopicOptions { compact_after_ms: Some(0), ..Default::default() }
        );
    }
}
