"""docs/reference/commands.md, from the program's help."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from reference.markdown import code, escape, link, page, sentence, table
from reference.sources import SourceError, require, run

SECTION = re.compile(r"^(Commands|Arguments|Options|Connection)(?: for .*)?:\n((?:\n*  .*\n)+)", re.MULTILINE)
# The first line of an entry. In the long form of the help, descriptions are indented further.
ENTRY = re.compile(r"^(?:  (?=\S)|      (?=--))(\S+(?: \S+)*)", re.MULTILINE)


@dataclass(frozen=True)
class Command:
    name: str
    about: str
    usage: str
    # By the title of a section: each argument, option or subcommand with its description.
    sections: dict[str, list[tuple[str, str]]]
    # Examples and remarks.
    epilogue: str


def generate(afdg: Path) -> str:
    root, *commands = walk(afdg, [])
    connections = [command.sections["Connection"] for command in commands if "Connection" in command.sections]
    common = max(connections, key=connections.count)
    return page(
        "Commands",
        "the output of `afdg --help` and of each command's `--help`",
        overview(root),
        f"```text\n{root.epilogue}\n```",
        "## Connection options",
        "Commands that connect to a grid have these options. All commands have `-h` and `--help`, and "
        "`afdg --version` prints the version.",
        options(common),
        *(block for command in commands for block in describe(command, common)),
    )


def walk(afdg: Path, words: list[str]) -> Iterator[Command]:
    """Yields a command and all commands below it."""
    name, done = " ".join(["afdg", *words]), run(afdg, [*words, "--help"])
    found = re.fullmatch(r"(.+?)\n\nUsage: (.+?)\n\n(.*)", done.stdout, re.DOTALL)
    if done.returncode != 0 or not found:
        raise SourceError(f"`{name} --help` lacks a description or the usage: {done.stdout}{done.stderr}")
    about, usage, rest = found.groups()
    sections: dict[str, list[tuple[str, str]]] = {}
    for title, text in SECTION.findall(rest):
        sections.setdefault(title, []).extend(entries(name, text))
    epilogue = SECTION.sub("", rest).strip()
    require("Options" in sections, f"can't parse the options of `{name}`")
    require(not re.search(r"^\w+:\n +-", epilogue, re.MULTILINE), f"`{name}` has an unknown kind of options")
    yield Command(name, about, re.sub(r"\n +", "\n", usage), sections, epilogue)
    for subcommand, _ in sections.get("Commands", []):
        yield from walk(afdg, [*words, subcommand])


def entries(command: str, section: str) -> Iterator[tuple[str, str]]:
    first, *parts = ENTRY.split(section)
    require(not first.strip(), f"can't parse this part of the help of `{command}`: {first}")
    for head, text in zip(parts[::2], parts[1::2], strict=True):
        description = re.sub(r"(\[env: \w+)=\]", r"\1]", " ".join(text.split()))
        description, _, values = description.partition(" Possible values:")
        description += re.sub(r" - ([\w-]+): ", r"\n`\1`: ", values)
        require(description and description[0] != "[", f"`{head}` of `{command}` has no description")
        if head not in ("help", "-h, --help"):
            yield head, description


def describe(command: Command, common: list[tuple[str, str]]) -> Iterator[str]:
    yield f"{'##' if command.name.count(' ') == 1 else '###'} {command.name}"
    yield escape(sentence(command.about))
    if "Commands" in command.sections:
        yield overview(command)
    else:
        yield f"```text\n{command.usage}\n```"
    connection = command.sections.get("Connection", [])
    own = command.sections.get("Arguments", []) + command.sections["Options"]
    if own := own + ([] if connection == common else connection):
        yield options(own)
    if connection == common:
        yield "It also has the [connection options](#connection-options)."
    if command.epilogue:
        yield f"```text\n{command.epilogue}\n```"


def overview(command: Command) -> str:
    rows = [(link(f"{command.name} {name}"), escape(about)) for name, about in command.sections["Commands"]]
    return table(["command", "purpose"], rows)


def options(described: list[tuple[str, str]]) -> str:
    rows = [(code(head), escape(text).replace("\n", "<br>")) for head, text in described]
    return table(["argument", "meaning"], rows)
