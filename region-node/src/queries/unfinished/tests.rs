use super::*;
use afdg_proto::pb::admin::{
    DescribeMessageResponse, ListMessagesRequest,
    MessageState::{self, Dead, Delayed, Failed, Queued, Retrying, Running, Stuck, Succeeded, Waiting},
    MessageSummary,
};
use afdg_region_leader::{Details, Handled, LiveMessage, LiveMessages, LiveState};
use afdg_region_machine::{
    Command, Op, Outcome, RegionMachine, Suspended,
    op::{AcceptSend, CommitTurn, FailAttempt, NewSchedule, Next, RecordStep, RecordTurn, ScheduleChange},
    table::{
        inbox::AcceptedSend,
        outbox::OutgoingSend,
        recorded_turns::RecordedTurn,
        replies::{self, TurnReply},
        steps::{StepKey, StepState, StoredStep},
    },
};
use afdg_types::{
    AgentError, Missed, Origin, Slot, SlotRange, Timing, When,
    steps::{Resumed, promise_step},
    timeline::{Event, EventEnd, EventKind, Timeline},
    topics::GROUP_TYPE,
    waits::wait_step,
};
use bytes::Bytes;
use std::collections::BTreeMap;

const NOW_MS: u64 = 1_000;

#[derive(Default)]
struct Region {
    machine: RegionMachine,
    rows: BTreeMap<Bytes, Bytes>,
    entries: u64,
}

impl Region {
    fn apply(&mut self, op: Op) {
        self.entries += 1;
        let command = Command { term: 1, sequence: self.entries, ops: vec![op] };
        let outcome = self.machine.apply(1, &command.encode().unwrap(), &mut self.rows).unwrap();
        assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
    }

    fn accept(&mut self, to: &str, send: AcceptedSend) {
        self.apply(Op::AcceptSend(AcceptSend { agent: agent(to), send }));
    }

    fn fail(&mut self, to: &str, number: u32, next: Next) {
        self.apply(Op::FailAttempt(FailAttempt {
            agent: agent(to),
            message_id: id(number),
            failure: TurnReply::Refused(AgentError::refused("TAKEN", "the seat is taken")),
            had_turn: true,
            next,
            now_ms: 900,
            run: None,
        }));
    }

    /// Records a turn of a send to `t.T/a`.
    fn record(&mut self, send: AcceptedSend) {
        let AcceptedSend { message_id, method, request, digest, origin, .. } = send;
        let turn = RecordedTurn {
            message_id,
            method,
            request,
            digest,
            chain: Vec::new(),
            now_ms: 800,
            seed: 0.into(),
            reentries: Vec::new(),
            stuck: None,
            origin,
            version: None,
            overlaps: false,
            parent: None,
        };
        self.apply(Op::RecordTurn(RecordTurn { agent: agent("t.T/a"), turn }));
    }

    /// Commits a turn of the message 99 to `t.T/a`.
    fn commit(&mut self, sends: Vec<OutgoingSend>, schedules: Vec<ScheduleChange>) {
        self.apply(Op::CommitTurn(CommitTurn {
            agent: agent("t.T/a"),
            message_id: id(99),
            digest: replies::digest(&agent("t.T/a"), "Do", b""),
            expires_at_s: 10,
            changes: Vec::new(),
            reply: TurnReply::Response("done".into()),
            recorded: false,
            accepted: false,
            sends,
            schedules,
            origin: Origin::EMPTY,
            publications: Vec::new(),
        }));
    }

    /// Returns the messages of all pages, and the number of pages.
    fn list(
        &self,
        filter: &ListMessagesRequest,
        live: impl Fn() -> LiveMessages,
    ) -> (Vec<MessageSummary>, usize) {
        let (mut messages, mut from, mut pages) = (Vec::new(), Bytes::new(), 0);
        while pages == 0 || !from.is_empty() {
            let listing = Listing::new(filter.clone(), Slot(0), &from).unwrap().with_live(live());
            let page = listing.page(&self.rows, NOW_MS).unwrap();
            assert!(page.messages.len() <= filter.page_size as usize);
            messages.extend(page.messages);
            (from, pages) = (page.next, pages + 1);
        }
        (messages, pages)
    }

    fn describe(&self, search: Search) -> Option<DescribeMessageResponse> {
        search.describe(&self.rows, NOW_MS).unwrap().found
    }
}

fn agent(name: &str) -> AgentRef {
    name.parse().unwrap()
}

fn id(number: u32) -> MessageId {
    MessageId::derived(MessageId::from_router(1, 1), number)
}

