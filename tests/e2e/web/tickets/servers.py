"""The servers beside the grid: a payment provider, and the server of the page."""

import contextlib
import json
from http import HTTPStatus
from http.server import SimpleHTTPRequestHandler
from typing import Any

from support.servers import QuietHandler, serve
from support.tools import ROOT


class Provider:
    """Charges once for each idempotency key."""

    def __init__(self) -> None:
        # The idempotency key and the webhook of each request.
        self._requests: list[tuple[str, str]] = []

    def serve(self) -> contextlib.AbstractContextManager[str]:
        requests = self._requests

        class Handler(QuietHandler):
            def do_POST(self) -> None:
                charge = json.loads(self.rfile.read(int(self.headers["content-length"])))
                requests.append((self.headers["idempotency-key"], charge["webhook"]))
                self.send_response(HTTPStatus.CREATED)
                self.end_headers()

        return serve(Handler)

    def count_requests(self) -> int:
        return len(self._requests)

    def count_charges(self) -> int:
        """Also checks that a repeated request had the same webhook, and that no two charges share one."""
        charges = set(self._requests)
        assert len({key for key, _ in charges}) == len({url for _, url in charges}) == len(charges), charges
        return len(charges)

    def last_webhook(self) -> str:
        return self._requests[-1][1]


def serve_page() -> contextlib.AbstractContextManager[str]:
    class Handler(QuietHandler, SimpleHTTPRequestHandler):
        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments, directory=str(ROOT / "examples/tickets/page"))

    return serve(Handler)
