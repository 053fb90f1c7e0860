//! `afdg agent list --where` and `--largest`.

use super::{
    check_names,
    listing::{Found, Listing, limit_of, only_first},
    pager::{Pager, page_size_for},
};
use crate::{
    arguments::Format,
    client::{Client, response_of_read},
    failure::{tell, usage},
    output::{Output, Table, bytes, grouped},
};
use afdg_conditions::{Condition, ValueRange, parse_all};
use afdg_proto::pb::admin::{FoundAgent, SearchAgentsRequest, SearchAgentsResponse};
use afdg_types::limits::LIST_AGENTS_MAX;
use clap::Args;
use indicatif::ProgressBar;
use serde_json::{Value, json};
use std::cmp::Reverse;

/// A scan of this many agents is long enough to suggest an index.
const LONG_SCAN_AGENTS_MIN: u64 = 10_000;

const LARGEST: Listing<FoundAgent> = Listing::lines(&sizes_table, &as_json)
    .when_cut(|shown| format!("only the {} largest are shown; see --limit", grouped(shown as u64)));

#[derive(Args, Debug)]
pub struct SearchArgs {
    /// Only agents whose data meets the condition 'ENTITY[.field] OP VALUE'; can be repeated
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// List the agents with the most data, largest first
    #[arg(long)]
    largest: bool,
}

impl SearchArgs {
    pub fn is_given(&self) -> bool {
        self.largest || !self.conditions.is_empty()
    }
}

/// Prints at most `limit` agents; 0 means all.
pub async fn run(
    client: &Client,
    agent_type: String,
    args: SearchArgs,
    limit: usize,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let limit = limit_of(limit);
    if args.largest && limit > LIST_AGENTS_MAX as usize {
        return usage(format!("with --largest, --limit is 1 to {LIST_AGENTS_MAX}"));
    }
    check_names(client, "", &agent_type, "").await?;
    let request = SearchAgentsRequest {
        r#type: agent_type,
        conditions: args.conditions,
        largest: args.largest,
        page_token: String::new(),
        page_size: page_size_for(limit, LIST_AGENTS_MAX as usize),
    };
    let progress = ProgressBar::new_spinner();
    let mut search = Search { client, pager: Pager::new(request.clone()), tally: Tally::default(), progress };
    let shown = match args.largest {
        true => search.print_largest(limit, format, output).await?,
        false => search.print_matching(limit, format, output).await?,
    };
    if shown == 0 && search.pager.gaps.silent.is_empty() {
        tell(search.tally.why_empty());
        for value in request.conditions.iter().filter_map(|condition| text_like_number(condition)) {
            tell(format_args!("{value} was compared as a text; write a number like 1500 or -0.5"));
        }
    } else if shown > 0 && matches!(format, Format::Table) && !request.conditions.is_empty() {
        tell(search.tally.summary());
    }
    if search.tally.scanned >= LONG_SCAN_AGENTS_MIN
        && matches!(format, Format::Table)
        && let Some(command) = index_command(&request)
    {
        tell(format_args!(
            "an index makes such a search faster, unless very many agents match:\n  {command}"
        ));
    }
    search.pager.gaps.check()
}

struct Search<'a> {
    client: &'a Client,
    pager: Pager<SearchAgentsRequest>,
    tally: Tally,
    /// Hidden unless standard error is a terminal.
    progress: ProgressBar,
}

impl Search<'_> {
    /// Prints names as they are found, like a listing without conditions. Returns their number.
    async fn print_matching(
        &mut self,
        limit: usize,
        format: Format,
        output: &mut Output,
    ) -> anyhow::Result<usize> {
        let mut count = 0;
        while count <= limit
            && !output.is_closed()
            && let Some(page) = self.next_page().await?
        {
            self.progress.suspend(|| {
                page.iter().take(limit - count).try_for_each(|found| match format {
                    Format::Json => output.json_line(&as_json(found)),
                    Format::Table => output.line(&found.agent),
                })
            })?;
            count += page.len();
        }
        self.progress.finish_and_clear();
        if count > limit {
            tell(only_first(limit));
        }
        Ok(count.min(limit))
    }

    /// Returns the number of printed agents.
    async fn print_largest(
        &mut self,
        limit: usize,
        format: Format,
        output: &mut Output,
    ) -> anyhow::Result<usize> {
        let mut largest = Found::from(Vec::new());
        while let Some(page) = self.next_page().await? {
            largest.items.extend(page);
            largest.items.sort_by_key(|found| Reverse(found.bytes));
            largest.has_more |= largest.items.len() > limit;
            largest.items.truncate(limit);
        }
        self.progress.finish_and_clear();
        let shown = largest.items.len();
        if shown > 0 {
            LARGEST.print(largest, format, output)?;
        }
        Ok(shown)
    }

    async fn next_page(&mut self) -> anyhow::Result<Option<Vec<FoundAgent>>> {
        let send = async |request| self.client.agents().search_agents(request).await;
        let Some(page) = self.pager.next(send).await else { return Ok(None) };
        let page = response_of_read(page, self.client, "search agents")?;
        self.tally.add(&page);
        self.progress.set_message(format!("{} agents checked", grouped(self.tally.checked)));
        Ok(Some(page.agents))
    }
}

