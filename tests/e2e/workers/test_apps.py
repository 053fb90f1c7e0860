"""The life of an app: deployments, rollbacks and retirement, with its checks, secrets, logs and backups."""

import json
import subprocess
from fnmatch import fnmatch
from pathlib import Path

import pytest

from support.grid import NODES, REASON, Grid
from support.tools import ROOT
from workers.apps import CART, LOADING, App, cached, create_grid
from workers.client import Load
from workers.grid import ask_console, check_nothing_is_left, descendants

NEW_METHOD = "    @afdg.method\n    async def reset(self) -> None:\n        self.total.set(0)\n"


@pytest.mark.parametrize("file", ["editions.py", pytest.param("editions.ts", marks=pytest.mark.release)])
def test_workflows_finish_on_their_release_through_deployments_and_rollbacks(
    afdg: Path, scratch: Path, file: str
) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop", file)
    if file.endswith(".ts"):
        app.lock_packages()
    with grid:
        assert app.deploy("--dry-run")["state"] == "checked"
        assert grid.lines("app", "list") == []
        assert (app.deploy("--reason=the first")["release"], app.editions()) == (1, {1})
        assert app.deploy()["state"] == "unchanged"
        first, other = app.begin_checkout("first"), app.begin_checkout("other")

        assert app.deploy(edition=2)["waiting_messages"] == {"1": 2}
        assert app.editions() == {2}
        second = app.begin_checkout("second")
        assert grid.json("app", "rollback", "shop")["release"] == 1
        assert app.editions() == {1}
        assert app.finish_checkout("second", second) == 2

        retired = [number for edition in [3, 4, 5] for number in app.deploy(edition=edition)["retired"]]
        assert retired == [2]
        assert {number: one["waiting_messages"] for number, one in app.releases().items()} == {
            1: 2,
            3: 0,
            4: 0,
            5: 0,
        }
        assert app.finish_checkout("first", first) == 1
        grid.fails("app", "retire", "shop", "5", REASON, saying="is current")
        grid.output("app", "retire", "shop", "1", REASON)
        assert app.finish_checkout("other", other) == 5

        actions = [(record["action"], record["reason"]) for record in grid.json("audit", "list")]
        assert ("deploy release 1 of shop", "the first") in actions, actions
        assert ("roll shop back from release 2 to 1", "rollback") in actions, actions
        assert ("retire release 2 of shop", "no message needs it") in actions, actions

        grid.output("app", "remove", "shop", REASON)
        grid.wait(
            "the code is gone",
            lambda: not any(cached(grid, node) + descendants(grid, node) for node in NODES),
        )
        assert not grid.run("call", f"{CART}/probe-0", "Get", "--timeout=1s")
        app.deploy()
        assert app.client().call(f"{CART}/probe-0", "Get").value == 3
        check_nothing_is_left(grid)


