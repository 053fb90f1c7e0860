"""An HTTP method that does what the end of its path says, or else echoes its request."""

import json

import afdg


@afdg.agent("python.v1.Hooks", release_while_waiting=True)
class Hooks(afdg.Agent):
    count = afdg.Value(int, default=0)

    @afdg.method(
        http=afdg.Http(headers=["X-Signature"], id_field="event.id", body_bytes_max=1000, wait_ms=30_000)
    )
    async def take(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        count = await self.count.get()
        match request.path.rpartition("/")[2]:
            case "count":
                pass
            case "act":
                count += await self.ctx.run("ten", lambda: 10)
            case "sleep":
                await self.ctx.sleep(0.05)
            case "later":
                self.count.set(count + 1)
                raise afdg.Refused("LATER", "it is too early", final=True)
            case _:
                seen = [request.method, request.path, request.query, request.headers, request.body.hex()]
                body = json.dumps([*seen, request.time_ms, self.ctx.claims("role")]).encode()
                return afdg.HttpResponse(207, {"X-Count": str(count)}, body)
        self.count.set(count + 1)
        return afdg.HttpResponse(body=str(count + 1).encode())


@afdg.agent("python.v1.Gate", send_retry_ms_max=200, send_attempts_max=1000)
class Gate(afdg.Agent):
    """Its HTTP method fails until `open` was called."""

    is_open = afdg.Value(bool, default=False)
    passed = afdg.Value(int, default=0)

    @afdg.method(http=afdg.Http(headers=["authorization"], id_header="x-id", wait_ms=200))
    async def enter(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        if request.query:
            return afdg.HttpResponse(302, {"location": request.query.replace("%0D%0A", "\r\n")})
        await self.ctx.call(Gate.at(f"{self.ctx.key}-counter").count())
        if not await self.is_open.get():
            raise afdg.Refused("CLOSED", "the gate is closed")
        return afdg.HttpResponse(body=request.headers["authorization"].encode())

    @afdg.method
    async def open(self) -> None:
        self.is_open.set(True)

    @afdg.method(read_only=True)
    async def get_is_open(self) -> bool:
        return await self.is_open.get()

    @afdg.method
    async def count(self) -> int:
        self.passed.set(await self.passed.get() + 1)
        return await self.passed.get()


@afdg.agent("python.v1.Switch")
class Switch(afdg.Agent):
    """Ignores a request for the state that it has. A change waits for the gate in its query."""

    state = afdg.Value(bytes, default=b"off")

    @afdg.method(http=afdg.Http(wait_ms=100))
    async def turn(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        if request.body and request.body != await self.state.get():
            self.state.set(request.body)
            while request.query and not await self.ctx.call(Gate.at(request.query).get_is_open()):
                await self.ctx.sleep(0.1)
        return afdg.HttpResponse(body=await self.state.get())
