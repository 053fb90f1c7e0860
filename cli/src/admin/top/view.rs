//! The tables of `afdg top`.

use crate::{
    admin::{activity::span, gaps::Gaps, history, node, node_names::label},
    output::{Output, Table, Terminal, Tone, grouped, or_dash, prose, utc},
};
use afdg_proto::pb::admin::{GetActivityResponse, Node};
use serde_json::{Value, json};
use std::io;

const NO_NODES: &str = "nodes are not shown, because the catalog did not respond";

pub struct Snapshot {
    pub at_ms: u64,
    pub activity: GetActivityResponse,
    /// `None` if the catalog has not responded.
    pub nodes: Option<Vec<Node>>,
    /// The error of the last attempt to replace this snapshot.
    pub failure: Option<String>,
}

impl Snapshot {
    pub fn print(&self, rows: usize, output: &mut Output) -> io::Result<()> {
        output.prose(self.summary())?;
        if self.nodes.is_none() {
            output.prose(NO_NODES)?;
        }
        self.tables(rows).try_for_each(|table| output.section(&table))?;
        match self.cut_lists(rows) {
            Some(lists) => output.line(format_args!("\nthere are more {lists}; raise --limit")),
            None => Ok(()),
        }
    }

    /// Renders as many rows of each table as fit into `height`, and at least one.
    pub fn frame(&self, rows_max: usize, terminal: Terminal, height: usize) -> String {
        let mut frame = prose(&format!("{}; q quits", self.summary()), terminal.width) + "\n";
        let failure = self.failure.as_ref().map(|failure| format!("NOT UP TO DATE, trying again: {failure}"));
        let problems = failure.into_iter().chain(self.nodes.is_none().then(|| NO_NODES.to_owned()));
        for problem in problems.chain(Gaps::of(&self.activity).describe()) {
            frame.extend(
                prose(&problem, terminal.width).lines().map(|line| terminal.paint(line, Tone::Bad) + "\n"),
            );
        }
        let with_rows = |rows| {
            let text =
                self.tables(rows).fold(frame.clone(), |text, table| text + "\n" + &table.render(terminal));
            let more =
                self.cut_lists(rows).map(|lists| format!("there are more {lists}; see --once and --limit"));
            text + &more.map(|more| prose(&more, terminal.width) + "\n").unwrap_or_default()
        };
        let mut frames = (2..=rows_max.min(height)).rev().map(with_rows);
        frames.find(|frame| frame.lines().count() <= height).unwrap_or_else(|| with_rows(1))
    }

    pub fn as_json(&self) -> Value {
        let GetActivityResponse { regions, agents, errors, silent_regions, .. } = &self.activity;
        let regions = regions.iter().map(|region| {
            json!({
                "region": region.region, "leader_name": region.leader_name,
                "messages_per_second": region.messages_per_second, "errors_per_second": region.errors_per_second,
            })
        });
        let agents = agents.iter().map(|agent| {
            json!({"agent": agent.agent, "region": agent.region, "messages_per_second": agent.messages_per_second})
        });
        json!({
            "at_ms": self.at_ms, "regions": Value::from_iter(regions), "agents": Value::from_iter(agents),
            "errors": Value::from_iter(errors.iter().map(|error| history::as_json(error, None))),
            "nodes": self.nodes.as_ref().map(|nodes| Value::from_iter(nodes.iter().map(node::as_json))),
            "silent_regions": silent_regions, "more_agents": self.activity.more_agents,
            "more_errors": !self.activity.next_page_token.is_empty(),
        })
    }

    fn summary(&self) -> String {
        let regions = &self.activity.regions;
        let messages = rate(regions.iter().map(|region| region.messages_per_second).sum());
        let errors = rate(regions.iter().map(|region| region.errors_per_second).sum());
        format!("{}: {messages} messages/s, {errors} errors/s", utc(self.at_ms))
    }

    /// Names the lists that have more than `rows` entries, if there are any.
    fn cut_lists(&self, rows: usize) -> Option<String> {
        let GetActivityResponse { regions, agents, errors, more_agents, next_page_token, .. } =
            &self.activity;
        let lists = [
            (regions.len() > rows).then_some("regions"),
            (agents.len() > rows || *more_agents).then_some("agents"),
            (errors.len() > rows || !next_page_token.is_empty()).then_some("errors"),
        ];
        Some(lists.into_iter().flatten().collect::<Vec<_>>().join(", ")).filter(|lists| !lists.is_empty())
    }

