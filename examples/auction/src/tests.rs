use super::*;
use afdg_agent::{Call, testing::TestGrid};

fn bid(bidder: &str, cents: u64) -> Call<Standing> {
    AuctionCalls::bid("vase", BidRequest { bidder: bidder.to_owned(), cents, ..Default::default() })
}

#[tokio::test]
async fn the_highest_bid_wins_after_a_day() -> Result<(), Box<dyn std::error::Error>> {
    let grid = TestGrid::new([auction(), wallet()]);
    for (bidder, cents) in [("ann", 30), ("bob", 40)] {
        grid.call(WalletCalls::deposit(bidder, amount(100))).await?;
        grid.call(bid(bidder, cents)).await?;
    }
    assert_eq!(grid.call(bid("eve", 50)).await.unwrap_err().reason(), "BALANCE_SHORT");
    // Ann has her money back.
    assert_eq!(grid.items(&"auction.v1.Wallet/ann".parse()?, "cents").await?, [100]);

    grid.advance(DAY).await;
    let standing = grid.call(AuctionCalls::get("vase", Lot::default())).await?;
    assert_eq!(standing, Standing { leader: "bob".to_owned(), closed: true });
    assert_eq!(grid.take_failed_sends(), []);
    Ok(())
}

#[tokio::test]
async fn an_auction_closes_no_earlier_than_due() {
    let (grid, moment) = (TestGrid::new([auction(), wallet()]), Duration::from_millis(1));
    grid.call(WalletCalls::deposit("ann", amount(100))).await.unwrap();
    grid.call(bid("ann", 30)).await.unwrap();
    for (time, reason) in [(DAY - moment, "TOO_LOW"), (moment, "CLOSED")] {
        grid.advance(time).await;
        assert_eq!(grid.call(bid("ann", 30)).await.unwrap_err().reason(), reason);
    }
}

#[tokio::test]
async fn advancing_the_time_misses_no_allowance() {
    let grid = TestGrid::new([wallet()]);
    let start_ms = grid.now_ms();
    for (allowance, balance) in [(5, 0), (0, 15), (0, 15)] {
        let set = WalletCalls::set_allowance("ann", amount(allowance));
        assert_eq!(grid.call(set).await.unwrap().cents, balance);
        grid.advance(21 * DAY).await;
    }
    assert_eq!(Duration::from_millis(grid.now_ms() - start_ms), 63 * DAY);
}

#[test]
fn the_page_shows_the_tested_code() {
    let compact = |code: &str| code.split_whitespace().collect::<String>();
    let sources = [
        include_str!("../build.rs"),
        include_str!("../proto/auction.proto"),
        include_str!("lib.rs"),
        include_str!("../../../cli/template/server/src/main.rs"),
    ];
    let sources = compact(&sources.concat());
    let blocks = include_str!("../../../docs/agents/writing.md").split("```");
    let blocks: Vec<_> =
        blocks.filter_map(|block| block.strip_prefix("rust").or(block.strip_prefix("proto"))).collect();
    assert!(blocks.len() >= 6);
    for part in blocks.iter().flat_map(|block| block.split("\n\n")) {
        assert!(sources.contains(&compact(part)), "no source contains: {part}");
    }
}