def test_a_release_that_breaks_callers_or_data_is_not_activated(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    with grid:
        app.deploy()
        assert app.editions() == {1}
        app.edit(app.file, {"    # The end.\n": NEW_METHOD})
        app.refused(saying="does not fit the code; run 'afdg proto editions.py'")
        app.write_proto()
        app.deploy(edition=2)
        grid.output("call", f"{CART}/a", "Reset")

        older = App(grid, scratch / "older")
        older.key = app.key
        older.refused(saying="error: method Reset is missing")
        app.edit(app.file, {"total = afdg.Value(int, default=0)": 'total = afdg.Value(str, default="")'})
        assert "nothing has changed for callers" in app.refused(saying="total")
        assert (app.editions(), list(app.releases())) == ({2}, [1, 2])

        [findings] = grid.json("app", "rollback", "shop")["findings"]
        assert "method Reset is missing" in findings["warnings"] and findings["items_checked"] > 0, findings
        assert grid.json("type", "check") == []
        assert "release 1 of shop" in grid.output("type", "list")
        grid.output("app", "check")


@pytest.mark.parametrize("file", ["editions.py", pytest.param("editions.ts", marks=pytest.mark.release)])
def test_code_that_fails_while_it_loads_stops_only_its_deployment(
    afdg: Path, scratch: Path, file: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    faults = {
        ".py": {
            "print('last words'); os._exit(7)": "exit status: 7",
            "print('last words'); import absent": "No module named 'absent'",
            "print('last words'); any(False for _ in iter(int, 1))": "has not loaded within 12 s",
            "print('last words'); held = [b'x' * 10**6 for _ in iter(int, 1)]": "more than 200 MiB",
        },
        ".ts": {
            "console.log('last words'); process.exit(7);": "exit status: 7",
            "console.log('last words'); await import(String('absent'));": "Cannot find package 'absent'",
            "console.log('last words'); for (;;);": "has not loaded within 12 s",
            "console.log('last words'); for (const a = []; ; ) a.push(Buffer.alloc(1e6, 1));": "200 MiB",
        },
    }
    monkeypatch.setenv("AFDG_WORKER_HANG_MS", "1000")
    grid = create_grid(afdg)
    app, suffix = App(grid, scratch / "shop", file), Path(file).suffix
    app.configure(memory_mib=200)
    if suffix == ".ts":
        app.lock_packages()
    with grid:
        app.deploy()
        app.set_edition(2)
        for code, cause in faults[suffix].items():
            app.edit(file, {LOADING[suffix]: code})
            printed = app.refused(saying=cause)
            assert "last words" in printed and str(grid.folder) not in printed, printed
            assert app.editions() == {1}
            app.edit(file, {code: LOADING[suffix]})
        assert grid.answer("status")["healthy"]
        assert (app.deploy()["release"], app.editions()) == (2, {2})
        check_nothing_is_left(grid)


def test_workers_get_their_own_variables_and_their_lines_reach_the_log(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app, secret = App(grid, scratch / "shop"), grid.folder / "secrets/shop.PAYMENT_KEY"
    app.configure(secrets=["PAYMENT_KEY"], env={"CURRENCY": "€"})
    (app.folder / ".env").write_text("LOCAL=for development\n")
    with grid:
        app.refused(saying="the node lacks the secret PAYMENT_KEY, which is the file shop.PAYMENT_KEY")
        secret.write_bytes("\ufefffirst secret\r\n".encode())
        app.deploy()
        client = app.client()
        follower = grid.spawn("follower", grid.command("app", "logs", "shop", "--follow", "-ojson"))

        def variable(name: str) -> str:
            return str(client.call(f"{CART}/a", "Variable", name=name).value)

        names = ["PAYMENT_KEY", "CURRENCY", "LOCAL", "OF_THE_NODE", "ON_NODE"]
        assert list(map(variable, names)) == ["first secret", "€", "unset", "unset", "unset"]
        grid.wait("the follower has all lines", lambda: grid.log("follower").count("\n") == 2 * len(names))
        lines = [json.loads(line) for line in grid.log("follower").splitlines()]
        assert sorted((line["text"], line["agent"], line["release"]) for line in lines) == sorted(
            [(f"printed {name}", "", 1) for name in names]
            + [(f"logged {name}", f"{CART}/a", 1) for name in names]
        )
        assert follower.poll() is None

        secret.write_text("second secret")
        grid.wait("the workers have the new secret", lambda: variable("PAYMENT_KEY") == "second secret")
        assert grid.metrics("node-1")['afdg_worker_memory_bytes{app="shop",release="1"}'] > 0
        stored = [
            file for name in grid.commands for file in (grid.folder / name).rglob("*") if file.is_file()
        ]
        assert not [file for file in stored if file.name in {".env", "shop.key"}]


def test_nodes_run_only_what_a_trusted_key_has_signed(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app, keys = App(grid, scratch / "shop"), grid.folder / "deploy_keys"
    trusted, strange = keys.read_text(), scratch / "strange.key"
    subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", strange], check=True)
    grid.configure("node-3", deploy_keys=None)
    with grid:
        app.refused(saying="node-3: deployments are off, because the node lacks the setting 'deploy_keys'")
        grid.kill("node-3")
        grid.configure("node-3", deploy_keys="deploy_keys")
        grid.start_and_wait("node-3")
        grid.fails("deploy", app.folder, "--key", strange, saying="no key for shop in the node's")
        app.configure(workers=8)
        app.refused(saying="the node's 'app_memory_mib' is 2048")
        app.configure(workers=1)
        app.deploy()

        keys.write_text(trusted.replace(" * ", " bank.* "))
        grid.wait("the workers have ended", lambda: not any(descendants(grid, node) for node in NODES))
        grid.wait("the status has it", lambda: "does not allow this key the type" in str(grid.status()))
        grid.fails("call", f"{CART}/a", "Add", "--timeout=2s", saying="release 1 of shop can't run")
        keys.write_text(f"\ufeff# CI\r\n\r\n{trusted}")
        grid.repeat("call", f"{CART}/a", "Add")
        assert grid.json("call", f"{CART}/a", "Get")["value"] == "1"


def test_a_rule_lets_a_caller_deploy_one_app_and_nothing_else(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    tokens = {}
    for name in ["admin", "ci", "other", "observer"]:
        [_, tokens[name], _, _, line] = subprocess.check_output([afdg, "token", name], text=True).splitlines()
        with (grid.folder / "tokens").open("a") as file:
            print(line, file=file)
    admin, ci, other, observer = (f"--token={token}" for token in tokens.values())
    with grid:
        assert ask_console(grid, "Apps/ListApps") == {"apps": []}
        for rule in ["admin admin", "ci deploy shop", "other deploy bank*", "observer observe"]:
            grid.output("rule", "add", *f"token:{rule}".split(), REASON, admin)
        for token in [other, observer]:
            app.refused(token, saying="no access rule allows you to deploy this app")
        app.deploy(ci)
        app.deploy(ci, edition=2)
        for token, count in [(ci, 1), (observer, 1), (other, 0)]:
            assert len(grid.lines("app", "list", token)) == count
            assert [grid.run("app", verb, "shop", token) for verb in ["releases", "logs"]] == 2 * [count == 1]
        for verb in [["rollback", "shop"], ["retire", "shop", "1"], ["remove", "shop"]]:
            grid.fails("app", *verb, REASON, observer, saying="no access rule")
        for command in [["status"], ["agent", "logs"]]:
            grid.fails(*command, ci, saying="no access rule")
        assert not grid.run("call", f"{CART}/a", "Get", ci)
        assert grid.json("app", "rollback", "shop", ci)["release"] == 1
        assert grid.json("audit", "list", admin)[0]["actor"] == "token:ci"


@pytest.mark.release
def test_a_restored_grid_serves_calls_without_a_deployment(afdg: Path, scratch: Path) -> None:
    grid, backups = create_grid(afdg), scratch / "backups"
    app = App(grid, scratch / "shop")
    with grid:
        app.deploy()
        waiting = app.begin_checkout("a")
        assert app.deploy(edition=2) and app.editions() == {2}
        grid.output("type", "limit", CART, "mailbox_messages_max=77", REASON)
        grid.output("backup", "create", backups)
    with Grid(afdg, tls=False) as plain:
        plain.fails("restore", backups, REASON, saying="can't run the backup's app shop")
    restored = create_grid(afdg, regions=2)
    app.trust(restored)
    with restored:
        restored.output("restore", backups, REASON)
        assert app.editions() == {2}
        assert app.client().call(f"{CART}/probe-0", "Get").value == 2
        assert app.finish_checkout("a", waiting) == 1
        assert "77" in restored.output("type", "describe", CART)
        assert app.deploy()["state"] == "unchanged"
        assert (restored.json("app", "rollback", "shop")["release"], app.editions()) == (1, {1})
        check_nothing_is_left(restored)


def test_an_app_adopts_a_type_of_the_nodes_own_files(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg, f"--worker={scratch / 'image/editions.py'}")
    image = App(grid, scratch / "image")
    app = App(grid, scratch / "shop")
    app.set_edition(2)
    with grid:
        waiting = image.begin_checkout("a")
        app.refused(saying="give --adopt to move the type into the app")
        client = app.client()
        load = Load(2, lambda lane, _: client.call(f"{CART}/lane-{lane}", "Add"), pause_seconds=0.01)
        with load.running():
            assert (app.deploy("--adopt")["release"], app.editions()) == (2, {2})
            load.wait_for_progress()
        assert [client.call(f"{CART}/lane-{lane}", "Get").value for lane in range(2)] == load.counts
        assert app.finish_checkout("a", waiting) == 1
        app.edit(app.file, {"    # The end.\n": NEW_METHOD})
        app.write_proto()
        app.deploy(edition=3)
        # The registration of a node must not bring back its own description of the type.
        grid.kill("node-1")
        grid.start_and_wait("node-1")
        grid.output("call", f"{CART}/a", "Reset")
        assert app.editions() == {3}
        warning = " ".join(grid.execute("app", "remove", "shop", REASON).stderr.split())
        assert f"the nodes' own code has {CART} too" in warning
        assert app.editions() == {1}


def test_credentials_get_into_no_release_and_no_image(afdg: Path, scratch: Path) -> None:
    grid = create_grid(afdg)
    app = App(grid, scratch / "shop")
    subprocess.run([afdg, "new", scratch / "new", "--path", ROOT], check=True, capture_output=True)
    subprocess.run(["git", "init", "--quiet", app.folder], check=True)
    (app.folder / ".git/info/exclude").write_text("notes.txt\n")
    credentials = [".env.production", ".env-prod", ".dev.vars", "id_ed25519", "server.pem"]
    for name in [*credentials, "notes.txt", "prices.txt"]:
        (app.folder / name).write_text("text")
    with grid:
        app.deploy()
        deployed = {path.name for path in (grid.folder / NODES[0] / "apps").rglob("*")}
    assert "prices.txt" in deployed and deployed.isdisjoint([*credentials, "notes.txt"]), deployed
    for file in [".dockerignore", ".gitignore"]:
        patterns = (scratch / "new" / file).read_text().replace("**/", "").split()
        assert all(any(fnmatch(name, pattern) for pattern in patterns) for name in credentials), patterns
