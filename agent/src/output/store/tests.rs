use super::*;
use crate::output::Emitter;
use afdg_types::limits::CHUNK_BYTES_MAX;

fn store(id: u64, bytes_max: usize) -> Arc<Outputs> {
    Outputs::with_room(id, bytes_max, Box::new(|_, _| {}))
}

fn of(store: &Arc<Outputs>, key: &str) -> AgentOutputs {
    store.of(RegionId(1), AgentRef::new("t.Chat", key).unwrap())
}

fn attempt(outputs: &AgentOutputs, words: &str) -> Emitter {
    let emitter = Emitter::new(Some(outputs.clone()), "model");
    emit(&emitter, words);
    emitter
}

fn emit(emitter: &Emitter, words: &str) {
    for word in words.split_whitespace() {
        emitter.emit("tokens", Ok(Bytes::from(word.to_owned()))).unwrap();
    }
}

/// Returns the next page, with `|` before the first chunk of each attempt, or the reason of the error.
fn read(outputs: &AgentOutputs, cursor: &mut Option<Cursor>) -> String {
    let page = match outputs.page("tokens", cursor.as_ref()) {
        Ok(page) => page,
        Err(error) => return error.reason,
    };
    let words = page.chunks.into_iter().map(|(own, chunk)| {
        *cursor = Some(own.into());
        format!("{}{}", if chunk.is_first { "|" } else { "" }, String::from_utf8_lossy(&chunk.value))
    });
    words.collect::<Vec<_>>().join(" ")
}

#[tokio::test(start_paused = true)]
async fn attempts_are_marked_and_kept_for_a_while_after_their_end() {
    let (all, mut cursor) = (store(1, 1 << 20), None);
    let ann = of(&all, "ann");
    let first = attempt(&ann, "a b");
    assert_eq!((read(&ann, &mut cursor), read(&of(&all, "bob"), &mut None)), ("|a b".into(), "".into()));
    first.end();
    let second = attempt(&ann, "c");
    emit(&first, "late");
    tokio::time::advance(KEPT).await;
    assert_eq!(read(&ann, &mut None), "|a b |c");
    all.expire();
    emit(&second, "d");
    assert_eq!((read(&ann, &mut cursor), read(&ann, &mut None)), ("|c d".into(), "|c d".into()));

    second.end();
    tokio::time::advance(KEPT).await;
    all.expire();
    assert_eq!((all.bytes(), read(&ann, &mut cursor)), (0, "".into()));
    attempt(&ann, "e");
    assert_eq!(read(&ann, &mut cursor), "|e");
    all.keep_only(RegionId(1), &SlotSet::all());
    all.keep_only(RegionId(2), &SlotSet::default());
    assert_eq!(read(&ann, &mut None), "|e");
    all.keep_only(RegionId(1), &SlotSet::default());
    assert_eq!(all.bytes(), 0);
}

#[test]
fn a_cursor_of_another_node_precedes_all_chunks() {
    let ([old, new], mut cursor) = ([1, 2].map(|id| of(&store(id, 1 << 20), "ann")), None);
    attempt(&old, "a b c");
    attempt(&new, "A B");
    assert_eq!([read(&old, &mut cursor), read(&new, &mut cursor)], ["|a b c", "|A B"]);
    assert_eq!(read(&new, &mut Some("17".into())), "CURSOR_MALFORMED");
}

#[test]
fn a_client_learns_that_it_has_missed_chunks() {
    let ann = of(&store(1, NODE_OUTPUT_BYTES_MAX), "ann");
    let (emitter, mut slow, mut fast) = (attempt(&ann, "a"), None, None);
    read(&ann, &mut slow);
    let large = "x".repeat(CHUNK_BYTES_MAX);
    for _ in 0..=OUTPUT_BYTES_MAX / CHUNK_BYTES_MAX {
        emit(&emitter, &large);
        assert!(read(&ann, &mut fast).ends_with(&large));
    }
    assert_eq!(read(&ann, &mut slow), "CURSOR_OUT_OF_RANGE");
    assert!(ann.all.bytes() <= OUTPUT_BYTES_MAX);
    assert!(ann.page("tokens", None).unwrap().has_more);
}

#[test]
fn a_full_node_drops_the_oldest_chunks_and_no_client_misses_them_unawares() {
    let all = store(1, 100_000);
    let ann = of(&all, "ann");
    let (emitter, mut slow, mut fast) = (attempt(&ann, "a"), None, None);
    read(&ann, &mut slow);
    emit(&emitter, "b");
    read(&ann, &mut fast);
    for key in 0..1_000 {
        attempt(&of(&all, &key.to_string()), "z");
        assert!(all.bytes() <= 100_000);
    }
    emit(&emitter, "c");
    assert_eq!([read(&ann, &mut fast), read(&ann, &mut slow)], ["c", "CURSOR_OUT_OF_RANGE"]);
}

#[tokio::test(start_paused = true)]
async fn a_flood_costs_ended_attempts_with_notice_and_spares_small_outputs() {
    let all = store(1, 1 << 20);
    let ([ann, bob, flood], mut slow) = (["ann", "bob", "flood"].map(|key| of(&all, key)), None);
    let ended = attempt(&ann, "a");
    read(&ann, &mut slow);
    emit(&ended, "b");
    ended.end();
    attempt(&bob, "c d");
    tokio::time::advance(KEPT_WHEN_FULL).await;
    attempt(&flood, &format!("{} ", "x".repeat(CHUNK_BYTES_MAX)).repeat(100));
    all.expire();
    assert_eq!([read(&ann, &mut slow), read(&bob, &mut None)], ["CURSOR_OUT_OF_RANGE", "|c d"]);
    flood.clear();
    assert_eq!(read(&bob, &mut None), "|c d");
    bob.clear();
    tokio::time::advance(KEPT).await;
    all.expire();
    assert_eq!(all.bytes(), 0);
}

#[test]
fn invalid_chunks_are_refused_for_good() {
    let emitter = Emitter::new(Some(of(&store(1, 1 << 20), "ann")), "model");
    let large = Bytes::from(vec![0; CHUNK_BYTES_MAX + 1]);
    for (name, value) in
        [("", Ok(Bytes::new())), ("a\nb", Ok(Bytes::new())), ("a", Ok(large)), ("a", Err("no".into()))]
    {
        let error = emitter.emit(name, value).unwrap_err();
        assert!(error.reason == "CHUNK_INVALID" && error.is_final(), "{error}");
    }
}
