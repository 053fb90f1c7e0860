//! `afdg region split|merge`: changes the number of regions.
//!
//! The catalog carries out these changes shift by shift. Interrupting a command does not stop its change.

use super::{members::WaitArgs, shifts, topology};
use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_change},
    failure::{tell_prose, usage},
    output::{Output, Table, grouped},
};
use afdg_proto::pb::admin::{ListRegionsResponse, MergeRegionsRequest, Shift, SplitRegionRequest};
use anyhow::bail;
use clap::Args;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between two checks of a change.
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
pub struct SplitArgs {
    /// Id of the region
    region: u64,
    #[command(flatten)]
    options: Options,
}

#[derive(Args, Debug)]
pub struct MergeArgs {
    /// Id of the region that is removed
    region: u64,
    /// Id of the region that gets all its slots [default: the one with the fewest]
    #[arg(long, value_name = "REGION", value_parser = clap::value_parser!(u64).range(1..))]
    into: Option<u64>,
    #[command(flatten)]
    options: Options,
}

#[derive(Args, Debug)]
struct Options {
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// A split or merge that the catalog has accepted.
#[derive(Debug)]
struct Change {
    region: u64,
    /// The region that a split creates. `None` for a merge.
    new_region: Option<u64>,
    shifts: Vec<Shift>,
    dry_run: bool,
    /// The cluster setting. Above 0, the catalog may undo the change.
    regions_per_node: u32,
}

pub async fn split(SplitArgs { region, options }: SplitArgs, output: &mut Output) -> anyhow::Result<()> {
    let dry_run = options.change.dry_run;
    let (actor, reason) = options.change.checked()?;
    let client = Client::connect(&options.endpoint).await?;
    let regions_per_node = check(&client, [region]).await?;
    let done = client.cluster().split_region(SplitRegionRequest { region, dry_run, actor, reason }).await;
    let done = response_of_change(done, &client, format_args!("split region {region}"))?;
    let change =
        Change { region, new_region: Some(done.new_region), shifts: done.shifts, dry_run, regions_per_node };
    change.report(&client, &options.wait, options.output.output, output).await
}

pub async fn merge(args: MergeArgs, output: &mut Output) -> anyhow::Result<()> {
    let MergeArgs { region, into, options } = args;
    let dry_run = options.change.dry_run;
    let (actor, reason) = options.change.checked()?;
    if into == Some(region) {
        return usage(format!("region {region} can't be merged into itself"));
    }
    let client = Client::connect(&options.endpoint).await?;
    let regions_per_node = check(&client, into.into_iter().chain([region])).await?;
    let request = MergeRegionsRequest { region, into: into.unwrap_or(0), dry_run, actor, reason };
    let done = client.cluster().merge_regions(request).await;
    let shifts = response_of_change(done, &client, format_args!("merge region {region}"))?.shifts;
    let change = Change { region, new_region: None, shifts, dry_run, regions_per_node };
    change.report(&client, &options.wait, options.output.output, output).await
}

/// Checks that the regions exist, and returns the setting `regions_per_node`.
async fn check(client: &Client, ids: impl IntoIterator<Item = u64>) -> anyhow::Result<u32> {
    let (status, regions) = tokio::try_join!(topology::status(client), topology::regions(client))?;
    for id in ids {
        topology::find_region(&regions, id)?;
    }
    Ok(status.regions_per_node)
}

impl Change {
    /// Prints the plan, and waits for its end if `wait` asks for that.
    async fn report(
        &self,
        client: &Client,
        wait: &WaitArgs,
        format: Format,
        output: &mut Output,
    ) -> anyhow::Result<()> {
        let dry_run = self.dry_run;
        let waits = wait.is_wanted() && !dry_run;
        if format == Format::Json {
            if waits {
                self.wait(client, wait.timeout(), |_| Ok(())).await?;
            }
            return Ok(output.json(&json!({
                "region": self.region, "new_region": self.new_region, "dry_run": dry_run, "is_complete": waits,
                "shifts": self.shifts.iter().map(shifts::as_json).collect::<Vec<_>>(),
                "may_be_undone": self.regions_per_node > 0,
            }))?);
        }
        if self.regions_per_node > 0 {
            tell_prose(format_args!(
                "warning: the catalog adjusts the regions to the nodes, and may undo this {}. To prevent that: afdg \
                 cluster set regions_per_node=0",
                self.kind()
            ));
        }
        let region = self.region;
        let is = if dry_run { "would be" } else { "is being" };
        match self.new_region {
            Some(new) => output.prose(format_args!("region {region} {is} split; the new region is {new}"))?,
            None => output.prose(format_args!("region {region} {is} merged and removed"))?,
        }
        if !self.shifts.is_empty() {
            output.table(&self.table())?;
        }
        if waits {
            self.wait(client, wait.timeout(), |progress| Ok(output.prose(progress)?)).await?;
            output.prose("done")?;
        } else if !dry_run {
            output.prose("see 'afdg region list' for the progress")?;
        }
        Ok(())
    }

