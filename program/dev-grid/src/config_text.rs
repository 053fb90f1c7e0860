//! The configuration files of servers that run as processes of their own on one machine.

use std::collections::BTreeMap;

/// The token with which the servers authenticate each other.
pub const PEER_TOKEN: &str = "of-a-local-grid";
const LOG: &str = "info";

/// Returns the minimal configuration of a server as TOML. It doesn't end with a table, so that keys can be
/// appended. The server's data is in `NAME/`, next to the file.
pub fn config_text(role: &str, number: u32, listen: &str, catalogs: &[String]) -> String {
    let mut settings = BTreeMap::new();
    settings.insert("listen", quoted(listen));
    settings.insert("peer_token", quoted(PEER_TOKEN));
    settings.insert("log", quoted(LOG));
    if !listen.starts_with("127.") {
        settings.insert("plaintext", "true".to_owned());
    }
    match role {
        "catalog" => {
            let peers: Vec<_> = (1..)
                .zip(catalogs)
                .map(|(id, address): (u32, _)| format!("{id} = {}", quoted(address)))
                .collect();
            settings.insert("id", number.to_string());
            settings.insert("data", quoted(&format!("catalog-{number}")));
            settings.insert("peers", format!("{{ {} }}", peers.join(", ")));
        }
        "region-node" => {
            settings.insert("name", quoted(&format!("node-{number}")));
            settings.insert("data", quoted(&format!("node-{number}")));
            settings.insert("zone", quoted(&format!("zone-{number}")));
            settings.insert("catalog", list(catalogs));
        }
        _ => {
            settings.insert("name", quoted(&format!("extension-{number}")));
            // There is no load balancer that has to notice the drain.
            settings.insert("drain_delay_ms", "0".to_owned());
            settings.insert("catalog", list(catalogs));
        }
    }
    settings.iter().map(|(name, value)| format!("{name} = {value}\n")).collect()
}

fn quoted(text: &str) -> String {
    format!("\"{text}\"")
}

fn list(texts: &[String]) -> String {
    let quoted: Vec<_> = texts.iter().map(|text| quoted(text)).collect();
    format!("[{}]", quoted.join(", "))
}

/// Returns the part of a catalog server's configuration that describes the new grid. With 0 `regions`, the servers'
/// default applies.
pub fn bootstrap_text(regions: u16, nodes: usize) -> String {
    let replicas = if nodes >= 3 { 3 } else { 1 };
    let regions = if regions == 0 { String::new() } else { format!("regions = {regions}\n") };
    format!("[bootstrap]\n{regions}replicas = {replicas}\nnodes = {nodes}\n")
}
