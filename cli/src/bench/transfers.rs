//! `afdg bench --transfers`: transfers between accounts as transactions, compared with the same as ordinary calls.

use super::{
    BenchArgs, Plan, Transport,
    grid::Grid,
    measurement::{ROUNDS, report, sort_to_median, spread},
    recorder::Run,
    run_on,
    workload::{self, ACCOUNT, Targets, WorkloadKind},
};
use crate::{
    arguments::Format,
    failure::tell,
    output::{Output, Table, grouped},
    random::SplitMix,
};
use afdg_example_bank::v1::{DepositRequest, TransferRequest};
use bytes::Bytes;
use prost::Message;
use serde::Serialize;

const IN_FLIGHT_DEFAULT: usize = 64;
/// Number of accounts of the run with many conflicts.
const FEW_ACCOUNTS: u64 = 100;
/// Number of accounts that get half of the transfers in the skewed run.
const POPULAR_ACCOUNTS: u64 = 10;
/// Number of tags. The accounts with the same tag are in one region.
const TAGS: u64 = 100;
/// Each tag needs two accounts.
pub const ACCOUNTS_MIN: u64 = 2 * TAGS;
/// So much that no transfer is refused.
const FIRST_DEPOSIT: i64 = 1 << 40;

/// The rule that selects the payer and the receiver of each transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pairs {
    Any,
    InOneRegion,
    Skewed,
}

