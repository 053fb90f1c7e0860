"""Both clients against a server that fails as a test tells it to."""

import asyncio
import base64
import contextlib
import inspect
import json
import socket
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from agents import Tally

import afdg

ADD = Tally.at("ann").add(1)
OK = (200, '{"value":"7"}')
BREAK = "break"
HANG = "hang"


def error(status, code, reason, *, domain="afdg", retry_info=None, **metadata):
    details = [
        {"type": "google.rpc.ErrorInfo", "debug": {"reason": reason, "domain": domain, "metadata": metadata}}
    ]
    if retry_info:
        value = base64.b64encode(retry_info).decode().rstrip("=")
        details.append({"type": "google.rpc.RetryInfo", "value": value})
    return status, json.dumps({"code": code, "message": "text", "details": details})


class Handler(BaseHTTPRequestHandler):
    """Gives the server's next answer. A list is the chunks of a stream, which then breaks."""

    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.requests.append({**self.headers, "port": self.client_address[1]})
        answer = self.server.answers.pop(0)
        self.close_connection = not isinstance(answer, tuple)
        if answer == HANG:
            self.rfile.read()
        elif isinstance(answer, list):
            head = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n"
            self.wfile.write((head + "".join(f"{len(chunk):x}\r\n{chunk}\r\n" for chunk in answer)).encode())
        elif answer != BREAK:
            status, body = answer
            self.wfile.write(f"HTTP/1.1 {status} X\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())

    do_GET = do_POST


@contextlib.contextmanager
def serving(*answers, tls=None):
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.answers, server.requests = list(answers), []
        server.url = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.005,)).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture(params=[afdg.Client, afdg.AsyncClient])
def use(request):
    """Returns the results of actions on one client. A stream's result is the list of its messages."""

    async def result_of(result):
        if isinstance(result, afdg.AsyncStream):
            return [message async for message in result]
        if isinstance(result, afdg.Stream):
            return list(result)
        return await result if inspect.isawaitable(result) else result

    async def use(endpoints, actions, options):
        client = request.param(endpoints, **options)
        try:
            return [await result_of(action(client)) for action in actions]
        finally:
            await result_of(client.close())

    return lambda endpoints, *actions, **options: asyncio.run(use(endpoints, actions, options))


@pytest.fixture
def closed_port():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{unused.getsockname()[1]}"


def add(client):
    return client.call(ADD)


def failure(use, *arguments, **options):
    with pytest.raises(afdg.CallError) as raised:
        use(*arguments, **options)
    return raised.value


def test_all_attempts_have_one_key_and_the_next_call_has_another_on_the_same_connection(use):
    answers = [BREAK, (502, "<html>"), error(503, "unavailable", "NO_LEADER"), OK, OK]
    with serving(*answers) as server:
        assert use(server.url, add, add) == [7, 7]
    keys = [request["afdg-idempotency-key"] for request in server.requests]
    assert len(set(keys[:4])) == 1 and keys[4] != keys[0]
    assert len({request["port"] for request in server.requests[1:]}) == 1
    limits = [int(request["connect-timeout-ms"]) for request in server.requests]
    assert 30_000 >= limits[0] > limits[3]


def test_a_refusal_is_not_retried_whatever_its_reason(use):
    with serving(BREAK, error(503, "unavailable", "NO_LEADER", domain="test.v1.Tally")) as server:
        raised = failure(use, server.url, add)
    assert (type(raised), raised.is_outcome_unknown) == (afdg.Refused, False)


def test_a_server_that_is_no_http_port_of_a_grid_is_not_retried(use):
    with serving((505, "gRPC only"), (200, "<html>")) as server:
        assert "use the extension's HTTP port" in failure(use, server.url, add).message
        assert "<html>" in failure(use, server.url, lambda client: client.send(ADD)).message


def test_a_delay_beyond_the_deadline_ends_the_call_and_an_unknown_outcome_is_kept(use):
    a_minute = bytes([0x0A, 2, 0x08, 60])
    with serving(BREAK, error(429, "resource_exhausted", "OVERLOADED", retry_info=a_minute)) as server:
        raised = failure(use, server.url, add)
    assert (raised.reason, raised.is_outcome_unknown) == ("OVERLOADED", True)
    assert raised.idempotency_key == server.requests[0]["afdg-idempotency-key"]


