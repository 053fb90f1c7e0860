use super::*;
use crate::{ChangePause, Cluster, Command, Node, NodeState, PauseChange, command::assert_frozen, rows};
use afdg_types::{ClusterId, MessageId};
use bytes::Bytes;
use std::collections::BTreeMap;

fn run(digest: u128) -> HandlerRun {
    let message_id = MessageId::from_router(1, 2);
    HandlerRun { agent: "a.B/k".parse().unwrap(), method: "M".to_owned(), message_id, digest }
}

struct Court {
    state: CatalogState,
    now_ms: u64,
}

impl Court {
    fn new() -> Self {
        let node = |id: u64| Node {
            name: format!("n{id}"),
            incarnation: format!("i{id}"),
            address: format!("n{id}:1"),
            zone: String::new(),
            state: NodeState::Live,
            registered_ms: 0,
            changed_ms: 0,
            types: Default::default(),
            format_version: 8,
            replaced_by: None,
        };
        let nodes = (1..=3).map(|id| (NodeId(id), node(id))).collect();
        let id = ClusterId("c".to_owned());
        let cluster =
            Some(Cluster { id, format_version: 8, regions_wanted: 1, replicas_wanted: 3, formed_ms: 0 });
        Self { state: CatalogState { cluster, nodes, ..CatalogState::default() }, now_ms: 0 }
    }

    /// Returns the digests and verdicts after the event.
    fn note(&mut self, node: u64, event: CrashEvent) -> Vec<(u128, Verdict)> {
        self.now_ms += 1;
        let command = NoteCrash { node: NodeId(node), event, at_ms: self.now_ms };
        command.apply(&mut self.state, self.now_ms).unwrap();
        self.state.holds.crashes.iter().map(|crash| (crash.run.digest, crash.verdict)).collect()
    }

    fn killed(&mut self, node: u64, digests: &[u128]) -> Vec<(u128, Verdict)> {
        self.note(node, CrashEvent::Witnessed(Cause::Killed, digests.iter().copied().map(run).collect()))
    }

    fn overflowed(&mut self, digest: u128) -> Vec<(u128, Verdict)> {
        self.note(1, CrashEvent::Caused(Cause::StackOverflow, vec![run(digest)]))
    }

    fn resume(&mut self, change: PauseChange) {
        let (actor, reason, scope) = ("ann".to_owned(), "why".to_owned(), Scope::Type("a.B".to_owned()));
        self.now_ms += 1;
        ChangePause { actor, reason, scope, change, at_ms: self.now_ms }
            .apply(&mut self.state, self.now_ms)
            .unwrap();
    }
}

const fn on_trial(node: u64) -> Verdict {
    Verdict::OnTrial(NodeId(node))
}

#[test]
fn a_known_culprit_is_quarantined_once() {
    let mut court = Court::new();
    assert_eq!(court.overflowed(1), [(1, Verdict::Quarantined)]);
    assert_eq!(court.overflowed(1), [(1, Verdict::Quarantined)]);
    assert_eq!(court.killed(2, &[1]), [(1, Verdict::Quarantined)]);
    assert_eq!(court.note(2, CrashEvent::TrialWanted(1)), [(1, Verdict::Quarantined)]);
    assert_eq!(court.state.audit.len(), 1);
    assert!(court.state.audit.iter().next().unwrap().action.ends_with("to M of a.B/k: stack overflow"));
}

#[test]
fn only_a_crash_during_its_own_trial_convicts_a_suspect() {
    let mut court = Court::new();
    court.killed(1, &[1, 2]);
    assert_eq!(court.killed(2, &[1, 2]), [(1, Verdict::Suspect), (2, Verdict::Suspect)]);
    court.note(3, CrashEvent::TrialWanted(1));
    assert_eq!(court.note(3, CrashEvent::TrialWanted(2)), [(1, on_trial(3)), (2, on_trial(3))]);
    assert_eq!(court.killed(1, &[1, 2]), [(1, on_trial(3)), (2, on_trial(3))], "a late report");
    assert_eq!(court.killed(3, &[2]), [(1, on_trial(3)), (2, Verdict::Quarantined)]);
    court.note(3, CrashEvent::TrialStopped(1));
    court.note(1, CrashEvent::TrialWanted(1));
    assert_eq!(court.note(1, CrashEvent::TrialPassed(1)), [(2, Verdict::Quarantined)]);
}

