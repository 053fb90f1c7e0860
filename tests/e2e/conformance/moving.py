"""Data that one language stores and the others read, after its type has moved to them."""

from .grid import LANGUAGES, LONG_MS, Agent, Case, script, until

# In protobuf's JSON mapping, as the HTTP port returns them.
SAMPLES = {
    "full": {
        "flag": True,
        "small": -7,
        "large": str(2**40),
        "huge": str(-(2**62) - 1),
        "fraction": 0.1,
        "whole": 5,
        "text": "é\0😀",
        "data": "AP/BgA==",
        "time": "2024-02-29T23:59:59.123Z",
        "note": "",
        "part": {"name": "inner", "weight": "0"},
        "parts": [{"name": "a"}, {"name": "b", "weight": str(2**33)}],
        "totals": {"z": "-1", "a": str(2**35)},
    },
    "sparse": {"huge": str(2**53 + 1), "whole": 1e20, "time": "1969-12-31T23:59:59Z", "part": {"name": "x"}},
}
# Generated declarations in TypeScript take integers up to 2^53.
SAMPLES["plain"] = SAMPLES["full"] | {"huge": str(2**53 - 1)}
ITEMS = [2**40, -(2**52), 0.5, "é", None, {"list": [True, {}]}]
# More than one page of a fold.
EVENTS = 260


def agents(grid, name):
    """Returns an agent of each type. Its key does not depend on the language that hosts it."""
    return [Agent(Case(grid, "moving", "any"), f"Holding{letter}", name) for letter in "ABC"]


def store(grid):
    for name, sample in SAMPLES.items():
        for agent in agents(grid, name):
            assert agent.post("Store", {"sample": sample}).is_success
    for agent in agents(grid, "data"):
        agent.run(["add", 2**40], ["complete", "done", "é"], *(["push", "list", item] for item in ITEMS))
        agent.run(["emit", "ann"], ["repeat", EVENTS - 1, [["emit", 2**33]]])


def check(grid):
    for name, sample in SAMPLES.items():
        for agent in agents(grid, name):
            assert load(agent) == without_defaults(sample), (agent, grid.letters)
    state = [{"total": (EVENTS - 1) * 2**33, "name": "ann"}, EVENTS]
    for agent in agents(grid, "data"):
        *results, events = agent.read(["count"], ["peek", "done"], ["state"], ["events", 0, 2])
        assert results == [2**40, "é", state], (agent, grid.letters)
        assert ([event for _, event in events], agent.items("list")) == (["ann", 2**33], ITEMS)
        # Without a version, the handler folds the events, and stores the state for the next language.
        assert agent.run(["clear", "state_version"], ["state"])[1] == state


def copy(grid):
    """Lets each language get a sample in a response, and pass it on in a request."""
    for language in LANGUAGES:
        case = Case(grid, "copy", language)
        for source, destination in zip(agents(grid, "plain"), reversed(agents(grid, language)), strict=True):
            case.agent().run(["copy_sample", [source.type, source.key], [destination.type, destination.key]])
            assert load(destination) == without_defaults(SAMPLES["plain"]), (language, source)
    # A number that JavaScript can't hold is refused, instead of being rounded.
    source, destination = agents(grid, "full")[0], agents(grid, "rounded")[0]
    copying = ["copy_sample", [source.type, source.key], [destination.type, destination.key]]
    assert "huge" in Case(grid, "copy", "typescript").agent().error(copying)["message"]


class Workflow:
    """A handler that waits twice, so that it can continue in each of the other languages."""

    def __init__(self, grid, letter):
        self.case = Case(grid, "workflow", letter)
        self.agent, called = (
            Agent(self.case, f"Releasing{letter}", "any"),
            Agent(self.case, "HoldingA", letter),
        )
        steps = []
        for name in "12":
            steps += [["add", 1], ["call", called.target(["add", 1])], self.case.promise(name, typed=True)]
            steps += [["wait", name, LONG_MS]]
        self.message_id = self.agent.post("Run", script("any", steps), route="/send").json()["messageId"]
        self._await_suspension("1")

    def resume(self):
        assert self.case.settle("1", json=10)
        self._await_suspension("2")

    def finish(self):
        assert self.case.settle("2", json=20)
        assert self.agent.attach(self.message_id) == [1, [1], 1, 10, 2, [2], 1, 20]

    def _await_suspension(self, promise):
        until(lambda: self.case.lines(promise))
        # This message gets its turn after the one that has created the promise.
        self.agent.run()


def load(agent):
    response = agent.post("Load", {})
    assert response.is_success, response.text
    return without_defaults(response.json())


def without_defaults(sample):
    return {
        name: value for name, value in sample.items() if name == "note" or value not in [0, "0", "", [], {}]
    }
