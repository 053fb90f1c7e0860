"""Deployments under load, with killed commands, missing nodes, and forged releases."""

import contextlib
import random
import shutil
import socket
import tarfile
import threading
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from support import forms
from support.grid import NODES, SPARE_NODE
from workers.apps import CART, App, cached, create_grid, stored_bytes
from workers.client import Load
from workers.forged import Forger, entry
from workers.grid import check_nothing_is_left, descendants

LANES = 4
PADDING_BYTES = 1 << 20
FRAME_HEAD_BYTES, PREFACE_BYTES, HEADERS_FRAME = 9, 24, 1


class Callers:
    """Each lane adds to its own cart, without retries, and notes the editions that answer."""

    def __init__(self, app: App) -> None:
        # Their replies would otherwise take as much space as a layer.
        app.grid.output("cluster", "set", "router_ids_kept_s=10", "--reason=test")
        self.client, self.editions = app.client(), [0] * LANES
        self.load = Load(LANES, self._add, pause_seconds=0.01)

    def _add(self, lane: int, _: int) -> None:
        self.editions[lane] = self.client.call(f"{CART}/lane-{lane}", "Add").value

    def check_edition(self, *allowed: int) -> None:
        # The first step may have begun earlier.
        self.load.wait_for_progress()
        self.load.wait_for_progress()
        assert set(self.editions) <= set(allowed), self.editions

    def check_totals(self) -> None:
        totals = [self.client.call(f"{CART}/lane-{lane}", "Get").value for lane in range(LANES)]
        assert totals == self.load.counts


def change(app: App, edition: int) -> None:
    """Gives the source a new edition, and data that no compression or reuse can save."""
    app.set_edition(edition)
    (app.folder / "padding").write_bytes(random.randbytes(PADDING_BYTES))


def check_only_kept_layers_are_stored(app: App) -> None:
    """Each kept release must have a padding of its own."""

    def count_paddings() -> int:
        # The size is that of the last checkpoint, which a purge brings up to date.
        app.grid.output("cluster", "purge", "--reason=test")
        return stored_bytes(app.grid) // PADDING_BYTES

    app.grid.wait("the grid has only kept layers", lambda: count_paddings() == len(app.releases()))


@forms.short_in_release
def test_deployments_and_rollbacks_under_load_fail_no_call_and_leave_nothing(
    afdg: Path, scratch: Path, full: bool
) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    with grid:
        app.deploy()
        callers, oldest = Callers(app), app.begin_checkout("oldest")
        # After a slow start, a leader may still have to hand over to the preferred one.
        regions = grid.answer(
            "region", "list", until=lambda found: all(one["leader"] == one["replicas"][0] for one in found)
        )
        terms = [(region["leader_name"], region["term"]) for region in regions]
        editions, current, waiting = {1: 1}, 1, []
        with callers.load.running():
            for step in range(2, 102 if full else 14):
                waiting.append((f"step-{step}", app.begin_checkout(f"step-{step}"), editions[current]))
                if step % 3 == 0:
                    current = grid.json("app", "rollback", "shop")["release"]
                else:
                    change(app, step)
                    current = app.deploy()["release"]
                    editions[current] = step
                callers.check_edition(editions[current])
                if len(waiting) > 4:
                    key, message, edition = waiting.pop(0)
                    assert app.finish_checkout(key, message) == edition
        callers.check_totals()
        for key, message, edition in [*waiting, ("oldest", oldest, 1)]:
            assert app.finish_checkout(key, message) == edition
        assert [(region["leader_name"], region["term"]) for region in grid.answer("region", "list")] == terms

        app.deploy()
        kept = len(app.releases())
        assert kept <= 5
        grid.wait(
            "the caches have only kept releases",
            lambda: {len(cached(grid, node)) for node in NODES} == {kept},
        )
        check_only_kept_layers_are_stored(app)
        check_nothing_is_left(grid)


@contextlib.contextmanager
def counting_proxy(target: str, passed: int, reached: threading.Event) -> Iterator[str]:
    """Relays one connection, but only the answers to its first `passed` requests."""

    def relay(client: socket.socket, server: socket.socket) -> None:
        with contextlib.suppress(OSError), client.makefile("rb") as frames:
            server.sendall(frames.read(PREFACE_BYTES))
            requests = 0
            while head := frames.read(FRAME_HEAD_BYTES):
                requests += head[3] == HEADERS_FRAME
                is_last = requests > passed and head[3] != HEADERS_FRAME and head[4] & 1 and any(head[5:])
                frame = head + frames.read(int.from_bytes(head[:3]))
                if is_last:
                    reached.set()
                server.sendall(frame)

    def serve() -> None:
        with contextlib.suppress(OSError), listener.accept()[0] as client:
            threading.Thread(target=relay, args=[client, server], daemon=True).start()
            while data := server.recv(1 << 16):
                if not reached.is_set():
                    client.sendall(data)

    host, _, port = target.partition(":")
    with socket.create_server((host, 0)) as listener, socket.create_connection((host, int(port))) as server:
        threading.Thread(target=serve, daemon=True).start()
        yield f"{host}:{listener.getsockname()[1]}"


