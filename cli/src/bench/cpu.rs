//! CPU time of processes, from `/proc`.

use super::recorder::Window;
use anyhow::Context;
use procfs_core::{FromRead, process::Stat};
use std::time::Duration;

/// Unit of the times in `/proc` (`USER_HZ`): 1/100 s on all architectures that AFDG supports.
const TICKS_PER_S: u64 = 100;

/// The processes that are measured.
#[derive(Clone, Debug, Default)]
pub struct Servers {
    pub extension: Vec<u32>,
    pub region_nodes: Vec<u32>,
    /// Other servers, and processes with several servers.
    pub others: Vec<u32>,
    /// Addresses of the region nodes' health ports, if known.
    pub node_metrics: Vec<String>,
}

impl Servers {
    pub fn of_any_kind(others: Vec<u32>) -> Self {
        Self { others, ..Self::default() }
    }
}

/// CPU time used during a window. `None` if it was not measured.
#[derive(Clone, Copy, Debug, Default)]
pub struct Used {
    pub client: Option<Duration>,
    /// CPU time of all servers together.
    pub server: Option<Duration>,
    pub extension: Option<Duration>,
    /// Mean of the region nodes.
    pub region_node: Option<Duration>,
}

/// CPU times since the processes have started.
struct Times {
    client: Duration,
    extension: Duration,
    region_nodes: Duration,
    others: Duration,
}

impl Times {
    fn now(servers: &Servers) -> anyhow::Result<Self> {
        Ok(Self {
            client: of("self")?,
            extension: of_all(&servers.extension)?,
            region_nodes: of_all(&servers.region_nodes)?,
            others: of_all(&servers.others)?,
        })
    }
}

/// Measures the CPU time of this process and of the servers during the window.
pub async fn over(window: Window, servers: Servers) -> anyhow::Result<Used> {
    tokio::time::sleep_until(window.start.into()).await;
    let before = Times::now(&servers)?;
    tokio::time::sleep_until(window.end.into()).await;
    let after = Times::now(&servers)?;
    let used = |part: fn(&Times) -> Duration| part(&after).saturating_sub(part(&before));
    let (extension, region_nodes) = (used(|times| times.extension), used(|times| times.region_nodes));
    let Servers { extension: extensions, region_nodes: nodes, others, .. } = &servers;
    let has_servers = !(extensions.is_empty() && nodes.is_empty() && others.is_empty());
    Ok(Used {
        client: Some(used(|times| times.client)),
        server: has_servers.then(|| extension + region_nodes + used(|times| times.others)),
        extension: (!extensions.is_empty()).then_some(extension),
        region_node: region_nodes.checked_div(nodes.len() as u32),
    })
}

fn of_all(pids: &[u32]) -> anyhow::Result<Duration> {
    let mut sum = Duration::ZERO;
    for pid in pids {
        sum += of(&pid.to_string())?;
    }
    Ok(sum)
}

/// Returns the user and system time of all threads of a process since its start.
fn of(process: &str) -> anyhow::Result<Duration> {
    let stat = Stat::from_file(format!("/proc/{process}/stat"))
        .with_context(|| format!("can't read the CPU time of process {process}; is it still running?"))?;
    Ok(Duration::from_millis((stat.utime + stat.stime) * 1_000 / TICKS_PER_S))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_process_has_a_time() {
        assert!(of("self").is_ok());
        assert!(of("0").is_err());
    }

    #[tokio::test]
    async fn only_measured_servers_have_a_time() {
        let own = std::process::id();
        let window = Window::after(Duration::ZERO, Duration::from_millis(50));
        let used =
            over(window, Servers { region_nodes: vec![own, own], ..Servers::default() }).await.unwrap();
        assert!(used.extension.is_none() && used.region_node.is_some() && used.server.is_some());
        let used = over(window, Servers::default()).await.unwrap();
        assert!(used.region_node.is_none() && used.server.is_none() && used.client.is_some());
    }
}
