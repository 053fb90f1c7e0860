//! Conversion between a message's purpose and its wire format.

use crate::pb::internal::{self, forwarded, probe::Stage};
use afdg_types::{
    AgentRef, Cancel, Control, GridError, MessageId, Probe, ProbeStage, Purpose, Sending, Wait, limits,
    transactions::{Age, Attempt, PartId, Verdict},
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};

pub fn to_wire(purpose: &Purpose) -> Option<forwarded::Purpose> {
    Some(match purpose {
        Purpose::Call => return None,
        Purpose::Read { max_staleness } => {
            let max_staleness_ms = u64::try_from(max_staleness.as_millis()).unwrap_or(u64::MAX);
            forwarded::Purpose::Read(internal::StaleRead { max_staleness_ms })
        }
        Purpose::Send(sending) => forwarded::Purpose::Send(internal::Sending {
            sender: sending.sender.as_ref().map(|sender| sender.as_str().to_owned()).unwrap_or_default(),
            due_ms: sending.due_ms,
            after: sending.after.map(id_to_wire).unwrap_or_default(),
        }),
        Purpose::Control(Control::Attach) => forwarded::Purpose::Attach(internal::Attach {}),
        Purpose::Control(Control::Probe(probe)) => forwarded::Purpose::Probe(probe_to_wire(probe)),
        Purpose::Control(Control::Cancel(cancel)) => {
            let caller = match cancel {
                Cancel::Turn => 0,
                Cancel::Caller(caller) => *caller,
            };
            forwarded::Purpose::Cancel(internal::Cancel { caller })
        }
        Purpose::Control(Control::Watch { seen }) => {
            forwarded::Purpose::Watch(internal::Watch { seen: *seen })
        }
        Purpose::Join(attempt) => forwarded::Purpose::Join(Box::new(internal::Attempt {
            id: id_to_wire(attempt.id),
            root: attempt.root.as_str().to_owned(),
            since_ms: attempt.age.since_ms,
            message_id: id_to_wire(attempt.age.message_id),
        })),
        Purpose::Control(Control::AskVerdict) => forwarded::Purpose::AskVerdict(internal::AskVerdict {}),
        Purpose::Control(Control::Resolve(verdict)) => forwarded::Purpose::Resolve(match verdict {
            Verdict::Committed(parts) => {
                internal::Resolve { is_committed: true, parts: parts.iter().map(|part| part.0).collect() }
            }
            Verdict::Aborted => internal::Resolve::default(),
        }),
    })
}

/// Fails if a part is invalid. The error names it.
pub fn from_wire(purpose: Option<forwarded::Purpose>) -> Result<Purpose, GridError> {
    Ok(match purpose {
        None => Purpose::Call,
        Some(forwarded::Purpose::Read(read)) => {
            Purpose::Read { max_staleness: Duration::from_millis(read.max_staleness_ms) }
        }
        Some(forwarded::Purpose::Send(send)) => {
            let sender = match send.sender.as_str() {
                "" => None,
                sender => Some(sender.parse().map_err(|error| GridError::malformed("send.sender", error))?),
            };
            let after = match &*send.after {
                [] => None,
                after => Some(
                    MessageId::from_bytes(after)
                        .map_err(|error| GridError::malformed("send.after", error))?,
                ),
            };
            Purpose::Send(Sending { sender, due_ms: send.due_ms, after })
        }
        Some(forwarded::Purpose::Attach(internal::Attach {})) => Purpose::Control(Control::Attach),
        Some(forwarded::Purpose::Probe(probe)) => Purpose::Control(Control::Probe(probe_from_wire(&probe)?)),
        Some(forwarded::Purpose::Cancel(internal::Cancel { caller })) => {
            let cancel = if caller == 0 { Cancel::Turn } else { Cancel::Caller(caller) };
            Purpose::Control(Control::Cancel(cancel))
        }
        Some(forwarded::Purpose::Watch(internal::Watch { seen })) => {
            Purpose::Control(Control::Watch { seen })
        }
        Some(forwarded::Purpose::Join(attempt)) => Purpose::Join(Arc::new(attempt_from_wire(&attempt)?)),
        Some(forwarded::Purpose::AskVerdict(internal::AskVerdict {})) => {
            Purpose::Control(Control::AskVerdict)
        }
        Some(forwarded::Purpose::Resolve(internal::Resolve { is_committed, parts })) => {
            let parts = parts.into_iter().map(PartId).collect();
            Purpose::Control(Control::Resolve(if is_committed {
                Verdict::Committed(parts)
            } else {
                Verdict::Aborted
            }))
        }
    })
}

fn attempt_from_wire(attempt: &internal::Attempt) -> Result<Attempt, GridError> {
    let id = |bytes: &[u8]| MessageId::from_bytes(bytes).map_err(|error| GridError::malformed("join", error));
    Ok(Attempt {
        id: id(&attempt.id)?,
        root: attempt.root.parse().map_err(|error| GridError::malformed("join", error))?,
        age: Age { since_ms: attempt.since_ms, message_id: id(&attempt.message_id)? },
    })
}

