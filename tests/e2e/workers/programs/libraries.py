"""An agent that uses numpy, pydantic and httpx."""

import afdg
import httpx
import numpy
import pydantic

# Creating a client loads modules and certificates, which would block the other actions.
CLIENT = httpx.AsyncClient(trust_env=False, timeout=None)


class Sample(pydantic.BaseModel):
    weight: float = pydantic.Field(gt=0)
    reading: float


class Summary(pydantic.BaseModel):
    count: int
    mean: float


@afdg.agent("python.v1.Sensor")
class Sensor(afdg.Agent):
    samples = afdg.List(Sample)

    @afdg.method
    async def measure(self, url: str, samples: list[Sample]) -> Summary:
        """Stores the samples and one from the URL. Returns the weighted mean of all stored samples."""

        async def download() -> Sample:
            return Sample.model_validate((await CLIENT.get(url)).json())

        for sample in [*samples, await self.ctx.run("download", download)]:
            self.samples.push(sample)
        stored = await self.samples.range()
        mean = numpy.average([one.reading for one in stored], weights=[one.weight for one in stored])
        return Summary(count=len(stored), mean=float(mean))