    /// Returns the tables that have rows.
    fn tables(&self, rows: usize) -> impl Iterator<Item = Table> {
        let GetActivityResponse { regions, agents, errors, .. } = &self.activity;
        let regions = Table::of(regions.iter().take(rows))
            .column("BUSIEST REGIONS", |region| region.region)
            .column("LEADER", |region| &region.leader_name)
            .column("#MESSAGES/S", |region| rate(region.messages_per_second))
            .column("#ERRORS/S", |region| rate(region.errors_per_second))
            .build();
        let agents = Table::of(agents.iter().take(rows))
            .column("BUSIEST AGENTS", |agent| &agent.agent)
            .column("#REGION", |agent| agent.region)
            .column("#MESSAGES/S", |agent| rate(agent.messages_per_second))
            .build();
        let errors = Table::of(errors.iter().take(rows))
            .column("RECENT ERRORS", |error| &error.agent)
            .column("METHOD", |error| &error.method)
            .column("#AGO", |error| span(self.at_ms.saturating_sub(error.at_ms)))
            .column("REASON", |error| &error.reason)
            .build();
        self.nodes_table(rows).into_iter().chain([regions, agents, errors]).filter(|table| !table.is_empty())
    }

    /// If not all nodes fit, those with problems and the busiest ones are shown.
    fn nodes_table(&self, rows: usize) -> Option<Table> {
        let all = self.nodes.as_ref()?;
        let load = |node: &Node| -> f64 {
            let led = self.activity.regions.iter().filter(|region| region.leader_name == node.name);
            led.map(|region| region.messages_per_second).sum()
        };
        let mut nodes: Vec<_> =
            all.iter().filter(|node| !node.has_left).map(|node| (node, load(node))).collect();
        if nodes.len() > rows {
            let is_well = |node: &Node| node.state == "live" && !node.disk_is_short;
            nodes.sort_by(|a, b| is_well(a.0).cmp(&is_well(b.0)).then(b.1.total_cmp(&a.1)));
        }
        // A node without load may lead a silent region.
        let is_known = |load: f64| load > 0.0 || self.activity.silent_regions.is_empty();
        let mut table = Table::of(nodes.iter().take(rows))
            .column("NODES", |(node, _)| label(all, node.id))
            .column("STATE", |(node, _)| node::state(node))
            .tinted(|(node, _)| node::tone(node))
            .column("#MESSAGES/S", |(_, load)| or_dash(is_known(*load).then(|| rate(*load))))
            .column("#MEMORY", |(node, _)| node::memory(node))
            .column("#DISK FREE", |(node, _)| node::free(node))
            .build();
        if nodes.len() > rows {
            table.row([format!("{} more", nodes.len() - rows)]).tint("NODES", Tone::Faint);
        }
        Some(table)
    }
}

fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 10.0 {
        format!("{per_second:.1}")
    } else {
        grouped(per_second.round() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::admin::{AgentActivity, HandledMessage, RegionActivity};

    #[test]
    fn a_frame_fits_the_terminal_and_shows_problems_first() {
        let node = |id| {
            let state = if id == 30 { "dead" } else { "live" }.to_owned();
            Node { id, name: format!("node-{id}"), state, ..Node::default() }
        };
        let activity = GetActivityResponse {
            regions: vec![RegionActivity::default(); 50],
            agents: vec![AgentActivity::default(); 50],
            errors: vec![HandledMessage { reason: "\x1b[2J".to_owned(), ..Default::default() }; 50],
            silent_regions: vec![7, 8],
            ..Default::default()
        };
        let nodes = Some((1..=30).map(node).collect());
        let failure = Some("refused".to_owned());
        let snapshot = Snapshot { at_ms: 0, activity, nodes, failure };
        let frame =
            |width, height| snapshot.frame(50, Terminal { width: Some(width), has_colour: false }, height);
        for height in [24, 60] {
            let frame = frame(80, height);
            assert!(
                (height - 3..=height).contains(&frame.lines().count()) && !frame.contains('\x1b'),
                "{frame}"
            );
            for part in ["NOT UP TO DATE", "regions 7,8 did not", "node-30", "RECENT ERRORS"] {
                assert!(frame.contains(part), "{part}: {frame}");
            }
            assert!(frame.contains("there are more regions, agents, errors"), "{frame}");
        }
        assert!(frame(1, 1).starts_with("1970"));
    }
}
