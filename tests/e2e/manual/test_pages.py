"""The examples of the guides and of the pages on features do what their pages show, in each language."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from playwright.sync_api import expect

from manual import quotes
from manual.reader import ENDINGS, Reader, Step
from support.tools import ROOT

GUIDES = ROOT / "docs/guides"
# These have tests of their own.
LIVE_PAGE, ASSISTANT = GUIDES / "live-page.md", GUIDES / "assistant.md"
# The pages on features, apart from the introductions to one language.
FEATURES = {*ROOT.glob("docs/agents/*.md"), ROOT / "docs/topics/subscriptions.md"} - {
    ROOT / f"docs/agents/{name}.md" for name in ["python", "typescript", "writing"]
}


def quoted(page):
    return {quote["name"] for quote in quotes.QUOTE.finditer(page.read_text())}


def languages_of(page):
    return [one for one, ending in ENDINGS.items() if any(name.endswith(ending) for name in quoted(page))]


def case(language, *values, name=None):
    """Each case starts a grid, so every change runs only Python's. The compilers check the others."""
    marks = [] if language == "python" else [pytest.mark.release]
    return pytest.param(*values, language, id=f"{name}-{language}" if name else language, marks=marks)


def test_the_pages_quote_each_example_as_it_is():
    stale = [page.name for page in quotes.pages() if page.read_text() != quotes.updated(page)]
    assert not stale, "run `tests/e2e/run --python -m manual.quotes`"
    files = {
        file.name
        for ending, (folder, _) in quotes.FOLDERS.items()
        for file in (quotes.EXAMPLES / folder).glob(f"*{ending}")
    }
    assert files - {"lib.rs", "main.rs"} == {name for page in quotes.pages() for name in quoted(page)}


def test_each_feature_has_an_example_in_each_language():
    for page in FEATURES:
        assert languages_of(page) == list(ENDINGS) and "```console" in page.read_text(), page


def test_a_wrong_output_is_noticed():
    step = Step("afdg call", '{"value": "1"}\nsince 2027-01-03T14:09:18Z ...\n')
    assert step.matches('{\n  "value": "1"\n}\nsince 2030-12-31T00:00:00Z or so\n')
    assert not step.matches('{"value": "11"}\nsince 2030-12-31T00:00:00Z')
    assert not Step("afdg call", "").matches("{}")


@pytest.mark.parametrize(
    ("page", "language"),
    [
        case(language, page, name=page.stem)
        for page in quotes.pages()
        if "```console" in page.read_text() and page not in [LIVE_PAGE, ASSISTANT]
        for language in languages_of(page)
        # Its only command for Rust is `cargo test`, which `cargo test --workspace` covers.
        if (page.stem, language) != ("testing", "rust")
    ],
)
def test_a_page(afdg, scratch, page, language):
    Reader(afdg, scratch, language).follow(page)


@pytest.mark.parametrize("language", [case(language) for language in languages_of(LIVE_PAGE)])
def test_the_live_page(afdg, scratch, chromium, language):
    reader = Reader(afdg, scratch / "project", language)
    reader.follow(LIVE_PAGE)
    voter, watcher = tabs = chromium.new_page(), chromium.new_page()
    for tab in tabs:
        tab.goto(f"http://{reader.host}:8000/poll.html")
        expect(tab.get_by_role("button")).to_have_text(["pizza: 0", "salad: 0", "sushi: 1"], timeout=60_000)
    voter.get_by_role("button", name="pizza").click()
    expect(watcher.get_by_role("button").first).to_have_text("pizza: 1", timeout=60_000)
    reader.stop_grid()
    expect(watcher.get_by_role("status")).to_have_text("The connection is lost.", timeout=60_000)


class Model(BaseHTTPRequestHandler):
    """Answers nonsense once, and makes one mistake in its use of the tool."""

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append(request["messages"])
        last = request["messages"][-1]["content"]
        message = {"role": "assistant", "content": "I have added it to your list."}
        if last != "added":
            arguments = '{"task": "buy milk"}' if last.startswith("error") else '{"task": '
            call = {"id": "1", "type": "function", "function": {"name": "add_task", "arguments": arguments}}
            message = {"role": "assistant", "tool_calls": [call]}
        if len(self.server.requests) == 1:
            message["tool_calls"] = [{}]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"choices": [{"message": message}]}).encode())


@pytest.mark.parametrize("language", [case(language) for language in languages_of(ASSISTANT)])
def test_the_assistant(afdg, scratch, language):
    reader = Reader(afdg, scratch, language)
    with HTTPServer((reader.host, 8080), Model) as model:
        model.requests = []
        threading.Thread(target=model.serve_forever, daemon=True).start()
        try:
            reader.follow(ASSISTANT)
            assert len(model.requests) == 4, "the repeated question has not reached the model"
            reader.take(Step("""afdg call assistant.v1.Assistant/ann Ask '{"text":"Again."}'""", "..."))
            assert [message["role"] for message in model.requests[4]] == ["user", "assistant", "user"]
        finally:
            model.shutdown()
