"""The programs that measure speed. Only long tests judge a speed, and only as a ratio within one run."""

import argparse
import json
from pathlib import Path

import pytest

from measure import compare_speed, ratios, transfers, workflows
from support import forms

# The aim for 10,000 idle streams. Unlike times and rates, memory hardly depends on the machine's other jobs.
IDLE_MIB_MAX = 256
FLOORS = [(name, ratio) for name, (_, floors) in ratios.BENCHMARKS.items() for ratio in floors]


def test_the_additions_of_a_comparison_are_stored_and_its_records_arrive(afdg: Path) -> None:
    # With more calls in flight, a debug build on a busy machine may answer none within a run.
    rows = {workload: (workload, 1) for workload in compare_speed.ADDITIONS}
    arguments = argparse.Namespace(afdg=afdg, agents=100, seconds=2)
    assert list(compare_speed.measure_grid(afdg, arguments, rows)) == [*rows, compare_speed.WAITING]


@forms.long
def test_every_row_of_the_comparison_is_measured(afdg: Path, capsys: pytest.CaptureFixture[str]) -> None:
    compare_speed.main([f"--afdg={afdg}", "--rounds=1", "--seconds=1", "--agents=100"])
    _, *rows = capsys.readouterr().out.splitlines()
    assert [row.rsplit(maxsplit=1)[0] for row in rows] == [*compare_speed.RATES, compare_speed.WAITING]


def test_the_comparison_notices_missing_additions() -> None:
    runs = [{"workload": workload, "operations": 2} for workload in ["update", "read", "fanout"]]
    compare_speed.check_counters({"bench-0": 20, "bench-1": 4}, 2, runs)
    with pytest.raises(AssertionError, match="counted 22 additions, but 21 are stored"):
        compare_speed.check_counters({"bench-0": 20, "bench-1": 3}, 2, runs)
    with pytest.raises(AssertionError, match="not created"):
        compare_speed.check_counters({"bench-0": 100}, 2, runs)


@forms.long
@pytest.mark.parametrize("name", ratios.BENCHMARKS)
def test_a_benchmark_verifies_its_results_and_reaches_its_floors(afdg: Path, name: str) -> None:
    assert ratios.main([f"--afdg={afdg}", f"--only={name}"]) == 0


@pytest.mark.parametrize(("name", "ratio"), FLOORS)
def test_a_ratio_below_its_floor_fails_the_benchmark(scratch: Path, name: str, ratio: str) -> None:
    _, floors = ratios.BENCHMARKS[name]
    program = scratch / "afdg"
    for factor, exit_code in [(1, 0), (0.99, 1)]:
        program.write_text(f"#!/bin/sh\necho '{json.dumps(floors | {ratio: factor * floors[ratio]})}'\n")
        program.chmod(0o755)
        assert ratios.main([f"--afdg={program}", f"--only={name}"]) == exit_code


@forms.long
def test_an_extension_holds_10_000_idle_streams_within_its_memory(afdg: Path) -> None:
    figures = ratios.bench(afdg, "--streams")
    print(figures)
    assert figures["idle_streams"] == 10_000 and figures["idle_mib"] <= IDLE_MIB_MAX


@forms.long
def test_transfers_are_measured(afdg: Path, capsys: pytest.CaptureFixture[str]) -> None:
    transfers.main([f"--afdg={afdg}", "--seconds=1"])
    assert len(capsys.readouterr().out.splitlines()) == 10


@forms.long
def test_workflows_are_measured(afdg: Path, capsys: pytest.CaptureFixture[str]) -> None:
    sizes = ["--rounds=1", "--seconds=1", "--steps=10", "--waiting=10"]
    workflows.main([f"--afdg={afdg}", *sizes])
    assert len(capsys.readouterr().out.splitlines()) == 11
