"""Imitates a payment provider. `POST /pay/ORDER` stands for the customer, who pays."""

import hmac
import json
import os
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

WEBHOOK = "http://127.0.0.1:7470/http/payment.v1.Webhook/Receive/main"


class Provider(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        print(self.path, request.decode(), flush=True)
        if self.path.startswith("/pay/"):
            order = self.path.removeprefix("/pay/")
            body = json.dumps({"order": order, "payment": f"p-{order}"}).encode()
            signature = hmac.new(os.environ["WEBHOOK_SECRET"].encode(), body, "sha256").hexdigest()
            headers = {"Content-Type": "application/json", "X-Signature": signature}
            urllib.request.urlopen(urllib.request.Request(WEBHOOK, body, headers)).close()
        self.send_response(204)
        self.end_headers()


ThreadingHTTPServer(("127.0.0.1", 8100), Provider).serve_forever()