fn send(number: u32, due_ms: u64) -> AcceptedSend {
    AcceptedSend {
        message_id: id(number),
        method: "Do".to_owned(),
        request: "request".into(),
        digest: replies::digest(&agent("t.T/a"), "Do", b""),
        sender: None,
        accepted_ms: 100,
        ready_ms: 100,
        due_ms,
        attempts: 0,
        refusals: 0,
        last_failure: None,
        run: None,
        origin: Origin::EMPTY,
    }
}

/// Returns a call that waits since the time 60.
fn suspended(number: u32) -> AcceptedSend {
    let wait = Event { until_ms: Some(5_000), ..Event::new(EventKind::Wait, "payment,cancelled", 60) };
    let request = Suspended {
        count: 1,
        version: None,
        chain: vec![agent("t.T/caller")],
        reentries: Vec::new(),
        next_ordinal: 0,
        inherited: None,
        journal: Bytes::new(),
        awaiting: None,
        timeline: timeline([turn(50, 1, ""), wait]),
    };
    let method = Resumed { method: "Book", is_call: true }.to_string();
    AcceptedSend { method, request: request.encode().unwrap(), ..send(number, 5_000) }
}

fn schedule(name: &str, until_ms: Option<u64>) -> ScheduleChange {
    ScheduleChange::Set(NewSchedule {
        name: name.to_owned(),
        when: When { timing: Timing::Every { period_ms: 1_000 }, start_ms: Some(7_000), until_ms },
        missed: Missed::Once,
        to: agent("t.U/b"),
        method: "Remind".to_owned(),
        request: Bytes::new(),
        first_due_ms: 7_000,
        set_ms: 200,
    })
}

fn live(to: &str, number: u32, state: LiveState) -> LiveMessage {
    LiveMessage {
        agent: agent(to),
        id: id(number),
        method: "Do".to_owned(),
        request: Bytes::new(),
        origin: Origin::EMPTY,
        sender: None,
        is_send: false,
        attempts: 0,
        state,
    }
}

fn running(events: impl IntoIterator<Item = Event>) -> LiveState {
    LiveState::Running { started_ms: 800, timeline: timeline(events) }
}

fn timeline(events: impl IntoIterator<Item = Event>) -> Timeline {
    let mut timeline = Timeline::default();
    events.into_iter().for_each(|event| timeline.push(event));
    timeline
}

/// An empty reason means success.
fn turn(started_ms: u64, attempts: u32, reason: &str) -> Event {
    let end = EventEnd { reason: reason.to_owned(), ..EventEnd::success(started_ms + 1, None) };
    Event { attempts, end: Some(end), ..Event::new(EventKind::Turn, "", started_ms) }
}

fn pages_of(page_size: u32) -> ListMessagesRequest {
    ListMessagesRequest { page_size, ..Default::default() }
}

fn search(number: u32) -> Search {
    Search { id: id(number), agent: None, ended_ms: 0, live: None, history: None }
}

fn state(description: &DescribeMessageResponse) -> MessageState {
    description.message.as_ref().unwrap().state()
}

#[test]
fn each_message_has_its_state_and_the_time_at_which_that_began() {
    let mut region = Region::default();
    for send in [send(1, 0), send(2, 3_000), send(3, 0), suspended(4), send(5, 0), send(6, 0)] {
        region.accept("t.T/a", send);
    }
    region.fail("t.T/a", 3, Next::TryAgain { due_ms: 4_000 });
    region.commit(Vec::new(), vec![schedule("daily", None), schedule("reminder", Some(7_000))]);
    let in_memory = || {
        let sleep = Event { until_ms: Some(6_000), ..Event::new(EventKind::Wait, "", 850) };
        let actions = ["charge", "mail"].map(|name| Event::new(EventKind::Action, name, 810));
        let messages = vec![
            live("t.T/a", 5, running(actions)),
            live("t.T/a", 6, running([sleep])),
            live("t.T/a", 7, LiveState::Queued),
        ];
        LiveMessages { messages, end: None }
    };
    let (messages, _) = region.list(&pages_of(100), in_memory);
    let shown =
        messages.iter().map(|one| (one.state(), &*one.method, one.since_ms, one.due_ms, &*one.waits_for));
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [
            (Queued, "Do", 0, 0, ""),
            (Queued, "Do", 100, 0, ""),
            (Delayed, "Do", 100, 3_000, ""),
            (Retrying, "Do", 100, 4_000, ""),
            (Waiting, "Book", 60, 5_000, "promise payment or cancelled"),
            (Running, "Do", 800, 0, "action charge and action mail"),
            (Waiting, "Do", 850, 6_000, "sleep"),
            (Delayed, "Remind", 200, 7_000, ""),
        ]
    );
    assert_eq!((messages[3].attempts, &*messages[3].reason), (1, "TAKEN"));
    assert_eq!((messages[4].sent, &*messages[4].sender), (false, "t.T/caller"));
    let named = &messages[7];
    assert_eq!((&*named.name, &*named.agent, &*named.receiver), ("reminder", "t.T/a", "t.U/b"));
    let described = region.describe(Search { id: named.message_id.parse().unwrap(), ..search(0) });
    assert_eq!(described.unwrap().message.as_ref(), Some(named));

    let filter = ListMessagesRequest { states: vec![Waiting.into()], ..pages_of(1) };
    assert_eq!(region.list(&filter, in_memory).0, [messages[4].clone(), messages[6].clone()]);
}

