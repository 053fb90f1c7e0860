//! Scenarios: plans in which some choices are fixed, so that one kind of bug shows in most seeds.

use crate::plan::{AIMED_AT, Aim, Plan};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::{collections::BTreeMap, sync::LazyLock};
use toml::Table;

pub static KNOWN: LazyLock<Known> =
    LazyLock::new(|| toml::from_str(include_str!("../scenarios.toml")).expect("a test reads the file"));

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Known {
    /// The choices of all scenarios.
    base: Table,
    pub scenarios: BTreeMap<String, Scenario>,
    /// The planted bugs that other programs find, by their command.
    pub checks: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    pub about: String,
    /// The names of planted bugs.
    pub finds: Vec<String>,
    /// Number of seeds within which each of them has to be found, if the usual one is too few.
    pub tries: Option<u64>,
    plan: Table,
}

/// Command-line options that fix parts of the plan of every seed.
#[derive(Clone, Default, clap::Args)]
pub struct Choices {
    /// Simulate this scenario of scenarios.toml [default: each in turn in the even seeds, and none in the odd ones]
    #[arg(long, value_name = "NAME")]
    pub scenario: Option<String>,
    /// Replace a choice of each seed, for example 'faults = ["freeze"]'. --seed prints them all
    #[arg(long = "set", value_name = "TOML")]
    pub overrides: Vec<String>,
}

impl Choices {
    pub fn are_default(&self) -> bool {
        self.scenario.is_none() && self.overrides.is_empty()
    }

    /// Returns the name of a seed's scenario.
    pub fn scenario_of(&self, seed: u64) -> Option<&str> {
        let turn = (seed / 2) as usize % KNOWN.scenarios.len();
        let in_turn = KNOWN.scenarios.keys().nth(turn).filter(|_| seed.is_multiple_of(2));
        self.scenario.as_ref().or(in_turn).map(String::as_str)
    }

    pub fn plan_of(&self, seed: u64) -> Result<Plan> {
        let mut plan = Table::try_from(Plan::draw(seed))?;
        if let Some(name) = self.scenario_of(seed) {
            let scenario = KNOWN.scenarios.get(name);
            let scenario =
                scenario.with_context(|| format!("there is no scenario '{name}'; there are:{}", list()))?;
            plan.extend(KNOWN.base.clone());
            plan.extend(scenario.plan.clone());
        }
        for text in &self.overrides {
            plan.extend(text.parse::<Table>().with_context(|| format!("--set '{text}'"))?);
        }
        let plan: Plan = plan.try_into()?;
        for Aim(event, ..) in &plan.aims {
            ensure!(
                AIMED_AT.contains(&event.as_str()),
                "faults can't be aimed at '{event}', only at {AIMED_AT:?}"
            );
        }
        Ok(plan.fit())
    }

    /// Returns the arguments that give another process the same choices.
    pub fn to_arguments(&self) -> Vec<String> {
        let scenario = self.scenario.iter().map(|name| format!("--scenario={name}"));
        scenario.chain(self.overrides.iter().map(|text| format!("--set={text}"))).collect()
    }
}

fn list() -> String {
    KNOWN.scenarios.iter().map(|(name, scenario)| format!("\n  {name:<14} {}", scenario.about)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Fault;
    use afdg_types::planted::Bug;
    use std::collections::BTreeSet;

    #[test]
    fn each_bug_has_one_scenario_or_check() {
        let found = KNOWN.scenarios.values().map(|scenario| &scenario.finds).chain(KNOWN.checks.values());
        let mut found: Vec<&str> = found.flatten().map(String::as_str).collect();
        let mut planted: Vec<&str> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        found.sort_unstable();
        planted.sort_unstable();
        assert_eq!(found, planted);
    }

    #[test]
    fn consecutive_seeds_have_all_scenarios() {
        let choices = Choices::default();
        let seeds = 1_001..1_001 + 2 * KNOWN.scenarios.len() as u64;
        let names: BTreeSet<_> = seeds.clone().map(|seed| choices.scenario_of(seed)).collect();
        assert_eq!(names.len(), KNOWN.scenarios.len() + 1);
        seeds.for_each(|seed| drop(choices.plan_of(seed).unwrap()));
    }

    #[test]
    fn an_override_changes_one_choice() {
        let set = |text: &str| Choices { scenario: None, overrides: vec![text.to_owned()] }.plan_of(7);
        let drawn = Choices::default().plan_of(7).unwrap();
        assert_eq!(set(&drawn.to_string()).unwrap(), drawn);
        assert_eq!(set(r#"faults = ["freeze"]"#).unwrap(), Plan { faults: vec![Fault::Freeze], ..drawn });
        assert!(set(r#"faults = ["frost"]"#).unwrap_err().to_string().contains("frost"));
        assert!(set(r#"aims = [["dawn", "freeze", [0, 0]]]"#).unwrap_err().to_string().contains("dawn"));
        assert!(set("fault = []").unwrap_err().to_string().contains("`fault`"));
    }
}
