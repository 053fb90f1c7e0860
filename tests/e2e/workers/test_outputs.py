"""Running actions emit chunks to streams: in three languages, under faults."""

import pytest

from support.waiting import SECONDS_MAX
from workers.client import CallError, in_parallel
from workers.writers import Writer, Writers


def chunks_arrive_while_the_action_runs(writer: Writer) -> None:
    early, result = writer.watch(), writer.start()
    request = writer.request()
    request.say("one")
    assert early.take(1) == "*one"
    request.say("two")
    assert early.take(1) == "two"
    late, resumed = writer.watch(), writer.watch(early.cursor)
    many = [str(number) for number in range(2_000)]
    request.say(*many, "END")
    assert result.result(SECONDS_MAX) == " ".join(["one", "two", *many])
    assert late.take(2) == "*one two"
    for watcher in [early, late, resumed]:
        assert watcher.take(len(many)).split() == many
        watcher.close()


def a_new_attempt_is_marked(writer: Writer) -> None:
    watcher, result = writer.watch(), writer.start()
    writer.request().say("wrong", "start", None)
    writer.request(2).say("right", "one", "END")
    assert (result.result(SECONDS_MAX), watcher.take(4)) == ("right one", "*wrong start *right one")
    watcher.close()


def an_attempt_that_has_timed_out_emits_nothing(writer: Writer) -> None:
    watcher, result = writer.watch(), writer.start(timeout_ms=3_000)
    writer.request(2)
    writer.request().say("late")
    writer.request(2).say("in", "time", "END")
    assert (result.result(SECONDS_MAX), watcher.take(2)) == ("in time", "*in time")
    watcher.close()


def a_huge_chunk_ends_the_action(writer: Writer) -> None:
    result = writer.start()
    writer.request().say("HUGE", "END")
    with pytest.raises(CallError, match=r"CHUNK_INVALID: the action 'ask-0' can't emit a chunk: it has 4"):
        result.result(SECONDS_MAX)


def test_chunks(writers: Writers) -> None:
    for check in [
        chunks_arrive_while_the_action_runs,
        a_new_attempt_is_marked,
        an_attempt_that_has_timed_out_emits_nothing,
        a_huge_chunk_ends_the_action,
    ]:
        in_parallel(check, writers.writers())


def test_a_stream_continues_with_the_attempt_after_a_fault(writers: Writers) -> None:
    for fault, agents in [
        (writers.kill_workers, writers.writers()[1:]),
        (writers.kill_leader, writers.writers()),
    ]:
        running = [(writer, writer.watch(), writer.start()) for writer in agents]
        for writer, watcher, _ in running:
            writer.request().say("lost", "words")
            assert watcher.take(2) == "*lost words"
        fault()
        for writer, watcher, result in running:
            writer.request(2).say("again")
            assert watcher.take(1) == "*again"
            writer.request(2).say("END")
            assert result.result(SECONDS_MAX) == "again"
            watcher.close()
