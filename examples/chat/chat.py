"""A chat agent that keeps its conversation, calls a language model and tools, and streams its answers."""

import asyncio
import json
import os
import secrets
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Literal
from zoneinfo import ZoneInfo

import afdg

MODEL_SECONDS_MAX = 120
# Requests to the model for one answer. A model can ask for tools without end.
STEPS_MAX = 8
# The model gets only the newest messages.
CONTEXT_MESSAGES_MAX = 40


@dataclass
class ToolCall:
    id: str
    name: str
    arguments: str


@dataclass
class Message:
    """One entry of a conversation. An `error` says why there is no answer."""

    role: Literal["user", "assistant", "tool", "error"]
    text: str
    tool_calls: list[ToolCall] = field(default_factory=list)
    tool_call_id: str = ""


@dataclass
class Token:
    """A piece of the message with this index, while the model writes it."""

    index: int
    text: str
    #: The model begins this message, perhaps for the second time. Discard its earlier pieces.
    is_first: bool = False


@afdg.agent("chat.v1.Chat")
class Chat(afdg.Agent):
    """One conversation."""

    messages = afdg.List(Message)
    tokens = afdg.Output(Token)

    @afdg.method
    async def say(self, text: str) -> None:
        """Adds the user's message. The answer appears in `Drafts`, and then in `Watch`."""
        if not text.strip():
            raise afdg.Refused("TEXT_EMPTY", "say something", code=afdg.Code.INVALID_ARGUMENT)
        self.messages.push(Message("user", text))
        self.ctx.send(Chat.at(self.ctx.key).step(1))

    @afdg.method
    async def step(self, number: int) -> None:
        """Asks the model once, and runs its tools. Each step is a turn, so watchers see it when it ends."""
        history = await self.messages.range(-CONTEXT_MESSAGES_MAX)
        # The step for an earlier message may have answered this one, too.
        if not history or history[-1].role in ("assistant", "error"):
            return
        if number > STEPS_MAX:
            self.messages.push(Message("error", f"the model has not answered within {STEPS_MAX} steps"))
            return
        index = await self.messages.len()
        try:
            reply = await self.ctx.run(
                "model",
                lambda key: ask_model(history, key, lambda text: self.tokens.emit(Token(index, text))),
                returns=Message,
                attempts=3,
                timeout=MODEL_SECONDS_MAX,
                limit=os.environ.get("CHAT_MODEL_LIMIT") or None,
            )
        except afdg.Refused as error:
            self.messages.push(Message("error", error.message))
            return
        self.messages.push(reply)
        for result in await asyncio.gather(*(self.use_tool(*call) for call in enumerate(reply.tool_calls))):
            self.messages.push(result)
        if reply.tool_calls:
            self.ctx.send(Chat.at(self.ctx.key).step(number + 1))

    @afdg.method
    async def watch(self) -> afdg.Updates[Message]:
        """Streams the conversation from its beginning, or after the client's cursor."""
        return await afdg.Updates.follow(self.messages)

    @afdg.method
    async def drafts(self) -> afdg.Updates[Token]:
        """Streams the model's tokens as it writes them. The message in `Watch` then replaces them."""
        return await afdg.Updates.follow(
            self.tokens, lambda chunk: replace(chunk.value, is_first=chunk.is_first)
        )

    async def use_tool(self, index: int, call: ToolCall) -> Message:
        try:
            text = await self.ctx.run(f"tool-{index}", lambda: run_tool(call), timeout=10)
        except afdg.Refused as error:
            # The model can often correct its mistake.
            text = f"error: {error.message}"
        return Message("tool", text, tool_call_id=call.id)


def current_time(zone: str) -> str:
    """Returns the current time in a time zone, such as Europe/Berlin."""
    return datetime.now(ZoneInfo(zone)).isoformat(timespec="seconds")


def roll_die(sides: int) -> str:
    """Rolls a die with this many sides."""
    return str(1 + secrets.randbelow(sides))


# Each tool, with the JSON types of its parameters.
TOOLS: dict[str, tuple[Callable[..., str], dict[str, str]]] = {
    "current_time": (current_time, {"zone": "string"}),
    "roll_die": (roll_die, {"sides": "integer"}),
}


def run_tool(call: ToolCall) -> str:
    if call.name not in TOOLS:
        raise afdg.Refused("UNKNOWN_TOOL", f"there is no tool {call.name}")
    return TOOLS[call.name][0](**json.loads(call.arguments))


def ask_model(history: list[Message], idempotency_key: str, on_text: Callable[[str], None]) -> Message:
    """Requests a chat completion in OpenAI's format, and passes each piece of its text to `on_text`."""
    url = os.environ.get("CHAT_MODEL_URL", "http://127.0.0.1:8080/v1").rstrip("/")
    headers = {"Content-Type": "application/json", "Idempotency-Key": idempotency_key}
    if token := os.environ.get("CHAT_MODEL_TOKEN"):
        headers["Authorization"] = f"Bearer {token}"
    body = {
        "model": os.environ.get("CHAT_MODEL", "default"),
        "messages": to_openai(history),
        "tools": [describe_tool(name) for name in TOOLS],
        "stream": True,
    }
    request = urllib.request.Request(f"{url}/chat/completions", json.dumps(body).encode(), headers)
    try:
        with urllib.request.urlopen(request, timeout=MODEL_SECONDS_MAX) as response:
            return read_answer(response, on_text)
    except urllib.error.HTTPError as error:
        error.close()
        is_final = error.code < 500 and error.code not in (408, 429)
        text = f"the model has answered with the status {error.code}"
        raise afdg.Refused("MODEL_FAILED", text, final=is_final) from None


def read_answer(lines: Iterable[bytes], on_text: Callable[[str], None]) -> Message:
    """Joins the server-sent events of a completion. Each has a piece of the text, or pieces of tool calls."""
    text, calls = "", dict[int, ToolCall]()
    for data in (line.removeprefix(b"data:").strip() for line in lines if line.startswith(b"data:")):
        if data == b"[DONE]":
            return Message("assistant", text, list(calls.values()))
        for choice in json.loads(data).get("choices", []):
            if piece := choice["delta"].get("content"):
                on_text(piece)
                text += piece
            for part in choice["delta"].get("tool_calls") or []:
                call = calls.setdefault(part["index"], ToolCall("", "", ""))
                call.id = part.get("id") or call.id
                call.name = part["function"].get("name") or call.name
                call.arguments += part["function"].get("arguments") or ""
    raise afdg.Refused("MODEL_FAILED", "the model's answer has broken off")


def to_openai(history: list[Message]) -> list[dict[str, Any]]:
    messages: list[dict[str, Any]] = []
    for message in history:
        # A tool's result is invalid if its call has left the context.
        if message.role == "error" or (message.role == "tool" and not messages):
            continue
        messages.append({"role": message.role, "content": message.text})
        if message.role == "tool":
            messages[-1]["tool_call_id"] = message.tool_call_id
        if message.tool_calls:
            messages[-1]["tool_calls"] = [
                {
                    "id": call.id,
                    "type": "function",
                    "function": {"name": call.name, "arguments": call.arguments},
                }
                for call in message.tool_calls
            ]
    return messages


def describe_tool(name: str) -> dict[str, Any]:
    function, parameters = TOOLS[name]
    properties = {parameter: {"type": kind} for parameter, kind in parameters.items()}
    schema = {"type": "object", "properties": properties, "required": list(parameters)}
    return {
        "type": "function",
        "function": {"name": name, "description": function.__doc__, "parameters": schema},
    }