@pytest.mark.release
def test_a_command_that_is_killed_at_any_step_leaves_the_old_release_or_the_new(
    afdg: Path, scratch: Path
) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    with grid:
        app.deploy()
        callers, outcomes = Callers(app), []
        with callers.load.running():
            for passed in range(100):
                old, new, reached = passed + 1, passed + 2, threading.Event()
                change(app, new)
                # The proxy stays open, so the extension finishes the request whose answer is lost.
                with counting_proxy(grid.listen["extension"], passed, reached) as address:
                    command = grid.spawn("deploy", [afdg, *app.deployment("--endpoint", address)])
                    grid.wait("the step", lambda it=command, step=reached: step.is_set() or it.poll() == 0)
                    grid.kill("deploy")
                    callers.check_edition(old, new)
                    [known] = grid.lines("app", "list")
                    outcomes.append(known["releases"][-1]["state"])
                    assert app.deploy()["release"] == new
                callers.check_edition(new)
                if not reached.is_set():
                    break
        callers.check_totals()
        # The platform, the opening, three pieces, the activation and the confirmation.
        assert len(outcomes) > 7 and {"deploying", "current"} == set(outcomes), outcomes
        check_only_kept_layers_are_stored(app)
        check_nothing_is_left(grid)


@pytest.mark.release
def test_nodes_that_were_down_or_have_an_empty_disk_fetch_the_code(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    with grid:
        app.deploy()
        waiting = app.begin_checkout("a")
        grid.kill("node-1")
        grid.start(SPARE_NODE)
        grid.answer("node", "list", until=lambda nodes: len(nodes) == 4)
        change(app, 2)
        states = {node["node"]: node["state"] for node in app.deploy()["nodes"]}
        assert states == {"node-1": "down", "node-2": "running", "node-3": "running", SPARE_NODE: "running"}
        assert app.editions() == {2}
        grid.start_and_wait("node-1")

        grid.kill("node-2")
        shutil.rmtree(grid.folder / "node-2")
        grid.start("node-2")
        assert (app.deploy(edition=3)["release"], app.editions()) == (3, {3})
        grid.repeat("status")

        # The code is only in the regions then, and these have no code to run.
        grid.kill(*grid.nodes)
        for node in grid.nodes:
            shutil.rmtree(grid.folder / node / "apps")
        grid.start_and_wait(*grid.nodes)
        assert (app.editions(), app.finish_checkout("a", waiting)) == ({3}, 1)

        grid.kill("catalog", *grid.nodes)
        grid.start(*grid.nodes)
        grid.wait(
            "the nodes run the code without the catalog", lambda: all(descendants(grid, it) for it in NODES)
        )
        grid.start_and_wait("catalog")
        assert app.editions() == {3}
        check_nothing_is_left(grid)


@pytest.mark.release
def test_leaders_leave_a_node_that_cannot_run_the_current_release(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    grid.configure("node-1", app_secrets="other")
    with grid:
        app.refused(saying="node-1: the node lacks the secret ON_NODE")
        assert [node["state"] for node in app.deploy("--force")["nodes"]] == ["failed", "running", "running"]
        assert app.editions() == {1}
        grid.answer("region", "list", until=lambda all_: "node-1" not in [it["leader_name"] for it in all_])
        grid.wait("the status has it", lambda: "release 1 of shop: the node lacks" in str(grid.status()))
        shutil.copytree(grid.folder / "secrets", grid.folder / "other")
        grid.answer("region", "list", until=lambda all_: "node-1" in [it["leader_name"] for it in all_])
        assert app.editions() == {1} and grid.answer("status")["healthy"]


def test_forged_releases_are_refused_and_write_nothing_outside_the_cache(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    with grid:
        app.deploy()
        app.set_edition(2)
        forger = Forger(app)
        sound = forger.layer(entry("padding", random.randbytes(PADDING_BYTES)))
        for claims, cause in [
            ({"signed_suffix": b" "}, "no key for shop in the node's 'deploy_keys' has signed"),
            ({"bytes": (256 << 20) + 1}, "more than 256 MiB when compressed"),
            ({"unpacked_bytes": (1 << 30) + 1}, "more than 1024 MiB when unpacked"),
        ]:
            with pytest.raises(grpc.RpcError, match=cause):
                forger.open(sound, **claims)

        damaged = sound[:-9] + bytes([sound[-9] ^ 1]) + sound[-8:]
        cases = [
            (sound, damaged, "the digest is not that of the manifest"),
            (sound, sound[: 512 << 10], "lacks piece 1"),
        ]
        for additions, cause in [
            ([entry("../../../../evil", b"x")], "leaves its folder"),
            ([entry(f"{'a' * 120}/../../../../../evil", b"x")], "leaves its folder"),
            ([entry(str(scratch / "evil"), b"x")], "leaves its folder"),
            ([entry("up", kind=tarfile.SYMTYPE, link=str(scratch)), entry("up/evil", b"x")], "no plain file"),
            ([entry("evil", kind=tarfile.LNKTYPE, link=str(grid.folder / "deploy_keys"))], "no plain file"),
            ([entry("evil", bytes(64 << 20))], "larger than its manifest says"),
        ]:
            cases.append((layer := forger.layer(*additions), layer, cause))
        for signed, uploaded, cause in cases:
            opened = forger.open(signed)
            forger.upload(opened, uploaded)
            phase, problems = forger.finish(opened)
            assert phase == "PHASE_FAILED" and cause in problems, problems
            assert app.editions() == {1}
        assert not list(scratch.rglob("evil"))
        grid.wait("the caches are clean", lambda: {len(cached(grid, node)) for node in NODES} == {1})

        opened = forger.open(sound)
        forger.upload(opened, sound)
        forger.upload(opened, damaged)
        assert (forger.finish(opened)[0], app.editions()) == ("PHASE_DONE", {2})
        check_nothing_is_left(grid)