    fn kind(&self) -> &'static str {
        if self.new_region.is_some() { "split" } else { "merge" }
    }

    fn table(&self) -> Table {
        Table::of(&self.shifts)
            .column("#FROM", |shift| shift.from_region)
            .column("#TO", |shift| shift.to_region)
            .column("#SLOTS", |shift| grouped(shifts::count(&shift.slots)))
            .column("RANGES", |shift| shifts::ranges(&shift.slots))
            .build()
    }

    /// Waits for the end, and calls `tell` whenever the progress changes. Failed requests are repeated, because a change
    /// may take longer than the catalog's leader leads.
    async fn wait(
        &self,
        client: &Client,
        within: Duration,
        mut tell: impl FnMut(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let give_up = Instant::now() + within;
        let mut last = String::new();
        loop {
            let now = match topology::regions_with_changes(client).await {
                Ok(listed) => match self.progress(&listed)? {
                    Some(progress) => progress,
                    None => return Ok(()),
                },
                Err(error) => format!("{error:#}"),
            };
            if now != last {
                tell(&now)?;
                last = now;
            }
            if Instant::now() >= give_up {
                bail!("the {} is not complete yet, and goes on: {last}. See 'afdg region list'", self.kind());
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Describes the progress, or returns `None` if the change is complete. Fails if it has ended without its result.
    fn progress(&self, listed: &ListRegionsResponse) -> anyhow::Result<Option<String>> {
        let id = self.new_region.unwrap_or(self.region);
        let region = listed.regions.iter().find(|region| region.id == id);
        let pending = listed.changes.iter().find(|change| change.region == id && change.kind == self.kind());
        if let Some(change) = pending {
            return Ok(Some(match region.and_then(|region| region.shift.as_ref()) {
                Some(shift) => shifts::describe(shift),
                None if change.obstacle.is_empty() => "waiting for the catalog's next step".to_owned(),
                None => format!("waiting, because {}", change.obstacle),
            }));
        }
        match (region, self.new_region) {
            (None, None) => Ok(None),
            (Some(region), Some(_)) if !region.slots.is_empty() => Ok(None),
            _ => bail!("the {} was abandoned or undone; see 'afdg audit list'", self.kind()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::admin::{Region, RegionChange, SlotRange};

    #[test]
    fn a_change_is_complete_only_with_its_result() {
        let split = Change {
            region: 1,
            new_region: Some(4),
            shifts: Vec::new(),
            dry_run: false,
            regions_per_node: 0,
        };
        let merge =
            Change { region: 4, new_region: None, shifts: Vec::new(), dry_run: false, regions_per_node: 0 };
        let regions = vec![Region { id: 4, slots: vec![SlotRange::default()], ..Region::default() }];
        let obstacle = "region 4 has no leader".to_owned();
        let changes = vec![RegionChange { kind: "split".to_owned(), region: 4, other_region: 1, obstacle }];
        let pending = ListRegionsResponse { regions, changes };
        let with_region = ListRegionsResponse { changes: Vec::new(), ..pending.clone() };
        let without_region = ListRegionsResponse::default();

        assert_eq!(split.progress(&pending).unwrap().unwrap(), "waiting, because region 4 has no leader");
        assert_eq!(split.progress(&with_region).unwrap(), None);
        assert!(split.progress(&without_region).unwrap_err().to_string().contains("undone"));
        assert_eq!(merge.progress(&without_region).unwrap(), None);
        assert!(merge.progress(&with_region).is_err());
    }
}