/// The work of all pages so far.
#[derive(Default)]
struct Tally {
    checked: u64,
    comparable: u64,
    /// Number of agents that pages without an index have checked.
    scanned: u64,
    /// An index has answered a page, so agents that don't match may not have been checked.
    has_index: bool,
}

impl Tally {
    fn add(&mut self, page: &SearchAgentsResponse) {
        self.checked += page.agents_checked;
        self.comparable += page.agents_comparable;
        self.scanned += if page.is_indexed { 0 } else { page.agents_checked };
        self.has_index |= page.is_indexed;
    }

    fn summary(&self) -> String {
        let how = match (self.has_index, self.scanned) {
            (true, 0) => "with an index",
            (true, _) => "partly with an index",
            (false, _) => "without an index",
        };
        format!("{} checked, {how}", grouped(self.checked))
    }

    fn why_empty(&self) -> String {
        let summary = self.summary();
        let inspect = "'afdg agent inspect TYPE/KEY' shows the entities and fields of an agent";
        match (self.has_index, self.checked, self.comparable) {
            (false, 0, _) => "there are no agents with data".to_owned(),
            (false, _, 0) => {
                format!("no agent has such a field with a value of this kind ({summary});\n{inspect}")
            }
            // The agents that the index does not list may have the fields.
            (true, _, 0) => format!("no agent matches ({summary});\n{inspect}"),
            _ => format!("no agent matches ({summary})"),
        }
    }
}

/// Returns the value of a condition if it is a text without quotes that begins like a number.
fn text_like_number(condition: &str) -> Option<&str> {
    let is_text = !Condition::parse(condition).ok()?.is_comparable_with(&json!(0));
    let value = condition.rsplit(['=', '<', '>']).next()?.trim();
    let has_digit = value.trim_start_matches(['+', '-', '.']).starts_with(|c: char| c.is_ascii_digit());
    (is_text && has_digit && !value.ends_with('"')).then_some(value)
}

/// Returns the command that creates the most useful index for a search, if any can help.
fn index_command(request: &SearchAgentsRequest) -> Option<String> {
    let conditions = parse_all(&request.conditions).ok()?;
    let useful = conditions.iter().filter_map(|condition| {
        let range = ValueRange::of(&conditions, &condition.path().clone().into_index(&request.r#type))?;
        Some((condition.path().to_string(), range.is_one_value()))
    });
    let (path, _) = useful.min_by_key(|(_, is_one_value)| !is_one_value)?;
    // Other characters need quotes, which depend on the shell.
    let is_plain = path.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
    let path = if is_plain { path.as_str() } else { "PATH" };
    Some(match request.r#type.as_str() {
        "" => format!("afdg index create TYPE {path}, and then search with --type"),
        agent_type => format!("afdg index create {agent_type} {path}"),
    })
}

fn sizes_table(agents: &[FoundAgent]) -> Table {
    Table::of(agents)
        .column("#SIZE", |found| bytes(found.bytes))
        .column("AGENT", |found| &found.agent)
        .build()
}

fn as_json(found: &FoundAgent) -> Value {
    let values: Vec<Value> =
        found.values_json.iter().map(|json| serde_json::from_str(json).unwrap_or_default()).collect();
    json!({"agent": found.agent, "bytes": (found.bytes > 0).then_some(found.bytes), "values": values})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_result_claims_only_what_was_checked() {
        let why = |pages: &[(bool, u64, u64)]| {
            let mut tally = Tally::default();
            for &(is_indexed, agents_checked, agents_comparable) in pages {
                let page = SearchAgentsResponse {
                    is_indexed,
                    agents_checked,
                    agents_comparable,
                    ..Default::default()
                };
                tally.add(&page);
            }
            tally.why_empty()
        };
        assert_eq!(why(&[(false, 0, 0)]), "there are no agents with data");
        assert!(why(&[(false, 5, 0)]).starts_with("no agent has such a field"));
        assert_eq!(why(&[(false, 5, 5)]), "no agent matches (5 checked, without an index)");
        assert!(why(&[(true, 0, 0)]).starts_with("no agent matches (0 checked, with an index);"));
        assert!(why(&[(true, 1, 0), (false, 4, 0)]).starts_with("no agent matches (5 checked, partly with"));
    }

    #[test]
    fn the_suggested_index_is_for_one_value_if_possible() {
        let command = |conditions: &[&str]| {
            let conditions = conditions.iter().map(|text| (*text).to_owned()).collect();
            index_command(&SearchAgentsRequest { r#type: "a.B".to_owned(), conditions, ..Default::default() })
        };
        assert_eq!(command(&["o.total > 5", "o.state = paid"]).unwrap(), "afdg index create a.B o.state");
        assert_eq!(command(&["o.$(x) > 5"]).unwrap(), "afdg index create a.B PATH");
        assert_eq!((command(&["o.state != paid"]), command(&[])), (None, None));
    }

    #[test]
    fn a_mistyped_number_is_recognized() {
        assert_eq!(["a.b > 1,5", "a>=-.5"].map(text_like_number), [Some("1,5"), Some("-.5")]);
        assert_eq!(["a > 1.5", "a = x1", r#"a = "1,5""#, r#"a = "x=1""#].map(text_like_number), [None; 4]);
    }
}
