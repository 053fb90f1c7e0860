import hmac
import os

import afdg


@afdg.agent("repository.v1.Repository")
class Repository(afdg.Agent):
    events = afdg.Value(int, default=0)

    @afdg.method(http=afdg.Http(headers=["x-hub-signature-256"], id_header="x-github-delivery"))
    async def github(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        digest = hmac.new(os.environ["GITHUB_SECRET"].encode(), request.body, "sha256").hexdigest()
        given = request.headers.get("x-hub-signature-256", "")
        if not hmac.compare_digest(given.encode(), f"sha256={digest}".encode()):
            raise afdg.Refused("BAD_SIGNATURE", "the signature is wrong", code=afdg.Code.PERMISSION_DENIED)
        events = await self.events.get() + 1
        self.events.set(events)
        return afdg.HttpResponse(body=f"event {events}".encode())
