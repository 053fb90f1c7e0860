import json
import os
import urllib.request
from typing import Any

import afdg
import msgspec  # The package afdg installs it.

Message = dict[str, Any]

STEPS_MAX = 5
HISTORY_MAX = 40
PARAMETERS = {"type": "object", "properties": {"task": {"type": "string"}}, "required": ["task"]}
ADD_TASK = {"name": "add_task", "description": "Adds a task to the user's list.", "parameters": PARAMETERS}


class Function(msgspec.Struct):
    name: str
    arguments: str


class ToolCall(msgspec.Struct):
    id: str
    function: Function
    type: str = "function"


class Reply(msgspec.Struct):
    role: str
    content: str | None = None
    tool_calls: list[ToolCall] | None = None


class AddTask(msgspec.Struct):
    task: str


def ask_model(messages: list[Message]) -> Reply:
    tools = [{"type": "function", "function": ADD_TASK}]
    body = json.dumps({"model": os.environ["MODEL"], "messages": messages, "tools": tools}).encode()
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {os.environ['MODEL_TOKEN']}"}
    request = urllib.request.Request(f"{os.environ['MODEL_URL']}/chat/completions", body, headers)
    with urllib.request.urlopen(request, timeout=120) as response:
        return msgspec.convert(msgspec.json.decode(response.read())["choices"][0]["message"], Reply)


@afdg.agent("assistant.v1.Assistant")
class Assistant(afdg.Agent):
    history = afdg.List(Message)
    tasks = afdg.List(str)

    @afdg.method
    async def ask(self, text: str) -> str:
        question = {"role": "user", "content": text}
        messages = [*await self.history.range(-HISTORY_MAX), question]
        for step in range(STEPS_MAX):
            reply = await self.ctx.run(f"model-{step}", lambda: ask_model(messages), attempts=3, timeout=120)
            if not reply.tool_calls:
                answer = reply.content or ""
                self.history.push(question)
                self.history.push({"role": "assistant", "content": answer})
                return answer
            messages.append(msgspec.to_builtins(reply))
            for call in reply.tool_calls:
                result = self.use_tool(call.function)
                messages.append({"role": "tool", "tool_call_id": call.id, "content": result})
        raise afdg.Refused("NO_ANSWER", "the model has not come to an end", final=True)

    @afdg.method(read_only=True)
    async def get_tasks(self) -> list[str]:
        return await self.tasks.range()

    def use_tool(self, function: Function) -> str:
        """The model's mistakes are returned to the model, which can correct them."""
        if function.name != "add_task":
            return "error: there is no such tool"
        try:
            self.tasks.push(msgspec.json.decode(function.arguments, type=AddTask).task)
        except msgspec.MsgspecError as error:
            return f"error: {error}"
        return "added"
