"""An agent and its client, which use only what the release 141487df has. feed.ts has the same."""

import os

import afdg


@afdg.agent("python.v1.Feed")
class Feed(afdg.Agent):
    texts = afdg.List(str)

    @afdg.method
    async def add(self, text: str) -> None:
        if not text:
            raise afdg.Refused("EMPTY", "there is no text")
        self.texts.push(text)

    @afdg.method
    async def watch(self) -> afdg.Updates[str]:
        updates = await afdg.Updates.follow(self.texts)
        return updates.end() if await self.texts.len() == 3 else updates


def use(client: afdg.Client) -> None:
    feed = Feed.at("a")
    client.call(feed.add("one"))
    stream = client.follow(feed.watch())
    print(next(stream))
    client.send(feed.add("two"), idempotency_key="two")
    client.attach(feed.add, idempotency_key="two")
    client.call(feed.add("three"))
    print(*client.follow(feed.watch(), cursor=stream.cursor))
    for refused in [lambda: client.call(feed.add("")), lambda: next(client.follow(feed.watch(), cursor="9"))]:
        try:
            refused()
        except afdg.Refused as error:
            print(error.reason)


if __name__ == "__main__":
    use(afdg.Client(os.environ["GRID_URL"]))