#[test]
fn a_stuck_turn_is_listed_once_although_its_message_is_in_the_inbox() {
    let mut region = Region::default();
    region.accept("t.T/a", suspended(1));
    region.record(suspended(1));
    let stuck = || live("t.T/a", 1, LiveState::Stuck);
    let (messages, _) = region.list(&pages_of(1), || LiveMessages { messages: vec![stuck()], end: None });
    assert_eq!(messages.iter().map(|one| (one.state(), &*one.method)).collect::<Vec<_>>(), [(Stuck, "Book")]);
    let found = region.describe(Search { live: Some(stuck()), ..search(1) }).unwrap();
    assert_eq!(found.letter, format!("{}@t.T/a", id(1)));
}

#[test]
fn pages_of_any_size_list_each_selected_message_once() {
    let mut region = Region::default();
    let group = format!("{GROUP_TYPE}/g");
    let agents = ["t.T/a", "t.T/ab", "t.T/b", "t.U/a", &*group];
    for number in 0..15 {
        region.accept(agents[number as usize % 5], send(number, 0));
    }
    region.commit(Vec::new(), vec![schedule("x", Some(7_000)), schedule("y", Some(7_000))]);
    let list = |filter: ListMessagesRequest| {
        let in_memory = || {
            let calls = (20..30).map(|number| live(agents[number as usize % 5], number, LiveState::Queued));
            let wanted = calls.filter(|call| filter.agent.is_empty() || filter.agent == call.agent.as_str());
            LiveMessages { messages: wanted.collect(), end: None }
        };
        region.list(&filter, in_memory).0
    };
    let all = list(pages_of(100));
    assert_eq!((all.len(), all.chunk_by(|one, next| one.agent == next.agent).count()), (22, 4));
    (1..8).for_each(|page_size| assert_eq!(list(pages_of(page_size)), all));
    assert_eq!(list(ListMessagesRequest { agent: "t.T/a".to_owned(), ..pages_of(2) }).len(), 7);
    assert_eq!(list(ListMessagesRequest { r#type: "t.U".to_owned(), ..pages_of(2) }).len(), 5);
    assert_eq!(list(ListMessagesRequest { r#type: GROUP_TYPE.to_owned(), ..pages_of(2) }).len(), 5);
    for token in [&[1][..], &[3, 0, 0, 0], &[1, 0, 0, 9], &[1, 0, 0, 1]] {
        assert!(Listing::new(pages_of(1), Slot(0), token).is_err(), "{token:?}");
    }
}

#[test]
fn a_page_ends_where_the_view_of_the_leaders_memory_ends() {
    let mut region = Region::default();
    (0..20).for_each(|number| region.accept(&format!("t.T/{number}"), send(number, 0)));
    let live = LiveMessages { messages: Vec::new(), end: Some(Slot(8_000)) };
    let first = Listing::new(pages_of(100), Slot(0), &[]).unwrap().with_live(live);
    let first = first.page(&region.rows, NOW_MS).unwrap();
    let second =
        Listing::new(pages_of(100), Slot(0), &first.next).unwrap().page(&region.rows, NOW_MS).unwrap();
    let is_early = |one: &MessageSummary| {
        SlotRange { first: Slot(0), last: Slot(7_999) }.contains(Slot::of(&agent(&one.agent)))
    };
    assert!(first.messages.iter().all(is_early) && !second.messages.iter().any(is_early));
    assert_eq!((first.messages.len() + second.messages.len(), second.next.len()), (20, 0));
}

#[test]
fn large_rows_end_a_page_even_if_they_are_not_listed() {
    let mut region = Region::default();
    let request = Bytes::from(vec![0; BYTES_READ_TARGET / 8]);
    (0..9).for_each(|number| {
        region.accept("t.T/a", AcceptedSend { request: request.clone(), ..send(number, 0) })
    });
    region.accept("t.T/a", send(9, 3_000));
    let filter = ListMessagesRequest { states: vec![Delayed.into()], ..pages_of(100) };
    let (messages, pages) = region.list(&filter, LiveMessages::default);
    assert_eq!((messages.len(), pages), (1, 2));
}

#[test]
fn a_resumed_turn_ends_the_stored_wait_and_only_open_promises_can_be_completed() {
    let mut region = Region::default();
    let stored = suspended(1);
    region.accept("t.T/a", stored.clone());
    region.record(stored.clone());
    for (name, state) in [
        (promise_step(0), StepState::Labelled { label: "payment".to_owned() }),
        (promise_step(1), StepState::Done(Ok(Bytes::new()))),
        (wait_step(0), StepState::Open { until_ms: Some(5_000) }),
    ] {
        let key = StepKey { agent: agent("t.T/a"), message_id: id(1), name };
        let step = StoredStep { course: 0, digest: stored.digest, state };
        region.apply(Op::RecordStep(RecordStep { key, step }));
    }
    let ended = |kind, name: &str, result: &[u8]| Event {
        end: Some(EventEnd::success(810, Some(result))),
        ..Event::new(kind, name, 800)
    };
    let charged = rmp_serde::to_vec(&("ch", 7)).unwrap();
    let events = [ended(EventKind::Wait, "", b"true"), ended(EventKind::Action, "charge", &charged)];
    let resumed =
        LiveMessage { method: stored.method, request: stored.request, ..live("t.T/a", 1, running(events)) };

    let found = region.describe(Search { live: Some(resumed), ..search(1) }).unwrap();
    let events = found.events.iter().map(|event| (&*event.kind, event.ended_ms, &*event.result_json));
    assert_eq!(
        events.collect::<Vec<_>>(),
        [("turn", 51, ""), ("wait", 810, "true"), ("turn", 0, ""), ("action", 810, r#"["ch",7]"#)]
    );
    assert_eq!((state(&found), found.started_ms, found.is_partial), (Running, 50, false));
    assert_eq!(found.promises.iter().map(|promise| &*promise.label).collect::<Vec<_>>(), ["payment"]);
}

#[test]
fn dead_letters_undelivered_sends_and_replies_are_found_by_their_ids() {
    let mut region = Region::default();
    region.accept("t.T/a", send(1, 0));
    region.fail("t.T/a", 1, Next::GiveUp { expires_at_s: 10 });
    let (to, method) = (agent("t.U/b"), "Do".to_owned());
    let outgoing =
        OutgoingSend { to, message_id: id(2), method, request: Bytes::new(), sent_ms: 300, due_ms: 0 };
    region.commit(vec![outgoing], Vec::new());

    let dead = region.describe(search(1)).unwrap();
    assert_eq!((state(&dead), dead.request, dead.is_partial), (Dead, Some("request".into()), true));
    assert!(dead.letter.ends_with("@t.T/a"));
    let undelivered = search(2).describe(&region.rows, NOW_MS).unwrap();
    assert!(undelivered.is_at_sender && undelivered.found.unwrap().message.unwrap().agent == "t.U/b");
    let ended = region.describe(search(99)).unwrap();
    assert_eq!((state(&ended), ended.response, ended.is_partial), (Succeeded, Some("done".into()), true));
    for number in [1, 2, 99] {
        assert_eq!(region.describe(Search { agent: Some(agent("t.T/other")), ..search(number) }), None);
    }
    assert_eq!(region.describe(search(3)), None);
}

#[test]
fn the_history_adds_failed_attempts_without_repeating_earlier_turns() {
    let waited = Event { end: Some(EventEnd::success(70, None)), ..Event::new(EventKind::Wait, "", 60) };
    let entry = |last: Event| {
        let reason = last.end.clone().unwrap().reason;
        let details =
            Details { timeline: timeline([turn(50, 1, ""), waited.clone(), last]), ..Details::default() };
        let handled = Handled::new(id(1), "Book".into(), None, true).with_details(details);
        match reason.is_empty() {
            true => handled,
            false => handled.failed(&GridError::new(Reason::HandlerPanicked, "oh")),
        }
    };
    let describe = |entries: Vec<Handled>| {
        let found = Region::default()
            .describe(Search { history: Some((agent("t.T/a"), entries)), ..search(1) })
            .unwrap();
        let starts: Vec<u64> = found.events.iter().map(|event| event.started_ms).collect();
        (state(&found), found.message.unwrap().attempts, starts, found.is_partial)
    };
    let (success, failure) = (entry(turn(90, 2, "")), entry(turn(70, 1, "HANDLER_PANICKED")));
    let of_earlier_message = entry(turn(10, 1, ""));
    assert_eq!(
        describe(vec![success.clone(), failure.clone(), of_earlier_message]),
        (Succeeded, 1, vec![50, 60, 70, 90], false)
    );
    assert_eq!(describe(vec![success]), (Succeeded, 1, vec![50, 60, 90], true));
    assert_eq!(describe(vec![failure]), (Failed, 1, vec![50, 60, 70], false));
}