def test_a_silent_server_leaves_the_outcome_unknown(use):
    with serving(HANG) as server:
        raised = failure(use, server.url, add, timeout=0.1)
    assert (raised.reason, raised.is_outcome_unknown) == ("DEADLINE_OUTCOME_UNKNOWN", True)


@pytest.mark.parametrize(
    "answer",
    [
        error(409, "aborted", "TURN_ABANDONED"),
        error(400, "failed_precondition", "ID_EXPIRED"),
        error(500, "internal", "INTERNAL"),
        error(500, "internal", "HANDLER_PANICKED", changed_others="true"),
        (200, '{"value":"no number"}'),
    ],
)
def test_a_final_error_that_may_follow_an_effect_leaves_the_outcome_unknown(use, answer):
    with serving(answer) as server:
        raised = failure(use, server.url, add)
    [request] = server.requests
    assert (raised.is_outcome_unknown, raised.idempotency_key) == (True, request["afdg-idempotency-key"])


def test_a_failed_attach_leaves_the_outcome_of_its_message_unknown(use, closed_port):
    def attach(client):
        return client.attach(Tally.at("ann").add, idempotency_key="gift")

    refusal = error(400, "failed_precondition", "SHORT", domain="test.v1.Tally")
    with serving(error(403, "permission_denied", "ACCESS_DENIED"), refusal) as server:
        errors = [failure(use, server.url, attach), failure(use, server.url, attach)]
    errors.append(failure(use, closed_port, attach, timeout=0.1))
    assert [raised.is_outcome_unknown for raised in errors] == [True, False, True]
    assert {raised.idempotency_key for raised in errors} == {"gift"}


def test_an_unreachable_endpoint_has_no_effect_and_the_next_one_takes_over(use, closed_port):
    raised = failure(use, closed_port, add, timeout=0.1)
    assert (raised.reason, raised.is_outcome_unknown) == ("UNREACHABLE", False)
    with serving(OK) as server:
        assert use([closed_port, server.url], add) == [7]


def test_a_broken_stream_continues_at_its_last_whole_message(use):
    first = ["retry: 1000\n\n:\n\nid: a\nda", 'ta: {"value":"1"}\n', '\nid: b\ndata: {"val']
    draining = [f": {error(503, 'unavailable', 'DRAINING')[1]}\nretry: 1000\n\n"]
    last = ['id: b\ndata: {"value":"2"}\n\nevent: end\nid: the end\ndata: {}\n\n']
    with serving(first, draining, error(503, "unavailable", "NO_LEADER"), last) as server:
        assert use(server.url, lambda client: client.follow(Tally.at("ann").watch(2))) == [[1, 2]]
    assert [request.get("afdg-cursor") for request in server.requests] == [None, "a", "a", "a"]


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    file = tmp_path_factory.mktemp("tls") / "both.pem"
    command = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -subj /CN=test"
    command += " -addext subjectAltName=IP:127.0.0.1 -keyout - -out -"
    file.write_bytes(subprocess.run(command.split(), check=True, capture_output=True).stdout)
    return file


def test_tls_verifies_the_server_and_each_attempt_gets_the_current_token(use, certificate):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate)
    tokens = iter(["\ufefffirst\r\n", "second"])
    with serving(BREAK, OK, tls=tls) as server:
        assert "certificate verify failed" in failure(use, server.url, add).message
        trusting = ssl.create_default_context(cafile=certificate)
        assert use(server.url, add, tls=trusting, token=lambda: next(tokens)) == [7]
    assert [request["authorization"] for request in server.requests] == ["Bearer first", "Bearer second"]


def test_bad_settings_are_refused_before_anything_is_sent(closed_port):
    for endpoints, options, text in [
        ([], {}, "at least one endpoint"),
        ("ftp://grid.invalid", {}, "has the form http://HOST:PORT"),
        ("http://grid.invalid", {"token": "secret"}, "unencrypted"),
        (closed_port, {"metadata": {"a": "b\r\nc: d"}}, "must be printable ASCII"),
    ]:
        with pytest.raises(ValueError, match=text):
            afdg.Client(endpoints, **options)
    with pytest.raises(TypeError, match="pass the call to 'follow'"):
        afdg.Client(closed_port).call(Tally.at("ann").watch(1))
