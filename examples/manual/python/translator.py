import afdg


async def ask_model(text: str) -> str:
    return text.upper()  # In place of a request to the provider.


@afdg.agent("translator.v1.Translator")
class Translator(afdg.Agent):
    @afdg.method
    async def translate(self, customer: str, text: str) -> str:
        return await self.ctx.run("ask", lambda: ask_model(text), limit=f"model/{customer}", attempts=3)
