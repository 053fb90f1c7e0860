//! `afdg rule apply`: makes the grid's access rules equal to those of a file.

use super::rule::{self, Allow, Draft};
use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    client::Client,
    failure::{Usage, usage},
    output::Output,
};
use afdg_proto::{
    pb::admin::{Rule, change_rules_request::Change},
    rules::{rule_from_wire, rules_from_wire},
};
use afdg_runtime::read_text;
use afdg_types::access::{AccessRule, AccessRules, Permission};
use clap::Args;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use std::{
    fs::File,
    path::{Path, PathBuf},
};

#[derive(Args, Debug)]
#[command(after_help = r#"Adds the rules that the grid lacks, and then removes all others. If the command
is interrupted, run it again. The file has the format of 'rule list -o json':

  [{"who": "cert:admin", "may": "admin"},
   {"who": "jwt:*", "may": "call", "agents": "shop.v1.Cart/{subject}",
    "methods": ["Add", "Get"], "per_second_max": 10},
   {"who": "token:billing", "may": "read", "names": "orders*"}]

Example:
  afdg rule apply rules.json --dry-run"#)]
pub struct ApplyArgs {
    /// File with all rules, in JSON
    file: PathBuf,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    #[serde(default, rename = "rule")]
    _number: IgnoredAny,
    who: String,
    may: Allow,
    #[serde(default)]
    agents: String,
    #[serde(default)]
    names: String,
    #[serde(default)]
    methods: Vec<String>,
    #[serde(default)]
    per_second_max: u32,
}

pub async fn run(args: ApplyArgs, output: &mut Output) -> anyhow::Result<()> {
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let mut wanted = read(&args.file)?;
    let client = Client::connect(&args.endpoint).await?;
    let listed = rule::list(&client).await?;
    let identity = listed.identity;
    anyhow::ensure!(!listed.partial, "you are '{identity}', and may not change the access rules");
    let lets_administer = |rule: &AccessRule| {
        rule.allows == Permission::Administer
            && AccessRules::from_iter([(1, rule.clone())]).may_administer(&identity)
    };
    // The catalog refuses any other first rule.
    wanted.sort_by_key(|(rule, _)| !lets_administer(rule));
    if !wanted.first().is_some_and(|(rule, _)| lets_administer(rule)) {
        return usage(format!(
            "no rule in {} would let you, '{identity}', administer the grid",
            args.file.display()
        ));
    }
    let mut removed = Vec::new();
    for (number, existing) in rules_from_wire(listed.rules).iter() {
        match wanted.iter().position(|(rule, _)| rule == existing) {
            Some(index) => drop(wanted.remove(index)),
            None => removed.push((existing.to_string(), Change::Remove(number))),
        }
    }
    let added: Vec<_> =
        wanted.into_iter().map(|(rule, wire)| (rule.to_string(), Change::Add(wire))).collect();
    let verbs = if dry_run { ["would add", "would remove"] } else { ["added", "removed"] };
    for (verb, changes) in verbs.into_iter().zip([&added, &removed]) {
        for (text, change) in changes {
            if !dry_run {
                rule::send(&client, change.clone(), actor.clone(), reason.clone()).await?;
            }
            if args.output.output == Format::Table {
                output.line(format_args!("{verb}: {text}"))?;
            }
        }
    }
    let texts =
        |changes: Vec<(String, Change)>| changes.into_iter().map(|(text, _)| text).collect::<Vec<_>>();
    match args.output.output {
        Format::Json => {
            output.json(&json!({"added": texts(added), "removed": texts(removed), "dry_run": dry_run}))?
        }
        Format::Table if added.is_empty() && removed.is_empty() => {
            output.line("The grid has these rules already.")?
        }
        Format::Table => {}
    }
    Ok(())
}

/// Returns the distinct rules of a file, each also as it is sent.
fn read(file: &Path) -> anyhow::Result<Vec<(AccessRule, Rule)>> {
    let name = file.display();
    let text =
        File::open(file).and_then(read_text).map_err(|error| Usage(format!("can't read {name}: {error}")))?;
    let entries: Vec<Entry> =
        serde_json::from_str(&text).map_err(|error| Usage(format!("{name} is no list of rules: {error}")))?;
    let mut rules: Vec<(AccessRule, Rule)> = Vec::new();
    for (position, entry) in (1..).zip(entries) {
        let wire = to_wire(entry).map_err(|error| Usage(format!("rule {position} of {name}: {error}")))?;
        let rule = rule_from_wire(wire.clone())?;
        if rules.iter().all(|(other, _)| *other != rule) {
            rules.push((rule, wire));
        }
    }
    Ok(rules)
}

fn to_wire(Entry { who, may, agents, names, methods, per_second_max, .. }: Entry) -> anyhow::Result<Rule> {
    let (names, misplaced) = if may == Allow::Call { (agents, names) } else { (names, agents) };
    anyhow::ensure!(
        misplaced.is_empty(),
        "'call' takes 'agents', and rules for topics, groups and apps take 'names'"
    );
    let per_second = (per_second_max > 0).then_some(per_second_max);
    Draft { who, allow: may, names, methods, per_second }.into_wire()
}
