"""Tests the chat agent against a mock model on loopback."""

import json
import os
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import chat
import pytest
from afdg import TestGrid
from chat import Chat, Message, Token

ANN = Chat.at("ann")
DONE = "[DONE]"


class Model(BaseHTTPRequestHandler):
    """Answers with the next of the server's `replies`: a list of events, or an HTTP status."""

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append({**body, "key": self.headers["Idempotency-Key"]})
        reply = self.server.replies.pop(0)
        self.send_response(reply if isinstance(reply, int) else 200)
        self.end_headers()
        for event in [] if isinstance(reply, int) else reply:
            data = event if event == DONE else json.dumps({"choices": [{"delta": event}]})
            self.wfile.write(f": keep-alive\r\n\r\ndata: {data}\r\n\r\n".encode())


@pytest.fixture
def model(monkeypatch):
    with HTTPServer(("127.0.0.1", 0), Model) as server:
        server.replies, server.requests = [], []
        monkeypatch.setenv("CHAT_MODEL_URL", f"http://127.0.0.1:{server.server_port}/v1")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        monkeypatch.delenv("CHAT_MODEL_TOKEN", raising=False)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.fixture
def grid():
    with TestGrid(Chat, twice=True) as grid:
        yield grid


def says(*pieces):
    return [{"role": "assistant", "content": ""}, *({"content": piece} for piece in pieces), DONE]


def asks_for(*calls):
    parts = []
    for index, (name, arguments) in enumerate(calls):
        parts.append({"index": index, "id": f"c{index}", "function": {"name": name}})
        parts += [{"index": index, "function": {"arguments": letter}} for letter in json.dumps(arguments)]
    return [*({"content": None, "tool_calls": [part]} for part in parts), DONE]


def test_watchers_get_the_tokens_and_learn_of_a_new_attempt(model, grid):
    model.replies = [says("Good", "bye")[:-1], says("Hel", "lo")]
    drafts = grid.follow(ANN.drafts())
    grid.call(ANN.say("Hello?"))
    assert drafts.fetch() == [Token(1, "Good", True), Token(1, "bye"), Token(1, "Hel", True), Token(1, "lo")]
    assert grid.items(ANN.messages)[1] == Message("assistant", "Hello")


def test_the_model_gets_the_conversation_and_watchers_get_each_message_once(model, grid):
    model.replies = [says("Hello, Ann."), says("Ann.")]
    watcher = grid.follow(ANN.watch())
    grid.call(ANN.say("I am Ann."))
    assert watcher.fetch() == [Message("user", "I am Ann."), Message("assistant", "Hello, Ann.")]
    grid.call(ANN.say("Who am I?"))
    assert [message.text for message in watcher.fetch()] == ["Who am I?", "Ann."]
    sent = [message["content"] for message in model.requests[1]["messages"]]
    assert sent == ["I am Ann.", "Hello, Ann.", "Who am I?"]


def test_the_model_gets_the_results_and_the_errors_of_its_tools(model, grid):
    model.replies = [asks_for(("roll_die", {"sides": 1}), ("fly", {})), says("You rolled 1.")]
    grid.call(ANN.say("Roll a die."))
    assert model.requests[1]["messages"][2:] == [
        {"role": "tool", "content": "1", "tool_call_id": "c0"},
        {"role": "tool", "content": "error: there is no tool fly", "tool_call_id": "c1"},
    ]
    assert grid.items(ANN.messages)[-1] == Message("assistant", "You rolled 1.")


def test_an_overloaded_model_is_asked_again_with_the_same_key(model, grid):
    model.replies = [503, says("Hello.")]
    grid.call(ANN.say("Hello?"))
    assert grid.items(ANN.messages)[-1].text == "Hello."
    assert model.requests[0]["key"] == model.requests[1]["key"]


def test_a_refusal_of_the_model_is_shown_and_not_retried(model, grid):
    model.replies = [401]
    grid.call(ANN.say("Hello?"))
    assert grid.items(ANN.messages)[-1] == Message("error", "the model has answered with the status 401")


def test_a_model_that_never_answers_is_stopped(model, grid):
    model.replies = [asks_for(("roll_die", {"sides": 6}))] * (chat.STEPS_MAX + 1)
    grid.call(ANN.say("Roll forever."))
    assert len(model.requests) == chat.STEPS_MAX
    assert grid.items(ANN.messages)[-1].role == "error"


def test_the_committed_proto_is_current():
    command = [os.environ.get("AFDG_PROGRAM", "afdg"), "proto", chat.__file__, "--check"]
    subprocess.run(command, env=os.environ | {"AFDG_PYTHON": sys.executable}, check=True)
