use super::*;
use afdg_types::{MessageId, named_limits::Arrival};

const START_MS: u64 = 1_700_000_000_000;

struct Script {
    limit: Limit,
    sequence: u64,
}

impl Script {
    fn new(at_once: u32, per_second: u32, per_minute: u32) -> Self {
        let mut limit = Limit::default();
        limit.head.settings = Settings { at_once, per_second, per_minute };
        Self { limit, sequence: 0 }
    }

    /// A node reports that `running` attempts run, and that others have been waiting since these times.
    fn report(&mut self, at_ms: u64, node: u64, running: u32, waiting: &[u64]) -> (u32, Option<u64>) {
        self.sequence += 1;
        self.limit.advance(START_MS + at_ms);
        let granted = self.limit.report(node, report(self.sequence, running, waiting));
        (granted.permits, granted.due_in_ms)
    }
}

fn report(sequence: u64, running: u32, waiting: &[u64]) -> Report {
    let action = |at_ms: &u64| LimitedAction {
        arrival: Arrival { at_ms: *at_ms, number: 0 },
        agent: "t.T/a".parse().unwrap(),
        message_id: MessageId::from_router(0, 0),
        name: "ask".to_owned(),
    };
    let waiting = Actions { count: waiting.len() as u32, first: waiting.iter().map(action).collect() };
    Report { sequence, running: Actions { count: running, first: Vec::new() }, waiting }
}

#[test]
fn permits_go_to_the_oldest_actions_of_all_nodes() {
    let mut script = Script::new(2, 0, 0);
    assert_eq!(script.report(0, 1, 0, &[1, 2, 4, 6]), (2, None));
    assert_eq!(script.report(1, 2, 0, &[3, 5]), (0, None));
    assert_eq!(script.report(2, 1, 0, &[4, 6]), (1, None), "the other permit is for action 3");
    assert_eq!(script.limit.due_in_ms(2), Some(0));
    assert_eq!(script.report(3, 2, 0, &[3, 5]), (1, None));
    let Description { running, waiting, .. } = script.limit.describe(START_MS + 3);
    let since: Vec<_> = waiting.first.iter().map(|action| action.arrival.at_ms).collect();
    assert_eq!((running.count, waiting.count, since), (2, 2, vec![5, 6]));
    script.report(4, 1, 0, &[]);
    script.report(4, 2, 0, &[]);
    assert!(script.limit.sessions.is_empty());
}

#[test]
fn a_lost_answer_costs_no_permit_and_a_late_report_frees_none() {
    let mut script = Script::new(1, 0, 0);
    assert_eq!([0, 1].map(|at_ms| script.report(at_ms, 1, 0, &[1]).0), [1, 1]);
    assert_eq!(script.limit.report(1, report(1, 0, &[])), Granted::default());
    assert_eq!(script.report(2, 2, 0, &[2]), (0, None));
}

#[test]
fn a_silent_node_is_overtaken_and_then_loses_its_permits() {
    let mut script = Script::new(2, 0, 0);
    script.report(0, 1, 0, &[1]);
    script.report(0, 2, 0, &[2]);
    script.report(0, 1, 1, &[3]);
    let (mut running, mut granted_at) = (0, Vec::new());
    for at_ms in (0..20_000).step_by(1_000) {
        if script.report(at_ms, 2, running, &[4, 5]).0 > 0 {
            running += 1;
            granted_at.push(at_ms);
        }
    }
    assert_eq!(granted_at, [5_000, 11_000]);
    // The node was only cut off. Its attempt counts again, above the limit.
    script.report(20_000, 1, 1, &[]);
    assert_eq!(script.report(20_000, 2, 1, &[6]), (0, None));
}

#[test]
fn an_outage_of_the_limit_does_not_expire_permits() {
    let mut script = Script::new(1, 0, 0);
    script.report(0, 1, 0, &[1]);
    assert_eq!([1_000, 60_000].map(|at_ms| script.limit.describe(START_MS + at_ms).running.count), [1, 0]);
    let granted = [0, 2, 4, 6, 8].map(|seconds| script.report(3_600_000 + seconds * 1_000, 2, 0, &[2]).0);
    assert_eq!(granted, [0, 0, 0, 0, 1]);
}

#[test]
fn no_period_has_more_permits_than_the_rate_and_few_are_wasted() {
    for (per_second, per_minute, period_ms) in
        [(1, 0, 1_000), (10, 0, 1_000), (500, 0, 1_000), (50, 90, 60_000)]
    {
        let (mut script, mut times, mut at_ms) = (Script::new(0, per_second, per_minute), Vec::new(), 0);
        while at_ms < 20 * period_ms {
            let (permits, due_in_ms) = script.report(at_ms, 1, 0, &[1; LISTED_MAX]);
            times.extend((0..permits).map(|_| at_ms));
            at_ms += due_in_ms.unwrap() + [1, 20, 3][times.len() % 3];
        }
        let count = if per_minute > 0 { per_minute } else { per_second } as usize;
        assert!(times.windows(count + 1).all(|run| run[count] - run[0] >= period_ms + 25), "{per_second}");
        assert!(times.len() * 100 >= 20 * count * 94, "{per_second}: {}", times.len());
    }
}

#[test]
fn a_raised_rate_applies_at_once() {
    let mut script = Script::new(0, 0, 1);
    assert_eq!(script.report(0, 1, 0, &[1, 2]), (1, Some(60_025)));
    script.limit.head.settings.per_minute = 600;
    assert_eq!(script.report(1, 1, 0, &[2]), (0, Some(101)));
}

#[test]
fn a_query_survives_a_head_that_is_older_than_its_sessions() {
    let mut script = Script::new(1, 0, 0);
    script.report(0, 1, 1, &[]);
    let head = script.limit.head.clone();
    script.report(1_000, 2, 0, &[1]);
    script.limit.head = head;
    script.limit.advance(START_MS);
    assert_eq!(script.limit.due_in_ms(2), None);
}
