"""The worker as a process, against a fake node."""

import os
import py_compile
import signal
import textwrap

import pytest
from fake_node import FakeNode, pack, unpack

HEAD = """\
import asyncio, dataclasses, json, logging, os, subprocess, sys, time
import afdg

@dataclasses.dataclass
class Price:
    cents: int
    rate: float

@afdg.agent("test.v1.Program")
class Program(afdg.Agent):
    price = afdg.Value(Price)

    @afdg.method
    async def go(self) -> str:
"""


@pytest.fixture
def serve(tmp_path):
    """Starts a worker whose only handler has this body."""
    nodes = []

    def serve(body):
        file = tmp_path / "program.py"
        file.write_text(HEAD + textwrap.indent(textwrap.dedent(body), " " * 8))
        nodes.append(node := FakeNode(file))
        assert node.receive()[0] == "hello"
        return node

    yield serve
    for node in nodes:
        node.hang_up()


def first_message(file):
    with FakeNode(file) as node:
        return node.receive()


def execute_action(node):
    node.send(node.start(1, 0))
    assert node.receive()[2][0][0] == "run"
    node.send(["execute", 1, 0, 1, "key"])


def test_a_trace_has_the_authors_frames_and_the_causes(serve):
    node = serve("""\
        def parse():
            return json.loads("{")
        try:
            parse()
        except ValueError as error:
            raise RuntimeError("first\\nsecond \\ud800") from error
    """)
    node.send(node.start(1, 0))
    name, summary, trace = node.receive()[3]
    assert (name, summary) == ("exception", "RuntimeError: first second \\ud800")
    places = [os.path.basename(line.split(": ")[0].partition(":")[0]) for line in trace.splitlines()]
    assert places == ["program.py", "caused by JSONDecodeError", "decoder.py", "program.py", "program.py"]
    assert 'program.py:16 in Program.go.<locals>.parse: return json.loads("{")' in trace


def test_exiting_and_bad_requests_fail_only_their_turns(serve):
    node = serve("sys.exit(3)")
    node.process.send_signal(signal.SIGINT)
    node.send(node.start(1, 0), node.start(2, 0, [1]), ["results", 9, [], None], ["newer message"])
    assert node.receive()[3][:2] == ["exception", "SystemExit: 3"]
    assert node.receive()[3] == ["malformed", "Expected `object`, got `array`"]
    node.send(["ping"])
    assert node.receive() == ["pong"]


def test_log_lines_of_handlers_and_actions_name_their_run(serve):
    node = serve("""\
        self.ctx.log.debug("detail %d", 1)
        logging.getLogger("library").debug("hidden")
        await self.ctx.run("log", lambda: logging.info("in a thread"))
    """)
    node.send(node.start(7, 0))
    assert node.receive() == ["log", 7, "debug", "detail 1"]
    assert node.receive()[0] == "round"
    node.send(["execute", 7, 0, 1, "key"])
    assert node.receive() == ["log", 7, "info", "in a thread"]


def test_drop_runs_the_finally_blocks_of_all_tasks_and_stops_the_context(serve):
    node = serve("""\
        async def wait(name):
            try:
                await self.ctx.sleep(60)
            finally:
                logging.warning(name)
                await self.price.get()
                logging.warning("the context still works")
        await asyncio.gather(wait("first"), wait("second"))
    """)
    node.send(node.start(1, 0))
    assert node.receive() == ["round", 1, [["wait_first", [], 60_000]]]
    node.send(["drop", 1], ["ping"])
    assert [node.receive()[-1] for _ in range(3)] == ["first", "second", "pong"]


def test_standard_input_and_child_processes_do_not_reach_the_socket(serve):
    node = serve("""\
        probe = "import os, stat; print([n for n in range(3, 20) if os.path.exists(f'/dev/fd/{n}')])"
        child = subprocess.run([sys.executable, "-c", probe], close_fds=False, capture_output=True, text=True)
        return sys.stdin.read() + child.stdout
    """)
    node.send(node.start(1, 0))
    assert unpack(node.receive()[3][1]) == {"value": "[]\n"}


def test_the_worker_exits_with_its_socket_although_an_action_hangs(serve):
    node = serve("""await self.ctx.run("hang", lambda: logging.warning("begun") or time.sleep(600))""")
    execute_action(node)
    assert node.receive()[3] == "begun"
    assert node.hang_up() == 0


def test_a_cancelled_action_that_keeps_its_thread_retires_the_worker(serve):
    node = serve("""\
        afdg._actions._ABANDONED_SECONDS_MAX = 0
        await self.ctx.run("hang", lambda: logging.warning("begun") or time.sleep(600))
    """)
    execute_action(node)
    assert node.receive()[3] == "begun"
    node.send(["cancel", 1, 0, 1])
    assert node.receive() == ["retire", "the action 'hang' still runs 0 s after its end"]


def test_a_ping_waits_for_an_action_that_blocks_its_loop(serve, tmp_path):
    os.mkfifo(tmp_path / "gate")
    node = serve("""\
        async def block():
            logging.warning("begun")
            open("gate").close()
            logging.warning("released")
        await self.ctx.run("block", block)
    """)
    execute_action(node)
    assert node.receive()[3] == "begun"
    node.send(["ping"], ["check", 1, 0, "item", 0, pack(None)])
    assert node.receive()[0] == "checked"
    (tmp_path / "gate").write_text("")
    assert [node.receive()[0] for _ in range(3)] == ["log", "executed", "pong"]


def test_a_check_reports_errors_ignored_fields_and_whole_floats(serve):
    node = serve("pass")
    items = [{"cents": 5, "rate": 1.0, "old": 1}, {"cents": "5"}, {"cents": 5.0, "rate": 2.0}]
    node.send(*[["check", 4, 0, "item", 0, pack(item)] for item in items])
    assert node.receive() == ["checked", 4, None, ["old"], None]
    assert node.receive() == ["checked", 4, "Expected `int`, got `str` - at `$.cents`", [], None]
    assert node.receive()[4] == pack({"cents": 5, "rate": 2.0})


@pytest.mark.parametrize(
    ("name", "source", "text"),
    [
        ("a.py", "def broken(:\n", "a.py:1: def broken(:"),
        ("a.py", "import no_such_package\n", "No module named 'no_such_package'; install it for"),
        ("a.py", "x = 1\n1 / 0\n", "a.py:2 in <module>: 1 / 0"),
        ("a.py", "import afdg\n", "the file declares no agent type"),
        ("time.py", "", "Python has another module named 'time'"),
    ],
)
def test_a_file_that_fails_to_load_is_explained(tmp_path, name, source, text):
    (tmp_path / name).write_text(source)
    kind, explanation = first_message(tmp_path / name)
    assert kind == "failed" and text in explanation


def test_a_module_of_a_package_is_loaded_from_its_source_and_never_from_a_stale_pyc(tmp_path):
    (package := tmp_path / "shop").mkdir()
    (package / "__init__.py").touch()
    (package / "names.py").write_text("NAME = 'test.v1.Old'")
    py_compile.compile(package / "names.py")
    before = (package / "names.py").stat()
    (package / "names.py").write_text("NAME = 'test.v1.New'")
    os.utime(package / "names.py", ns=(before.st_atime_ns, before.st_mtime_ns))
    source = "\ufefffrom .names import NAME\n" + HEAD.replace('"test.v1.Program"', "NAME") + "        pass\n"
    (package / "main.py").write_text(source, encoding="utf-8", newline="\r\n")
    assert first_message(package / "main.py")[1]["types"][0]["name"] == "test.v1.New"
