"""A grid whose agents ask a language model in Rust, Python and TypeScript, and that model."""

import concurrent.futures
import contextlib
import json
import queue
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Self

import grpc

from support.grid import REASON
from support.servers import QuietHandler, serve
from support.waiting import SECONDS_MAX
from workers.flows import LANGUAGES, Flows

LIMIT = "openai/acme"


@dataclass
class Request:
    name: str
    began: float
    # The number of requests in progress at its beginning, including itself.
    at_once: int
    # The test puts the words of the answer here. `None` breaks the connection.
    words: queue.SimpleQueue[str | None]

    def say(self, *words: str | None) -> None:
        for word in words:
            self.words.put(word)


class Model:
    """Answers `GET /NAME` with the words that the test gives, and `GET /NAME?SECONDS` after that time.

    Like a real provider, it keeps working on a request whose client has gone.
    """

    def __init__(self) -> None:
        self.requests = list[Request]()
        self._running, self._lock = 0, threading.Lock()

    @contextlib.contextmanager
    def serve(self) -> Iterator[str]:
        model = self

        class Handler(QuietHandler):
            disable_nagle_algorithm = True

            def do_GET(self) -> None:
                for word in model._answer(self):
                    with contextlib.suppress(ConnectionError):
                        self.wfile.write(f"{word}\n".encode())

        with serve(Handler) as url:
            try:
                yield url
            finally:
                for request in self.requests:
                    request.say(None)

    def of(self, name: str) -> list[Request]:
        return [request for request in self.requests if request.name == name]

    def _answer(self, handler: QuietHandler) -> Iterator[str]:
        name, _, seconds = handler.path[1:].partition("?")
        with self._lock:
            self._running += 1
            self.requests.append(
                request := Request(name, time.monotonic(), self._running, queue.SimpleQueue())
            )
        yield "HTTP/1.0 200 OK\r\n\r"
        if seconds:
            time.sleep(float(seconds))
            request.say("done", "END")
        while (word := request.words.get()) not in ["END", None]:
            yield str(word)
        with self._lock:
            self._running -= 1
        if word:
            yield word


class Writers(Flows):
    PROGRAMS = ("writers.py", "writers.ts")
    KIND = "Writer"

    @contextlib.contextmanager
    def running(self) -> Iterator[Self]:
        self.model = Model()
        with super().running(), self.model.serve() as self.url:
            yield self

    def writer(self, language: str) -> "Writer":
        return Writer(self, language, f"key{next(self._numbers)}")

    def writers(self, count: int = len(LANGUAGES)) -> list["Writer"]:
        """Returns new agents, in turn of each language."""
        return [self.writer(LANGUAGES[number % len(LANGUAGES)]) for number in range(count)]

    def set_limit(self, *flags: str) -> None:
        self.grid.repeat("limit", "set", LIMIT, *flags, REASON)

    def until_limit_has(self, running: int, waiting: int) -> Any:
        counts = {"running": running, "waiting": waiting}
        return self.grid.answer("limit", "describe", LIMIT, until=lambda it: counts.items() <= it.items())


class Writer:
    def __init__(self, all_: Writers, language: str, key: str) -> None:
        self.name, self.key, self._all = f"{language}.v1.Writer/{key}", key, all_

    def write(self, seconds: float | str = "", **fields: Any) -> str:
        url = f"{self._all.url}/{self.key}?{seconds}"
        return str(self._all.client.call_with_retries(self.name, "Write", url=url, **fields).value)

    def start(self, seconds: float | str = "", **fields: Any) -> concurrent.futures.Future[str]:
        return self._all.pool.submit(self.write, seconds, until=self._all.ended, **fields)

    def send(self, seconds: float | str = "") -> None:
        request = {"url": f"{self._all.url}/{self.key}?{seconds}", "limit": LIMIT}
        self._all.grid.output("send", self.name, "Write", json.dumps(request))

    def request(self, number: int = 1) -> Request:
        """Waits until the model has got this many requests from the agent, and returns the last of them."""
        self._all.grid.wait(f"{self.name} asks", lambda: len(self._all.model.of(self.key)) >= number)
        return self._all.model.of(self.key)[number - 1]

    def until_wait_is_shown(self) -> None:
        """Waits until the timeline of the agent's only message shows its wait for the limit."""
        grid = self._all.grid
        [message] = grid.lines("message", "list", "--agent", self.name)
        grid.repeat("message", "describe", message["message_id"], until=lambda text: LIMIT in text)

    def watch(self, cursor: str = "") -> "Watcher":
        return Watcher(lambda: self._all.client.stream(self.name, "Watch", cursor=cursor))


class Watcher:
    """Reads a stream in a thread."""

    def __init__(self, open_stream: Callable[[], Any]) -> None:
        self.cursor, self._tokens = "", queue.SimpleQueue[Any]()
        self._open, self._stream = open_stream, open_stream()
        threading.Thread(target=self._read, daemon=True).start()

    def take(self, count: int) -> str:
        """Returns the next tokens. A `*` marks the first one of each attempt."""
        words = []
        for _ in range(count):
            if isinstance(token := self._tokens.get(timeout=SECONDS_MAX), Exception):
                raise token
            words.append("*" * token.is_first + token.text)
            self.cursor = token.cursor
        return " ".join(words)

    def close(self) -> None:
        self._stream.cancel()

    def _read(self) -> None:
        while True:
            try:
                for token in self._stream:
                    self._tokens.put(token)
                return
            except grpc.RpcError as error:
                # On a busy machine, a first page of many chunks can take longer than the extension waits.
                if "the stream has not begun" not in str(error):
                    self._tokens.put(error)
                    return
                self._stream = self._open()
