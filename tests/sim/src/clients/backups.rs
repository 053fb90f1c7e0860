//! Takes backups while the clients work. Restores the last one, and checks the clients' promises there.

use super::{
    Board, Client, Stage,
    questions::{Question, Reply},
    topics::Published,
    waits::Trips,
};
use crate::{alarms, invariants::answers::Op, plan::Kind};
use afdg_backup::{Actor, Error, Grid, Manifest, Repository, RestoreOptions};
use afdg_runtime::{World, channel_to};
use afdg_types::{Role, sometimes};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// A backup, and what had been acknowledged before it began.
pub(super) struct Backup {
    repository: Arc<Repository>,
    manifest: Manifest,
    kept: Vec<(Question, Reply)>,
    alarms: Vec<alarms::Set>,
    published: Published,
    /// With all trips that were planned before the backup ended.
    trips: Trips,
    began_ns: u64,
}

impl Board {
    pub fn has_backup(&self) -> bool {
        self.lock().backup.is_some()
    }
}

pub async fn take(world: World, endpoints: Vec<String>, board: Board) {
    let (grid, repository) = (connect(&world, &endpoints[1]), Arc::new(Repository::in_memory()));
    while matches!(board.stage(), Stage::Open | Stage::Load) {
        sleep(Duration::from_millis(world.entropy.random_u64() % 1_000)).await;
        let (kept, alarms, published, (followed, cursors)) = {
            let shared = board.lock();
            (
                shared.kept.clone(),
                shared.alarms.clone(),
                shared.published.clone(),
                (shared.trips.followed.clone(), shared.trips.cursors.clone()),
            )
        };
        let began_ns = board.events.now_ns();
        if board.stage() == Stage::Load
            && let Ok(manifest) = afdg_backup::create(&grid, &repository, false).await
            && board.stage() == Stage::Load
        {
            board.events.count("backups");
            let mut shared = board.lock();
            let trips = Trips { planned: shared.trips.planned.clone(), ended: Vec::new(), followed, cursors };
            shared.backup = Some(Backup {
                repository: Arc::clone(&repository),
                manifest,
                kept,
                alarms,
                published,
                trips,
                began_ns,
            });
        }
    }
}

/// Takes the place of all clients in a new grid.
pub async fn restore(world: World, endpoints: Vec<String>, board: Board) {
    let Some(Backup { repository, manifest, kept, alarms, published, trips, began_ns }) =
        board.lock().backup.take()
    else {
        return;
    };
    board.agency.forget_results();
    board.model.retire();
    let grid = connect(&world, &endpoints[0]);
    let actor = Actor { actor: "the simulator".to_owned(), reason: "a test".to_owned() };
    let options = RestoreOptions { actor, allow_missing_types: true, ..RestoreOptions::default() };
    let mut client = Client::new(0, &world, &endpoints, board.clone());
    let agent = "counter.v1.Counter/ready".to_owned();
    client.read(&Question { agent, op: Op::Get, to: None, key: None }).await;
    board.set_stage(Stage::Load);

    // Each attempt is interrupted a little later than the one before.
    let mut limit = Duration::from_millis(10 + client.random(10));
    loop {
        match timeout(limit, afdg_backup::restore(&grid, &repository, &manifest, &options)).await {
            Ok(Ok(_)) => break,
            Ok(Err(Error::Grid(_))) | Err(_) => board.events.count("restores interrupted"),
            Ok(Err(error)) => return board.events.violation("restores", format_args!("{error}")),
        }
        limit = limit.mul_f32(1.3).min(Duration::from_secs(60));
    }
    {
        let mut shared = board.lock();
        (shared.kept, shared.alarms, shared.is_restored, shared.stage) = (kept, alarms, true, Stage::Settle);
        shared.trips = trips;
        shared.transactions.iter_mut().for_each(|transaction| *transaction = transaction.as_of(began_ns));
        let last = std::mem::replace(&mut shared.published, published);
        for (changelog, later) in shared.published.changelogs.iter_mut().zip(&last.changelogs) {
            changelog.add_sent_records_of(later);
        }
    }
    for kind in &board.plan.clients {
        match kind {
            Kind::Topics => client.audit_topics().await,
            Kind::Subscriptions => client.audit_subscriptions().await,
            Kind::Mirrors => client.audit_mirrors().await,
            Kind::Waits => client.audit_restored_trips().await,
            Kind::Transactions => client.audit_lists().await,
            Kind::Deployments => {
                if let Err(error) = client.audit_releases().await {
                    board.events.violation("restores", format_args!("{error:#}"));
                }
            }
            _ => {}
        }
    }
    client.audit_restored_calls().await;
    sometimes!("restores");
    board.set_stage(Stage::Over);
}

fn connect(world: &World, endpoint: &str) -> Grid {
    let channel = channel_to(&world.net, Role::Extension, endpoint, Duration::from_secs(2));
    Grid::new(channel.expect("the address is well formed"), None)
}