fn id_to_wire(id: MessageId) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn probe_to_wire(probe: &Probe) -> internal::Probe {
    let (stage, at) = match probe.stage {
        ProbeStage::Search => (Stage::Search, 0),
        ProbeStage::Confirm(at) => (Stage::Confirm, at as u32),
        ProbeStage::Break => (Stage::Break, 0),
    };
    let waits = probe.waits.iter().map(|wait| internal::Wait {
        agent: wait.agent.as_str().to_owned(),
        turn: id_to_wire(wait.turn),
        call: id_to_wire(wait.call),
        callee: wait.callee.as_str().to_owned(),
        queued: wait.queued,
    });
    internal::Probe { waits: waits.collect(), stage: stage.into(), at }
}

fn probe_from_wire(probe: &internal::Probe) -> Result<Probe, GridError> {
    let id =
        |bytes: &[u8]| MessageId::from_bytes(bytes).map_err(|error| GridError::malformed("probe", error));
    let agent = |text: &str| text.parse::<AgentRef>().map_err(|error| GridError::malformed("probe", error));
    if probe.waits.is_empty() || probe.waits.len() > limits::CALL_CHAIN_AGENTS_MAX {
        return Err(GridError::malformed("probe", format!("{} agents wait", probe.waits.len())));
    }
    let at = probe.at as usize;
    let stage = match probe.stage() {
        Stage::Search => ProbeStage::Search,
        Stage::Confirm if at < probe.waits.len() => ProbeStage::Confirm(at),
        Stage::Break => ProbeStage::Break,
        stage => return Err(GridError::malformed("probe", format!("{stage:?} at {at}"))),
    };
    let waits = probe.waits.iter().map(|wait| {
        Ok(Wait {
            agent: agent(&wait.agent)?,
            turn: id(&wait.turn)?,
            call: id(&wait.call)?,
            callee: agent(&wait.callee)?,
            queued: wait.queued,
        })
    });
    Ok(Probe { waits: waits.collect::<Result<_, GridError>>()?, stage })
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::Reason;

    #[test]
    fn every_purpose_survives_the_wire() {
        let agent = |key| AgentRef::new("t.T", key).unwrap();
        let (turn, call) = (MessageId::from_router(1, 1), MessageId::from_router(1, 2));
        let wait = Wait { agent: agent("a"), turn, call, callee: agent("b"), queued: true };
        let probe = |stage| Control::Probe(Probe { waits: vec![wait.clone(), wait.clone()], stage });
        for purpose in [
            Purpose::Call,
            Purpose::Read { max_staleness: Duration::from_millis(1_500) },
            Purpose::Send(Sending::default()),
            Purpose::Send(Sending { sender: Some(agent("a")), due_ms: 7, after: Some(turn) }),
            Purpose::Control(Control::Attach),
            Purpose::Control(probe(ProbeStage::Search)),
            Purpose::Control(probe(ProbeStage::Confirm(1))),
            Purpose::Control(probe(ProbeStage::Break)),
            Purpose::Control(Control::Cancel(Cancel::Turn)),
            Purpose::Control(Control::Cancel(Cancel::Caller(7))),
            Purpose::Control(Control::Watch { seen: 7 }),
            Purpose::Join(Arc::new(Attempt {
                id: call,
                root: agent("a"),
                age: Age { since_ms: 7, message_id: turn },
            })),
            Purpose::Control(Control::AskVerdict),
            Purpose::Control(Control::Resolve(Verdict::Aborted)),
            Purpose::Control(Control::Resolve(Verdict::Committed(Vec::new()))),
            Purpose::Control(Control::Resolve(Verdict::Committed(vec![PartId(7)]))),
        ] {
            assert_eq!(from_wire(to_wire(&purpose)), Ok(purpose));
        }
    }

    #[test]
    fn an_invalid_probe_is_refused() {
        let wait = internal::Wait { agent: "t.T/a".to_owned(), ..internal::Wait::default() };
        let probe = |waits, stage: Stage, at| internal::Probe { waits, stage: stage.into(), at };
        for probe in [
            probe(Vec::new(), Stage::Search, 0),
            probe(vec![wait.clone(); 33], Stage::Search, 0),
            probe(vec![wait.clone()], Stage::Confirm, 1),
            probe(vec![wait.clone()], Stage::Unspecified, 0),
            probe(vec![wait], Stage::Search, 0),
        ] {
            let error = from_wire(Some(forwarded::Purpose::Probe(probe))).unwrap_err();
            assert_eq!((error.reason, &*error.metadata["field"]), (Reason::RequestMalformed, "probe"));
        }
    }
}