/// A kind of run: its name, whether it has transactions, its pairs, and its numbers of accounts and of calls in flight if
/// they are not the user's.
type Kind = (&'static str, bool, Pairs, Option<u64>, Option<usize>);

/// In the order of even rounds. Odd ones run backwards.
const KINDS: [Kind; 8] = [
    ("calls", false, Pairs::Any, None, None),
    ("transactions", true, Pairs::Any, None, None),
    ("among 100 accounts", true, Pairs::Any, Some(FEW_ACCOUNTS), None),
    ("half to 10 accounts", true, Pairs::Skewed, None, None),
    ("calls in a region", false, Pairs::InOneRegion, None, None),
    ("transactions in a region", true, Pairs::InOneRegion, None, None),
    ("one call at a time", false, Pairs::Any, None, Some(1)),
    ("one transaction at a time", true, Pairs::Any, None, Some(1)),
];

/// For each item of [`KINDS`], the one that it is compared with.
const COMPARED_WITH: [Option<usize>; 8] = [None, Some(0), Some(1), Some(1), None, Some(4), None, Some(6)];

/// The results of one kind, as printed. All are medians of the rounds.
#[derive(Serialize)]
struct Figures {
    name: &'static str,
    rate_per_s: f64,
    p50_us: f64,
    p99_us: f64,
    compared_with: Option<&'static str>,
    /// The rate, divided by that of `compared_with`.
    ratio: Option<f64>,
    /// The same for each round, in ascending order.
    round_ratios: Option<[f64; ROUNDS]>,
}

/// Measures a new grid, and prints the results. Fails at the first failed transfer.
pub async fn run(args: &BenchArgs, grid: &Grid, output: &mut Output) -> anyhow::Result<()> {
    let client = &grid.connect().await?;
    tell(format_args!("creating {} accounts ...", grouped(2 * args.agents)));
    let keys = [Pairs::Any, Pairs::InOneRegion]
        .into_iter()
        .flat_map(|pairs| (0..args.agents).map(move |number| pairs.key(number)));
    let deposit =
        |_: &str| DepositRequest { cents: FIRST_DEPOSIT, ..Default::default() }.encode_to_vec().into();
    workload::call_each(client, (ACCOUNT, "Deposit"), keys, deposit).await?;

    let mut runs = KINDS.map(|_| Vec::new());
    for round in 0..ROUNDS {
        for place in 0..KINDS.len() {
            let index = if round % 2 == 0 { place } else { KINDS.len() - 1 - place };
            let (_, is_transaction, pairs, accounts, in_flight) = KINDS[index];
            let plan = Plan {
                workload: if is_transaction { WorkloadKind::Transaction } else { WorkloadKind::Transfer },
                transport: args.transport.unwrap_or(Transport::Pipe),
                in_flight: in_flight.or(args.in_flight).unwrap_or(IN_FLIGHT_DEFAULT),
                baseline: None,
            };
            let seed = args.seed.wrapping_add(round as u64);
            let targets = Targets::of(plan.workload, accounts.unwrap_or(args.agents), seed).between(pairs);
            runs[index].push(report(run_on(targets, client, &plan, args, grid.servers()).await?)?);
        }
    }
    let all: Vec<_> = (0..KINDS.len()).map(|index| Figures::of(index, &runs)).collect();
    match args.output.output {
        Format::Json => all.iter().try_for_each(|figures| output.json_line(figures))?,
        Format::Table => output.table(&table(&all))?,
    }
    Ok(())
}

impl Pairs {
    fn key(self, number: u64) -> String {
        match self {
            Self::InOneRegion => format!("{{{}}}-{number}", number % TAGS),
            Self::Any | Self::Skewed => workload::key(number),
        }
    }

    /// Returns the paying account and the request of a random transfer.
    pub fn draw(self, accounts: u64, is_transaction: bool, random: &mut SplitMix) -> (String, Bytes) {
        let (from, to) = loop {
            let (from, other) = (random.below(accounts), random.below(accounts));
            let to = match self {
                Self::InOneRegion => other - other % TAGS + from % TAGS,
                Self::Skewed if random.below(2) == 0 => other % POPULAR_ACCOUNTS,
                Self::Any | Self::Skewed => other,
            };
            // Ordinary calls in both directions could deadlock, and one of them would fail.
            if to < accounts && (from < to || from > to && is_transaction) {
                break (self.key(from), self.key(to));
            }
        };
        (from.clone(), TransferRequest { from, to, cents: 1 }.encode_to_vec().into())
    }
}

impl Figures {
    fn of(index: usize, runs: &[Vec<Run>]) -> Self {
        let median =
            |value: fn(&Run) -> f64| sort_to_median(&mut runs[index].iter().map(value).collect::<Vec<_>>());
        let ratios = |other: usize| {
            std::array::from_fn(|round| runs[index][round].rate_per_s / runs[other][round].rate_per_s)
        };
        let mut round_ratios: Option<[f64; ROUNDS]> = COMPARED_WITH[index].map(ratios);
        Self {
            name: KINDS[index].0,
            rate_per_s: median(|run| run.rate_per_s),
            p50_us: median(|run| run.p50_us as f64),
            p99_us: median(|run| run.p99_us as f64),
            compared_with: COMPARED_WITH[index].map(|other| KINDS[other].0),
            ratio: round_ratios.as_mut().map(|ratios| sort_to_median(ratios)),
            round_ratios,
        }
    }
}

fn table(all: &[Figures]) -> Table {
    let mut table = Table::new(&["TRANSFERS", "#PER SECOND", "#P99 US", "RATIO"]);
    for figures in all {
        let compared = figures.ratio.zip(figures.compared_with).zip(figures.round_ratios);
        let ratio =
            compared.map(|((ratio, other), rounds)| format!("{ratio:.2} of {other}; {}", spread(rounds)));
        let [rate, p99] = [figures.rate_per_s, figures.p99_us].map(|value| grouped(value.round() as u64));
        table.row([figures.name.to_owned(), rate, p99, ratio.unwrap_or_default()]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{AgentRef, Slot};

    #[test]
    fn a_transfer_has_two_accounts_and_those_in_a_region_share_their_slot() {
        let (mut random, slot) = (SplitMix::new(1), |key| Slot::of(&AgentRef::new(ACCOUNT, key).unwrap()));
        let transfers: Vec<_> = (0..1_000)
            .map(|_| {
                TransferRequest::decode(Pairs::InOneRegion.draw(ACCOUNTS_MIN + 7, true, &mut random).1)
                    .unwrap()
            })
            .collect();
        assert!(transfers.iter().all(|one| one.from != one.to && slot(&one.from) == slot(&one.to)));
    }
}
