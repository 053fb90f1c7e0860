"""A development grid with the agents of all three languages, and the means to give them scripts."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import httpx
from connect_cases.ports import free_port

from support.grid import PEER_TOKEN
from support.tools import ROOT
from support.waiting import wait_for_ready_file

SOURCE = ROOT / "tests/conformance"
PROTO = "proto/conformance/v1/conformance.proto"
DECLARATIONS = {"--python": "declarations.py", "--typescript": "declarations.ts"}
LANGUAGES = ["rust", "python", "typescript"]
# Time limit for everything that a case waits for.
SECONDS_MAX = 60
# A timeout that never passes in a test.
LONG_MS = 600_000
# The messages of these errors come from the language or from its decoder.
OWN_WORDS = {"HANDLER_PANICKED", "ITEM_UNREADABLE", "ITEM_UNWRITABLE", "PROMISE_UNREADABLE", "ACTION_FAILED"}


def until(condition):
    """Returns the first true result of `condition`."""
    give_up = time.monotonic() + SECONDS_MAX
    while not (result := condition()):
        assert time.monotonic() < give_up, f"the condition is still {result!r} after {SECONDS_MAX} s"
        time.sleep(0.05)
    return result


def generate(afdg, flag):
    command = [afdg, "generate", flag, PROTO, "--proto", "proto"]
    return subprocess.run(command, cwd=SOURCE, check=True, stdout=subprocess.PIPE, text=True).stdout


class Suite:
    """Runs within a `with` block, on the data that the last block has left."""

    def __init__(self, afdg, python, node_modules, folder):
        self.afdg, self.python, self.folder = afdg, python, folder
        self.project = shutil.copytree(SOURCE, folder / "project")
        (self.project / "node_modules").symlink_to(node_modules)
        (self.project / "package.json").write_text('{"type": "module"}')
        self.letters = dict(zip(LANGUAGES, "ABC", strict=True))

    def __enter__(self):
        ready = self.folder / "ready.json"
        ready.unlink(missing_ok=True)
        command = [self.afdg.with_name("afdg-conformance"), "--dev", "--data", self.folder / "data"]
        command += ["--worker", self.project / "script.py", "--worker", self.project / "script.ts"]
        command += ["--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0", "--ready-file", ready]
        command += ["--nodes", "1", "--catalogs", "1", "--regions", "2", "--workers", "1"]
        env = {f"CONFORMANCE_{language.upper()}": letter for language, letter in self.letters.items()}
        env |= {"AFDG_PYTHON": str(self.python), "AFDG_PEER_TOKEN": PEER_TOKEN}
        with contextlib.ExitStack() as stack:
            process = stack.enter_context(running(command, env))
            self.ready = wait_for_ready_file(process, ready)
            self.http = stack.enter_context(http_client(self.ready["http"]))
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def rotate(self):
        """Gives each language the types of the previous one, from the next start on."""
        letters = list(self.letters.values())
        self.letters = dict(zip(LANGUAGES, [*letters[1:], letters[0]], strict=True))

    def admin(self, *arguments):
        command = [self.afdg, *arguments, "--endpoint", self.ready["endpoint"], "-o", "json"]
        output = subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout
        return [json.loads(line) for line in output.splitlines()]

    def add_extension(self, name):
        """Starts an extension that knows one token, and returns a client with that token."""
        lines = subprocess.run([self.afdg, "token", name], check=True, capture_output=True, text=True).stdout
        _, token, _, _, line = lines.splitlines()
        (self.folder / "tokens").write_text(f"{line}\n")
        settings = {
            "listen": "127.0.0.1:0",
            "http_listen": f"127.0.0.1:{free_port()}",
            "catalog": [server["address"] for server in self.ready["catalogs"]],
            "peer_token": PEER_TOKEN,
            "tokens": str(self.folder / "tokens"),
            "drain_delay_ms": 0,
        }
        file = self.folder / "extension.toml"
        file.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items()))
        self.stack.enter_context(running([self.afdg, "server", "extension", "--config", file], {}))
        client = http_client(f"http://{settings['http_listen']}", {"authorization": f"Bearer {token}"})
        self.stack.enter_context(client)

        def answers():
            with contextlib.suppress(httpx.ConnectError):
                return client.post("/conformance.v1.HoldingA/Read", json=script("any", [])).is_success

        until(answers)
        return client


@contextlib.contextmanager
def running(command, env):
    with subprocess.Popen(command, env=os.environ | env, stdin=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.terminate()


def http_client(url, headers=None):
    return httpx.Client(base_url=url, headers=headers, timeout=SECONDS_MAX, trust_env=False, verify=False)


def script(key, steps):
    return {"key": key, "steps": json.dumps(steps)}


class Case:
    """One case for one language. Its agents and files are its own."""

    def __init__(self, grid, name, language):
        self.grid, self.language, self.prefix = grid, language, f"{name}.{language}."
        # All errors that the case has seen, without ids and the names that depend on the language.
        self.errors = []

    def agent(self, name="main", kind="Holding", language=None):
        return Agent(self, kind + self.grid.letters[language or self.language], self.prefix + name)

    def file(self, name):
        return str(self.grid.folder / (self.prefix + name))

    def lines(self, name):
        with contextlib.suppress(FileNotFoundError), open(self.file(name)) as file:
            return [line[:-1] for line in file if line.endswith("\n")]
        return []

    def plan(self, name, *outcomes, attempts=1, timeout_ms=LONG_MS, after=None):
        """Returns the plan of an action."""
        plan = {"name": name, "file": self.file(name), "after": self.file(after or name)}
        return plan | {"outcomes": outcomes, "attempts": attempts, "timeout_ms": timeout_ms}

    def promise(self, name, typed=False):
        """Returns the step that creates a promise."""
        return ["promise", name, self.file(name), typed]

    def settle(self, name, route="", **body):
        """Waits until the promise exists, posts a body to it, and returns whether that has succeeded."""
        [promise] = until(lambda: self.lines(name))
        return self.grid.http.post(f"/promises/{promise}{route}", **body).is_success

    def note(self, value):
        """Notes the errors within a result, and returns the result."""
        if isinstance(value, list):
            for item in value:
                self.note(item)
        elif isinstance(value, dict) and "reason" in value:
            noted = value | {"message": None} if value["reason"] in OWN_WORDS else value
            text = json.dumps(noted, sort_keys=True).replace(self.prefix, "")
            text = re.sub(r"(?<=can't be stored: ).*(?=\. It goes on)", "CAUSE", text)
            text = re.sub(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "ID", text)
            self.errors.append(re.sub(r"(Holding|Releasing|Reentrant)[ABC]", r"\1", text))
        return value


@dataclass
class Agent:
    case: Case
    type: str
    key: str

    def __str__(self):
        return f"conformance.v1.{self.type}/{self.key}"

    def target(self, *steps, method="Run"):
        """Returns the receiver and the script, for the step of another script."""
        return [self.type, self.key, method, json.dumps(steps)]

    def post(self, method, body, route="", http=None, headers=None):
        url = f"{route}/conformance.v1.{self.type}/{method}"
        return (http or self.case.grid.http).post(url, json={"key": self.key} | body, headers=headers)

    def run(self, *steps, method="Run", **options):
        return self._results(self.post(method, script(self.key, steps), **options))

    def read(self, *steps):
        return self.run(*steps, method="Read")

    def start(self, *steps):
        """Runs a script in the background, and returns the future of its results."""
        pool = ThreadPoolExecutor(1)
        results = pool.submit(self.run, *steps)
        pool.shutdown(wait=False)
        return results

    def attach(self, message_id):
        return self._results(self.post("Run", {"messageId": message_id}, route="/attach"))

    def error(self, *steps, method="Run"):
        """Runs a script that must fail, and returns the error."""
        response = self.post(method, script(self.key, steps))
        assert response.is_error, response.text
        error = response.json()
        details = error["details"][0]["debug"]
        return self.case.note({"code": error["code"], "message": error["message"]} | details)

    def reason(self, *steps, method="Run"):
        return self.error(*steps, method=method)["reason"]

    def items(self, entity):
        return self.read(["range", entity, 0, 1000])[0]

    def _results(self, response):
        assert response.is_success, response.text
        return self.case.note(json.loads(response.json()["results"]))


def reasons(results):
    """Replaces each caught error with its reason."""
    return [result["reason"] if isinstance(result, dict) else result for result in results]
