//! Purchases generated from a seed. Their distribution resembles that of a real shop: most customers buy once
//! or twice, a few very often; amounts have 0 to 2 decimals, and some are 0.

use super::purchases::{COLUMNS, ROWS_MAX};
use crate::{failure::usage, random::SplitMix};
use jiff::{SignedDuration, civil::Date};
use std::fmt::Write;

/// Date of the first purchase.
const FIRST_DAY: Date = Date::constant(2017, 1, 1);
/// Number of days with purchases.
const DAYS: u64 = 545;

/// Returns CSV with `purchases` rows of `customers` customers, each with at least one purchase. The rows are
/// sorted by customer and date.
pub fn csv(customers: u32, purchases: u32, seed: u64) -> anyhow::Result<String> {
    if customers == 0 || purchases < customers || purchases > ROWS_MAX {
        return usage(format!(
            "--customers must be at least 1, and --purchases must be from {customers} to {ROWS_MAX}"
        ));
    }
    let mut random = SplitMix::new(seed);
    let mut counts = vec![1u32; customers as usize];
    for _ in customers..purchases {
        // The minimum of three random numbers: customers with low numbers buy far more often.
        let place = (0..3).map(|_| random.below(u64::from(customers))).min().unwrap_or(0);
        counts[place as usize] += 1;
    }
    let mut text = format!("{}\n", COLUMNS.join(","));
    for (place, count) in counts.into_iter().enumerate() {
        let mut days: Vec<u64> = (0..count).map(|_| random.below(DAYS)).collect();
        days.sort_unstable();
        for day in days {
            // Writing to a String does not fail.
            let _ = writeln!(text, "{},{},{}", place + 1, date(day), amount(&mut random));
        }
    }
    Ok(text)
}

/// Returns the date `day` days after the first one, as YYYYMMDD.
fn date(day: u64) -> u32 {
    let date = FIRST_DAY.saturating_add(SignedDuration::from_hours(24 * day as i64));
    date.year() as u32 * 10_000 + date.month() as u32 * 100 + date.day() as u32
}

fn amount(random: &mut SplitMix) -> String {
    let whole = 5 + random.below(30) + random.below(40) * random.below(3);
    match random.below(1_000) {
        0 => "0".to_owned(),
        1..50 => format!("{whole}"),
        50..150 => format!("{whole}.{}", random.below(10)),
        _ => format!("{whole}.{:02}", random.below(100)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::purchases::read;

    #[test]
    fn the_same_seed_gives_the_same_rows_for_ever() {
        let text = csv(2_000, 6_000, 1).unwrap();
        assert_eq!(text, csv(2_000, 6_000, 1).unwrap());
        assert_ne!(text, csv(2_000, 6_000, 2).unwrap());
        let first: Vec<_> = text.lines().take(4).collect();
        assert_eq!(first[0], "ID,Date,Amount");
    }

    #[test]
    fn rows_have_the_shape_of_the_shops_file() {
        let purchases = read("made up", csv(2_000, 6_000, 7).unwrap().as_bytes()).unwrap();
        assert_eq!((purchases.rows, purchases.customers.len()), (6_000, 2_000));
        let in_order = |customer: &crate::demo::purchases::Customer| {
            customer.purchases.windows(2).all(|pair| pair[0].date <= pair[1].date)
        };
        assert!(purchases.customers.iter().all(in_order));
        let most = purchases.customers.iter().map(|customer| customer.purchases.len()).max();
        assert!(most > Some(8), "{most:?}");
        let zero = purchases.customers.iter().flat_map(|one| &one.purchases).filter(|one| one.amount.0 == 0);
        assert!(zero.count() > 0);
    }

    #[test]
    fn days_follow_the_calendar() {
        assert_eq!(
            [date(0), date(58), date(59), date(364), date(365)],
            [20170101, 20170228, 20170301, 20171231, 20180101]
        );
        assert_eq!(date(DAYS), 20180630);
    }

    #[test]
    fn too_few_purchases_are_refused() {
        assert!(csv(10, 9, 1).is_err() && csv(0, 0, 1).is_err());
        assert!(csv(1, 1, 1).is_ok());
    }
}
