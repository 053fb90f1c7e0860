use crate::loan::{self, v1::*};
use afdg_agent::testing::TestGrid;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);
const MONTHLY: &str = "0 9 1 * *";

#[tokio::test]
async fn a_loan_is_paid_month_by_month() -> Result<(), Box<dyn std::error::Error>> {
    let start = |instalments| LoanCalls::start("ann", Terms { instalments, cron: MONTHLY.to_owned() });
    let grid = TestGrid::new(loan::types());
    assert_eq!(grid.call(start(0)).await.unwrap_err().reason(), "NO_INSTALMENTS");

    grid.call(start(3)).await?;
    grid.advance(40 * DAY).await;
    assert_eq!(grid.call(LoanCalls::get("ann", ())).await?.value, 1);

    grid.advance(365 * DAY).await;
    assert_eq!(grid.call(LoanCalls::get("ann", ())).await?.value, 0);
    assert!(grid.schedules(&"loan.v1.Loan/ann".parse()?).is_empty());
    assert_eq!(grid.take_failed_sends(), []);
    Ok(())
}
