"""Reads constants and comments from Rust files, which rustfmt has formatted, and runs the program."""

import ast
import operator
import re
import subprocess
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from support.tools import ROOT

LIMITS = "crates/types/src/limits.rs"
# The lines of a doc comment, if there is one.
DOC = r"((?:^ *///.*\n)*)"
STRING = r'"((?:[^"\\]|\\[\s\S])*)"'
OPERATORS = {ast.Add: operator.add, ast.Sub: operator.sub, ast.Mult: operator.mul, ast.Div: operator.floordiv}


class SourceError(Exception):
    """A source lacks something that a page needs, or has a form that the generator does not know."""


@dataclass(frozen=True)
class Constant:
    doc: str
    expression: str


@dataclass(frozen=True)
class Facts:
    """A limit of an agent type, or a cluster setting."""

    name: str
    default: int
    min: int
    max: int
    meaning: str


def require(condition: object, problem: str) -> None:
    if not condition:
        raise SourceError(problem)


def require_same(found: Iterable[str], listed: Iterable[str], where: str) -> None:
    """Checks that a list in a generator has each name of the source exactly once."""
    listed = list(listed)
    difference = (set(found) ^ set(listed)) | {name for name in listed if listed.count(name) > 1}
    require(not difference, f"{where} must list each item of the source once; check {sorted(difference)}")


def read(file: str) -> str:
    """Returns a file of the repository, without its inline module of tests."""
    return (ROOT / file).read_text(encoding="utf-8").partition("#[cfg(test)]\nmod tests {")[0]


def block(file: str, head: str) -> str:
    """Returns the lines between the braces of a top-level item, such as `struct File`."""
    found = re.search(rf"^(?:pub )?{re.escape(head)} \{{\n(.*?)^\}}", read(file), re.MULTILINE | re.DOTALL)
    if not found:
        raise SourceError(f"{file} has no `{head}`")
    return found[1]


def items(file: str, head: str, pattern: str) -> list[tuple[str, ...]]:
    """Returns the doc comment and the groups of `pattern` for each item of a block."""
    item, text = re.compile(rf"{DOC} +{pattern}\n", re.MULTILINE), block(file, head)
    rest = item.sub("", text).strip()
    require(not rest, f"{file}: can't parse this part of `{head}`: {rest}")
    return [(prose(doc), *groups) for doc, *groups in item.findall(text)]


def prose(doc: str) -> str:
    """Returns a doc comment as one line, without links."""
    text = " ".join(line.strip().removeprefix("///").strip() for line in doc.splitlines())
    return re.sub(r"\[(`[^`]+`)\](?:\([\w:]+\))?", r"\1", text)


def unquote(literal: str) -> str:
    """Returns the value of a string literal that `STRING` has matched."""
    return re.sub(r"\\\n\s*", "", literal).replace('\\"', '"')


def constants(file: str) -> dict[str, Constant]:
    pattern = rf"{DOC}^ *(?:pub(?:\(\w+\))? )?const (\w+): [^=\n]+ =\s+([^;]+);"
    found = re.findall(pattern, read(file), re.MULTILINE)
    return {name: Constant(prose(doc), expression) for doc, name, expression in found}


def evaluate(file: str, expression: str) -> int:
    """Evaluates integer arithmetic on the constants of a file and of `LIMITS`. Durations are milliseconds."""
    text = re.sub(r" as \w+|Duration::from_millis", "", expression)
    text = re.sub(r"(?:afdg_types::)?limits::", "limits.", text).replace("Duration::from_secs", "1000 * ")

    def value(node: ast.expr) -> int:
        match node:
            case ast.Constant(value=int(number)):
                return number
            case ast.BinOp(left, op, right) if type(op) in OPERATORS:
                return OPERATORS[type(op)](value(left), value(right))
            case ast.Attribute(ast.Name("limits"), name):
                return evaluate(LIMITS, name)
            case ast.Name(name) if constant := constants(file).get(name):
                return evaluate(file, constant.expression)
        raise SourceError(f"{file}: can't evaluate `{expression}`")

    return value(ast.parse(text.strip(), f"{file}: {expression}", "eval").body)


def facts(file: str) -> list[Facts]:
    """Returns the arguments of each call of `facts` in a file."""
    text = read(file)
    found = re.findall(rf'=> facts\(\s*"(\w+)",\s*([^,]+),\s*\(([^,]+), ([^,]+)\),\s*{STRING}', text)
    require(found and len(found) == text.count("=> facts("), f"{file}: can't parse a call of `facts`")
    require(all(meaning for *_, meaning in found), f"{file}: a call of `facts` has no meaning")
    return [
        Facts(name, evaluate(file, default), evaluate(file, low), evaluate(file, high), unquote(meaning))
        for name, default, low, high, meaning in found
    ]


def run(
    afdg: Path, arguments: Sequence[str], folder: Path | None = None, **variables: str
) -> subprocess.CompletedProcess[str]:
    """Runs the program without a terminal, with these variables only, and with lines that never wrap."""
    environment = {"COLUMNS": "100000", "NO_COLOR": "1"} | variables
    return subprocess.run(
        ["afdg", *arguments],
        executable=afdg,
        cwd=folder,
        env=environment,
        input="",
        capture_output=True,
        encoding="utf-8",
        timeout=60,
    )