#[test]
fn a_trial_belongs_to_one_node_until_it_is_overdue() {
    let mut court = Court::new();
    court.killed(1, &[1]);
    court.note(2, CrashEvent::TrialWanted(1));
    for event in [CrashEvent::TrialWanted(1), CrashEvent::TrialStopped(1), CrashEvent::TrialPassed(1)] {
        assert_eq!(court.note(3, event), [(1, on_trial(2))]);
    }
    court.now_ms += TRIAL_MS_MAX;
    assert_eq!(court.note(3, CrashEvent::TrialWanted(1)), [(1, on_trial(3))]);
}

#[test]
fn a_series_of_crashes_pauses_the_method_and_occasional_ones_do_not() {
    let mut court = Court::new();
    for digest in 0..10 {
        court.now_ms += SERIES_MS / 3;
        court.overflowed(digest);
    }
    assert_eq!(court.state.holds.pauses, []);
    court.now_ms += SERIES_MS;
    for digest in 10..15 {
        assert_eq!(court.state.holds.pauses, []);
        court.overflowed(digest);
    }
    assert!(court.state.holds.pause_of(&"a.B/other".parse().unwrap(), "M").is_some());
    assert!(court.state.holds.pause_of(&"a.B/k".parse().unwrap(), "Other").is_none());
    court.resume(PauseChange::Resume);
    assert_eq!((court.state.holds.pauses.len(), court.state.holds.crashes.len()), (0, 15));
    court.resume(PauseChange::ResumeAndForget);
    assert_eq!(*court.state.holds, Holds::default());
}

#[test]
fn suspects_are_bounded_and_never_displace_a_quarantine() {
    let mut court = Court::new();
    for digest in 0..200 {
        court.overflowed(digest);
    }
    for digest in 1_000..1_300 {
        court.killed(2, &[digest]);
    }
    assert_eq!(court.state.holds.crashes.len(), QUARANTINES_MAX + SUSPECTS_MAX);
    court.now_ms += SUSPECT_MS_MAX;
    let left = court.killed(2, &[]);
    assert_eq!((left.len(), left[0]), (QUARANTINES_MAX, (72, Verdict::Quarantined)));
}

#[test]
fn stored_bytes_never_change() {
    const RUN: &str = "05612e422f6b014d0000000000017000800000000000000209";
    let of = |event| Command::NoteCrash(NoteCrash { node: NodeId(2), event, at_ms: 7 });
    assert_frozen(of(CrashEvent::Caused(Cause::Fault, vec![run(9)])), &format!("011902000401{RUN}07"));
    assert_frozen(of(CrashEvent::Witnessed(Cause::Killed, Vec::new())), "01190201000007");
    assert_frozen(of(CrashEvent::TrialWanted(9)), "011902020907");
    assert_frozen(of(CrashEvent::TrialPassed(9)), "011902030907");
    assert_frozen(of(CrashEvent::TrialStopped(9)), "011902040907");

    let crash = |verdict, cause| Crash { run: run(9), node: "n".to_owned(), cause, verdict, at_ms: 7 };
    let (actor, reason) = ("a".to_owned(), "r".to_owned());
    let holds = Holds {
        pauses: vec![Pause { scope: Scope::Type("a.B".to_owned()), actor, reason, since_ms: 7 }],
        crashes: vec![
            crash(Verdict::Suspect, Cause::OutOfMemory),
            crash(on_trial(2), Cause::Abort),
            crash(Verdict::Quarantined, Cause::StackOverflow),
        ],
    };
    let state = CatalogState { holds: Arc::new(holds), ..CatalogState::default() };
    let mut stored = BTreeMap::<Bytes, Bytes>::new();
    rows::store(&CatalogState::default(), &state, &mut stored).unwrap();
    assert_eq!(
        format!("{:x}", stored[&b"holds"[..]]),
        format!("01010003612e42016101720703{RUN}016e030007{RUN}016e02010207{RUN}016e010207")
    );
    assert_eq!(rows::load(&stored).unwrap().holds, state.holds);
}
