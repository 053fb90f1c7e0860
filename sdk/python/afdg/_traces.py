"""Describes exceptions by the author's own frames."""

import linecache
import os
import sys
import traceback
from collections.abc import Iterator
from types import CodeType, FrameType, TracebackType
from typing import Any

from ._errors import CallError, encodable

_LINES_MAX = 64
_SUMMARY_CHARACTERS_MAX = 2000
_STANDARD_LIBRARY = os.path.dirname(os.__file__) + os.sep
_HIDDEN = (os.path.dirname(__file__) + os.sep, f"{_STANDARD_LIBRARY}asyncio{os.sep}", "<frozen ")


def decisive(error: BaseException) -> BaseException:
    """Returns the exception that stands for a `TaskGroup`'s: the first defect, or else the first refusal."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    leaves = [decisive(inner) for inner in error.exceptions]
    return next((leaf for leaf in leaves if not isinstance(leaf, CallError)), leaves[0])


def summary(error: BaseException) -> str:
    try:
        text = " ".join(str(error).split())
    except Exception:
        text = "(its __str__ has failed)"
    name = type(error).__name__
    return encodable(f"{name}: {text}" if text else name)[:_SUMMARY_CHARACTERS_MAX]


def trace(error: BaseException) -> str:
    """Returns one line for each frame, innermost first, followed by the exception's causes."""
    lines = list(_frames(error))
    seen = {id(error)}
    while cause := error.__cause__ or (None if error.__suppress_context__ else error.__context__):
        if id(cause) in seen:
            break
        seen.add(id(error := cause))
        lines += [f"caused by {summary(cause)}", *_frames(cause)]
    return encodable("\n".join(lines[:_LINES_MAX]))


def is_library(path: str) -> bool:
    return path.startswith(_STANDARD_LIBRARY) or "site-packages" in path or "dist-packages" in path


def current_traceback(outermost: CodeType) -> TracebackType | None:
    """Returns the frames of the caller that are inside of the function with this code."""
    frames: list[FrameType] = []
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_code is not outermost:
        frames.append(frame)
        frame = frame.f_back
    return _traceback(frames)


def waiting_traceback(coroutine: Any) -> TracebackType | None:
    """Returns the frames at which a coroutine waits."""
    frames: list[FrameType] = []
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        frames.append(frame)
        coroutine = coroutine.cr_await
    return _traceback(frames[::-1])


def _traceback(innermost_first: list[FrameType]) -> TracebackType | None:
    found = None
    for frame in innermost_first:
        found = TracebackType(found, frame, frame.f_lasti, frame.f_lineno)
    return found


def _frames(error: BaseException) -> Iterator[str]:
    frames = [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    shown = [(code, line) for code, line in reversed(frames) if not code.co_filename.startswith(_HIDDEN)]
    # The author's code may itself be installed as a library.
    has_own = not all(is_library(code.co_filename) for code, _ in shown)
    for position, (code, line) in enumerate(shown):
        if position == 0 or not has_own or not is_library(code.co_filename):
            source = linecache.getline(code.co_filename, line).strip()
            yield f"{code.co_filename}:{line} in {code.co_qualname}" + (f": {source}" if source else "")
