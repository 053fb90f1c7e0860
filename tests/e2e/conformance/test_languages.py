"""Agents in Rust, Python and TypeScript behave alike. See tests/conformance/README.md."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from conformance import data, messages, moving, outside, transactions, workers
from conformance.grid import DECLARATIONS, LANGUAGES, SOURCE, Case, Suite, generate

# Most cases spend their time waiting for the grid.
CASES_AT_ONCE = 6


@pytest.fixture
def grid(afdg, python_sdk, node_sdk, scratch):
    return Suite(afdg, python_sdk, node_sdk, scratch)


def observe(grid, function, language):
    """Runs a case, and returns what must be equal in all languages: its result and the errors that it saw."""
    case = Case(grid, function.__name__, language)
    return function(case), case.errors


def test_scripts_have_the_same_results_in_all_languages(grid, subtests):
    functions = [*data.CASES, *messages.CASES, *outside.CASES, *transactions.CASES]
    with grid, ThreadPoolExecutor(CASES_AT_ONCE) as pool:
        grid.known_client = grid.add_extension("ann")
        runs = [
            {name: pool.submit(observe, grid, function, name) for name in LANGUAGES} for function in functions
        ]
        for function, run in zip(functions, runs, strict=True):
            for language in LANGUAGES:
                with subtests.test(function.__name__, language=language):
                    assert run[language].result() == run["rust"].result()


def test_turns_of_workers_keep_their_order_and_survive_the_worker(grid, subtests):
    languages = ["python", "typescript"]
    with grid, ThreadPoolExecutor(len(languages)) as pool:
        # One case at a time, because some of them end the worker.
        for function in workers.CASES:
            run = {language: pool.submit(observe, grid, function, language) for language in languages}
            for language in languages:
                with subtests.test(function.__name__, language=language):
                    run[language].result()


@pytest.mark.release
def test_each_type_moves_through_all_languages_with_its_data(grid):
    with grid:
        moving.store(grid)
        moving.check(grid)
        moving.copy(grid)
        workflows = [moving.Workflow(grid, letter) for letter in "ABC"]
    for advance in [moving.Workflow.resume, moving.Workflow.finish]:
        grid.rotate()
        with grid:
            moving.check(grid)
            for workflow in workflows:
                advance(workflow)


@pytest.mark.parametrize(("flag", "file"), DECLARATIONS.items())
def test_the_declarations_are_those_that_afdg_generates(afdg, flag, file):
    assert generate(afdg, flag) == (SOURCE / file).read_text(), "see README.md in that folder"
