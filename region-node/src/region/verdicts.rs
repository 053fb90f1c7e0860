//! The messages by which the participants of transactions learn verdicts.

use afdg_router::{OutgoingMessage, Router};
use afdg_types::{
    AgentRef, Control, MessageId,
    transactions::{self, Attempt, PartId, Verdict},
};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Time after which a message is given up or begins again.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the root of an attempt. Returns `None` if the attempt is undecided, or if there is no answer.
pub async fn ask(router: &Router, attempt: &Attempt) -> Option<Verdict> {
    let message = OutgoingMessage::control(
        attempt.root.clone(),
        attempt.id,
        Instant::now() + TIMEOUT,
        Control::AskVerdict,
    );
    transactions::decode(&router.call(message).await.ok()?).ok()?
}

/// Tells a participant that its parts are committed. Returns once they have taken effect.
pub async fn resolve(router: &Router, agent: &AgentRef, attempt: MessageId, parts: Vec<PartId>) {
    let control = Control::Resolve(Verdict::Committed(parts));
    loop {
        let until = Instant::now() + TIMEOUT;
        if router.call(OutgoingMessage::control(agent.clone(), attempt, until, control.clone())).await.is_ok()
        {
            return;
        }
        sleep_until(until).await;
    }
}
