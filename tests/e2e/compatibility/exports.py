"""The names that the packages for Python and TypeScript export, with one fact per line."""

import dataclasses
import inspect
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from connect_cases.commands import run


def collect(checkout: Path) -> set[str]:
    """Reads the packages in a checkout. The Python package needs a process of its own."""
    program = "import sys; sys.path[:0] = sys.argv[1:]; import compatibility.exports as e; e.print_python()"
    printed = run(sys.executable, "-B", "-c", program, checkout / "sdk/python", Path(__file__).parents[1])
    source = checkout / "sdk/typescript/src"
    entries = {entry: of_module(source / f"{entry}.ts") for entry in ["index", "browser"]}
    return {
        *printed.splitlines(),
        *(f"typescript {entry} {name}" for entry in entries for name in entries[entry]),
    }


def of_module(file: Path) -> set[str]:
    """Returns `name NAME` for all exports of a file, and `value NAME` for those that are not only types."""
    names: set[str] = set()
    for statement in re.findall(r"^export [^;]*;", file.read_text(), re.MULTILINE):
        if everything := re.fullmatch(r'export \* from "(.*)\.js";', statement):
            names |= of_module(file.parent / f"{everything[1]}.ts")
            continue
        listed = re.fullmatch(r'export (type )?\{([\w\s,]*)\} from ".*";', statement)
        assert listed, f"{file} has an export of an unknown form: {statement}"
        kinds = ["name"] if listed[1] else ["name", "value"]
        names |= {f"{kind} {name}" for kind in kinds for name in re.findall(r"\w+", listed[2])}
    return names


def print_python() -> None:
    package = __import__("afdg")
    for name in package.__all__:
        print(*(f"python {line}" for line in of_object(name, getattr(package, name))), sep="\n")


def of_object(name: str, value: object) -> Iterator[str]:
    yield name
    if inspect.isfunction(value):
        yield from of_parameters(name, value)
    if not inspect.isclass(value):
        return
    if dataclasses.is_dataclass(value):
        yield from (f"{name}.{field.name}" for field in dataclasses.fields(value) if field.name[0] != "_")
    for base in (base for base in value.__mro__ if base.__module__.startswith("afdg")):
        for key, member in vars(base).items():
            if not key.startswith("_"):
                yield from of_object(f"{name}.{key}", getattr(member, "__func__", member))


def of_parameters(name: str, function: Callable[..., object]) -> Iterator[str]:
    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
            yield f"{name}({parameter.name}=)"
        if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.POSITIONAL_ONLY):
            yield f"{name}({position}: {parameter.name})"
        if parameter.default is not parameter.empty:
            yield f"{name}({parameter.name}): optional"
