//! The node's state for actions: the counts of running ones, their outputs, and their queues for named limits.

use super::running_actions::RunningActions;
use crate::{named_limits::NamedLimits, watches::Watches};
use afdg_agent::output::Outputs;
use afdg_region_machine::table::entities;
use afdg_router::Router;
use afdg_runtime::{OnEnd, Tasks};
use std::{sync::Arc, time::Duration};

const EXPIRE_OUTPUTS_EVERY: Duration = Duration::from_secs(5);

pub struct ActionServices {
    pub running: RunningActions,
    pub outputs: Arc<Outputs>,
    pub limits: NamedLimits,
}

impl ActionServices {
    pub fn start(router: &Arc<Router>, watches: &Arc<Watches>, tasks: &Tasks) -> Arc<Self> {
        let watches = Arc::clone(watches);
        let outputs = Outputs::new(router.random_u64(), move |region, agent| {
            watches.notify(region, &[entities::prefix(agent).into()]);
        });
        let expiring = Arc::clone(&outputs);
        tasks.spawn("expire outputs", OnEnd::StopServer, async move {
            loop {
                tokio::time::sleep(EXPIRE_OUTPUTS_EVERY).await;
                expiring.expire();
            }
        });
        let limits = NamedLimits::new(Arc::clone(router), tasks.clone());
        Arc::new(Self { running: RunningActions::default(), outputs, limits })
    }
}
