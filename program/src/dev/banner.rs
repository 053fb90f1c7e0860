//! The text that says that the grid is ready, and how to use it.

use afdg_agent::host::TypeDescription;
use afdg_dev_grid::DevGrid;
use std::{collections::BTreeSet, net::SocketAddr};

const LABEL_COLUMNS: usize = 10;

/// The commands that the banner suggests. With `None`, it selects among all types.
pub(super) struct Suggested {
    /// The arguments of `afdg call`.
    pub(super) call: Option<String>,
    /// The type for `afdg type describe`.
    pub(super) described: Option<String>,
}

pub(super) fn banner(
    grid: &DevGrid,
    types: &[TypeDescription],
    suggested: Suggested,
    kafka_advertise: Option<&str>,
) -> String {
    let endpoint = grid.endpoint();
    let (folder, is_kept) = grid.data();
    let kept = if is_kept { "kept" } else { "deleted at the end; --data DIR keeps it" };
    let field = |label: &str, value: &str| format!("{label:LABEL_COLUMNS$}{value}");
    let mut lines = vec![format!("The grid is ready: {}\n", grid.size())];
    lines.extend(grid.console_url().map(|url| field("console", &url)));
    lines.push(field("endpoint", &format!("{endpoint}   (gRPC, with reflection)")));
    lines.extend(grid.http_url().map(|url| field("http", &format!("{url}   (JSON, see /openapi.json)"))));
    if let Some(bound) = grid.kafka_address() {
        lines.push(field("kafka", &format!("{}   (bootstrap server)", kafka_advertise.unwrap_or(&bound))));
        lines.extend(kafka_note(&bound, kafka_advertise.is_some()).map(|note| field("", &note)));
    }
    lines.push(field("data", &format!("{}   ({kept})", folder.display())));
    let names: BTreeSet<_> = types.iter().map(|hosted| &hosted.name).collect();
    let labels = std::iter::once("agents").chain(std::iter::repeat(""));
    lines.extend(labels.zip(names).map(|(label, name)| field(label, name)));

    lines.push("\nIn another terminal:".to_owned());
    // Even for the default endpoint, because the user's current context may be a production cluster.
    lines.push(format!("  export AFDG_ENDPOINT={endpoint}"));
    let call = suggested.call.or_else(|| read_only_call(types));
    lines.extend(call.map(|call| format!("  afdg call {call}")));
    let described = suggested.described.as_ref().or(types.first().map(|first| &first.name));
    lines.extend(described.map(|name| format!("  afdg type describe {name}")));
    lines.push("  afdg status\nctrl-c stops the grid.".to_owned());
    lines.join("\n")
}

/// Says who can reach the Kafka port, unless that is the default.
fn kafka_note(bound: &str, is_advertised: bool) -> Option<String> {
    let at: SocketAddr = bound.parse().ok()?;
    if !at.ip().is_loopback() {
        return Some(format!("listens on {at}: other machines can connect, without TLS"));
    }
    is_advertised
        .then(|| format!("listens on {at}; containers may need --kafka-listen 0.0.0.0:{}", at.port()))
}

/// Returns the arguments of a harmless `afdg call`.
fn read_only_call(types: &[TypeDescription]) -> Option<String> {
    types.iter().find_map(|hosted| {
        let method = hosted.methods.iter().find(|method| method.read_only)?;
        Some(format!("{}/alice {}", hosted.name, method.name))
    })
}
