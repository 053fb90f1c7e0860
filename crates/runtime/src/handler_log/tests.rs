use super::{filter::TEXT_BYTES_MAX, ring::LINES_MAX, *};
use crate::Clock;
use afdg_types::MessageId;
use futures::{FutureExt, future::poll_fn};
use parking_lot::Mutex;
use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    task::Poll,
};
use tracing::{Level, debug, info, warn};

const TEXT: Style = Style::Text { has_colours: false };
const DEVELOPMENT: &str = "warn,afdg_handlers=info";

/// `tracing` caches the interest in a callsite for the whole process, and may miss a subscriber of another thread.
static ONE_SUBSCRIBER: Mutex<()> = Mutex::new(());

struct Noon;

impl Clock for Noon {
    fn now_ms(&self) -> u64 {
        1_200
    }
}

#[derive(Clone, Default)]
struct Printed(Arc<Mutex<Vec<u8>>>);

impl io::Write for Printed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn id() -> MessageId {
    MessageId::from_router(1, 2)
}

fn scope(log: &HandlerLog, agent: &str) -> HandlerScope {
    HandlerScope::new(log, &agent.parse().unwrap(), "Book", id())
}

fn in_handler(log: &HandlerLog, handler: impl FnOnce()) {
    scope(log, "t.T/a \"b\"").run(Box::pin(async { handler() })).now_or_never().unwrap();
}

/// Returns the lines that `work` has printed, and those that the node has kept.
fn logged(filter: &str, style: Style, work: impl FnOnce(&HandlerLog)) -> (Vec<String>, Vec<HandlerLine>) {
    let _only = ONE_SUBSCRIBER.lock();
    let (printed, log) = (Printed::default(), HandlerLog::new(Arc::new(Noon)));
    let writer = printed.clone();
    let subscriber = subscriber(filter, style, move || writer.clone()).unwrap();
    tracing::dispatcher::with_default(&subscriber, || work(&log));
    let printed = String::from_utf8(printed.0.lock().clone()).unwrap();
    (printed.lines().map(str::to_owned).collect(), log.last(100, |_| true))
}

fn texts(lines: &[HandlerLine]) -> Vec<&str> {
    lines.iter().map(|line| line.text.as_str()).collect()
}

#[test]
fn a_line_names_its_message_and_cannot_forge_another() {
    let work = |log: &HandlerLog| in_handler(log, || info!(target: "agents", seat = 7, "held\nERROR x"));
    let (printed, kept) = logged(DEVELOPMENT, Style::Text { has_colours: true }, work);
    let end =
        format!(r#"INFO agents: held\nERROR x seat=7 agent="t.T/a \"b\"" method=Book message_id={}"#, id());
    assert!(printed.len() == 1 && printed[0].ends_with(&end), "{printed:?}");
    assert_eq!(
        (kept[0].at_ms, kept[0].level, kept[0].handling.as_ref().unwrap().message_id),
        (1_200, Level::INFO, id())
    );
    assert_eq!(texts(&kept), ["held\nERROR x seat=7"]);

    let (printed, _) = logged("info", Style::Json, work);
    let line: serde_json::Value = serde_json::from_str(&printed[0]).unwrap();
    assert_eq!(line["fields"], serde_json::json!({"message": "held\nERROR x", "seat": 7}));
    assert_eq!(line["agent"], "t.T/a \"b\"");
    assert_eq!(line["method"], "Book");
    assert_eq!(line["message_id"], id().to_string());
}

#[test]
fn the_filter_decides_what_is_printed_but_not_what_is_kept() {
    for (filter, expected) in [
        (DEVELOPMENT, "shared warning"),
        ("warn", "warning"),
        ("off", ""),
        ("warn,agents=info", "shared shared warning"),
        ("warn,afdg_handlers=debug", "shared detail warning"),
        ("warn,afdg_handlers=info,agents=error", ""),
        ("info,afdg_handlers=off", "shared routing"),
    ] {
        let (printed, kept) = logged(filter, TEXT, |log| {
            let shared = || info!(target: "agents", "shared");
            shared();
            in_handler(log, || {
                shared();
                debug!(target: "agents", "detail");
                warn!(target: "agents", "warning");
                info!(target: "afdg_router::send", "routing");
            });
        });
        let words = printed.iter().filter_map(|line| line.split_once(": ")?.1.split(' ').next());
        assert_eq!(words.collect::<Vec<_>>().join(" "), expected, "{filter}");
        assert_eq!(texts(&kept), ["shared", "warning"], "{filter}");
    }
}

#[test]
fn a_replay_is_silent_across_polls_and_only_for_its_own_handler() {
    let (printed, kept) = logged("info", TEXT, |log| {
        let mut polls = 0;
        let mut replaying = Box::pin(scope(log, "t.T/replaying").run(poll_fn(|_| {
            polls += 1;
            if polls == 1 {
                set_replaying(true);
                return Poll::Pending;
            }
            warn!(target: "agents", "repeated");
            set_replaying(false);
            info!(target: "agents", "new");
            Poll::Ready(())
        })));
        assert_eq!(replaying.as_mut().now_or_never(), None);
        in_handler(log, || info!(target: "agents", "other"));
        assert_eq!(replaying.now_or_never(), Some(()));
    });
    assert_eq!((printed.len(), texts(&kept)), (2, vec!["other", "new"]));
}

#[test]
fn a_panic_ends_the_scope() {
    let (printed, kept) = logged(DEVELOPMENT, TEXT, |log| {
        assert!(catch_unwind(AssertUnwindSafe(|| in_handler(log, || panic!("on purpose")))).is_err());
        info!(target: "agents", "afterwards");
    });
    assert_eq!((printed.len(), kept.len()), (0, 0));
}

#[test]
fn a_long_text_is_truncated_between_characters_and_a_long_method_is_not() {
    let method = "M".repeat(100);
    let (_, kept) = logged("off", TEXT, |log| {
        let handler = Box::pin(async { info!(target: "agents", more = 1, "{}", "€".repeat(1_000)) });
        HandlerScope::new(log, &"t.T/a".parse().unwrap(), &method, id()).run(handler).now_or_never().unwrap();
    });
    assert_eq!(kept[0].text, "€".repeat(TEXT_BYTES_MAX / 3) + "…");
    assert_eq!(kept[0].handling.as_ref().unwrap().method, method);
}

#[test]
fn a_flood_of_one_type_evicts_only_its_own_lines() {
    let log = HandlerLog::new(Arc::new(Noon));
    scope(&log, "t.Quiet/a").keep(Level::INFO, "rare".to_owned());
    let loud = scope(&log, "t.Loud/a");
    for number in 0..2 * LINES_MAX {
        loud.keep(Level::INFO, number.to_string());
    }
    let all = log.last(usize::MAX, |_| true);
    assert_eq!((all.len(), all[0].text.as_str()), (LINES_MAX, "rare"));
    assert_eq!(texts(&log.last(2, |_| true)), ["8190", "8191"]);
}

#[test]
fn an_invalid_level_of_handlers_is_refused() {
    let error = subscriber("warn,afdg_handlers=loud", TEXT, io::sink).unwrap_err();
    assert!(error.starts_with("the log filter 'warn,afdg_handlers=loud' is wrong"), "{error}");
}
