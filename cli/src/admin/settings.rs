//! Limits of agent types and cluster settings: parsing of `name=value`, and output as a table or JSON.

use super::listing::Listing;
use crate::{
    arguments::Format,
    failure::usage,
    output::{Output, Table, Tone, grouped},
};
use afdg_proto::pb::admin::Setting;
use afdg_types::{LimitOutOfRange, UnknownLimit};
use serde_json::json;
use std::{collections::HashMap, str::FromStr};

/// A name and its new value. `None` resets it to the default.
pub type Change = (String, Option<u64>);

/// Parses `name=value` or `name=default`.
pub fn changed<T: FromStr<Err = UnknownLimit>>(
    text: &str,
    check: impl Fn(T, u64) -> Result<(), LimitOutOfRange>,
) -> Result<Change, String> {
    let Some((name, value)) = text.split_once('=') else {
        return Err("expected name=value, such as turn_ms_max=500, or name=default".to_owned());
    };
    let known: T = name.parse().map_err(|error: UnknownLimit| error.to_string())?;
    if value == "default" {
        return Ok((name.to_owned(), None));
    }
    let number = whole_number(value)
        .ok_or_else(|| format!("'{value}' is not a whole number, such as 1000 or 1,000, or 'default'"))?;
    check(known, number).map_err(|error| error.to_string())?;
    Ok((name.to_owned(), Some(number)))
}

/// Parses a whole number, with or without separators as in `1,000`. Rejects `1,5`.
fn whole_number(text: &str) -> Option<u64> {
    let digits = text.replace(',', "");
    let number = digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())??;
    (text == digits || text == grouped(number)).then_some(number)
}

/// Returns the new values, and the names to reset to their defaults. Fails if a name occurs twice.
pub fn sorted_changes(changes: Vec<Change>) -> anyhow::Result<(HashMap<String, u64>, Vec<String>)> {
    let mut set = HashMap::new();
    let mut reset = Vec::new();
    for (name, value) in changes {
        if set.contains_key(&name) || reset.contains(&name) {
            return usage(format!("{name} is given twice"));
        }
        match value {
            Some(value) => drop(set.insert(name, value)),
            None => reset.push(name),
        }
    }
    Ok((set, reset))
}

/// Prints settings. A table is followed by `legend`, which explains the `*`.
pub fn print_settings(
    settings: Vec<Setting>,
    legend: &str,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<()> {
    Listing::array(&settings_table, &setting_json).print(settings, format, output)?;
    if format == Format::Table {
        output.line(legend)?;
    }
    Ok(())
}

/// Returns a table of settings, in which `*` marks those that an operator has set.
pub fn settings_table(settings: &[Setting]) -> Table {
    Table::of(settings)
        .column("NAME", |setting| &setting.name)
        .column("#VALUE", |setting| {
            format!("{}{}", if setting.set { "* " } else { "" }, grouped(setting.value))
        })
        .tinted(|setting| if setting.set { Tone::Warning } else { Tone::Plain })
        .column("#DEFAULT", |setting| grouped(setting.default))
        .column("#RANGE", |setting| format!("{} to {}", grouped(setting.min), grouped(setting.max)))
        .column("MEANING", |setting| &setting.meaning)
        .build()
}

pub fn setting_json(setting: &Setting) -> serde_json::Value {
    let Setting { name, value, default, min, max, meaning, set } = setting;
    json!({"name": name, "value": value, "default": default, "min": min, "max": max, "set": set, "meaning": meaning})
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::TypeLimit;

    #[test]
    fn a_value_is_a_whole_number_as_it_is_printed() {
        for (text, number) in [("0", 0), ("1024", 1_024), ("1,024", 1_024), ("10,000,000", 10_000_000)] {
            assert_eq!(whole_number(text), Some(number), "{text}");
        }
        for wrong in
            ["", ",", "1,5", "1,0000", ",100", "1e3", "+1", "-1", "1.0", "1_000", "99999999999999999999"]
        {
            assert_eq!(whole_number(wrong), None, "{wrong}");
        }
        let told = changed("turn_ms_max=1e3", TypeLimit::check).unwrap_err();
        assert_eq!(told, "'1e3' is not a whole number, such as 1000 or 1,000, or 'default'");
    }
}
