"""Stands for a schema registry: the part of Confluent's API that serializers and AFDG use."""

import base64
import contextlib
import json
from urllib.parse import unquote, urlsplit

from support.servers import QuietHandler, serve

USER, PASSWORD = "ann", "s3cret/+"


class Registry:
    def __init__(self):
        # The id of a schema is its index plus 1.
        self.schemas = []
        self.subjects = {}
        self.is_down = False

    @contextlib.contextmanager
    def running(self, tls=None):
        registry = self

        class Handler(QuietHandler):
            def do_GET(self, body=None):
                expected = f"Basic {base64.b64encode(f'{USER}:{PASSWORD}'.encode()).decode()}"
                if registry.is_down:
                    status, answer = 503, "an outage"
                elif self.headers["Authorization"] != expected:
                    status, answer = 401, {"error_code": 401, "message": "Unauthorized"}
                else:
                    status, answer = registry.answer(urlsplit(self.path).path, body)
                content = json.dumps(answer).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(content)))
                self.end_headers()
                self.wfile.write(content)

            def do_POST(self):
                self.do_GET(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))

        with serve(Handler, tls) as self.plain_url:
            self.url = self.plain_url.replace("//", f"//{USER}:{PASSWORD}@")
            yield self

    def answer(self, path, body):
        match [unquote(part) for part in path.split("/")[1:]]:
            case ["schemas", "ids", number] if 0 < int(number) <= len(self.schemas):
                return 200, self.schemas[int(number) - 1]
            case ["schemas", "ids", _]:
                return 404, {"error_code": 40403, "message": "Schema not found"}
            case ["subjects", subject] | ["subjects", subject, "versions"] if body:
                return 200, self.register(subject, body)
            case ["subjects", subject, "versions", version] if subject in self.subjects:
                return 200, self.subjects[subject][int(version) - 1]
        return 404, {"error_code": 404, "message": "HTTP 404 Not Found"}

    def register(self, subject, body):
        schema = {name: body[name] for name in ["schema", "schemaType", "references"] if body.get(name)}
        if schema.get("schemaType") == "AVRO":
            del schema["schemaType"]
        if schema not in self.schemas:
            self.schemas.append(schema)
        number, versions = self.schemas.index(schema) + 1, self.subjects.setdefault(subject, [])
        if all(version["id"] != number for version in versions):
            versions.append(schema | {"id": number, "subject": subject, "version": len(versions) + 1})
        return next(version for version in versions if version["id"] == number)
