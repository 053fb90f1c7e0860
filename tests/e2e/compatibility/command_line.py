"""Lists the commands and options of a program, from its help."""

import re
from collections.abc import Iterator
from pathlib import Path

from compatibility.programs import execute, output

# Options that scripts use although the help omits them. Each is tried with its command.
HIDDEN = [
    ("completion bash", "--replacing=x"),
    ("dev", "--peer-token=x"),
    ("dev", "--until-stdin-closes"),
    ("server catalog", "--until-stdin-closes"),
    ("server extension", "--until-stdin-closes"),
    ("server region-node", "--until-stdin-closes"),
]
# The first line of an option or of a positional argument. Descriptions are indented further.
ENTRY = re.compile(r"^(?:  (?=[-<\[])|      (?=--))(\S+(?: \S+)*)", re.MULTILINE)


def collect(afdg: Path) -> set[str]:
    lines = set(of_command(afdg, []))
    for command, option in HIDDEN:
        if execute(afdg, *command.split(), option, "--help").returncode == 0:
            lines.add(f"hidden-option afdg {command} {option.partition('=')[0]}")
    return lines


def of_command(afdg: Path, words: list[str]) -> Iterator[str]:
    """Yields the lines of a command and of its subcommands, also under their aliases."""
    command, text = " ".join(["afdg", *words]), output(afdg, *words, "--help")
    yield f"command {command}"
    yield from of_arguments(command, text)
    for section in re.findall(r"^Commands(?: for .*)?:\n((?:  .*\n)+)", text, re.MULTILINE):
        for name in re.findall(r"^  (\S+)", section, re.MULTILINE) + listed("alias(?:es)?", section):
            if name != "help":
                yield from of_command(afdg, [*words, name])


def of_arguments(command: str, text: str) -> Iterator[str]:
    """Yields the lines of the options and positional arguments in a command's help."""
    usage = text.partition("Usage:")[2].partition("\n\n")[0]
    # A section ends at the next line without indentation. Only the examples have other sections.
    sections = re.findall(r"^(?!Example)\w+:\n((?:(?: .*)?\n)+)", text, re.MULTILINE)
    position = 0
    for section in sections:
        parts = ENTRY.split(section)
        for head, description in zip(parts[1::2], parts[2::2], strict=True):
            if head.startswith("-"):
                flags = re.findall(r"(?<!\S)--?[\w-]+", head)
                value = " VALUE" if "<" in head else ""
                names = [
                    f"option {command} {flag}{value}" for flag in flags + listed("alias(?:es)?", description)
                ]
                is_optional = not re.search(rf" {flags[-1]}(?![\w-])", usage)
            else:
                position += 1
                names, is_optional = [f"argument {command} {position}"], head.startswith("[")
            for name in names:
                yield name
                yield from (f"{name}: {fact}" for fact in facts(head, description, is_optional))


def facts(head: str, description: str, is_optional: bool) -> Iterator[str]:
    if is_optional:
        yield "optional"
    if head.endswith("..."):
        yield "repeated"
    described = re.findall(r"^ +- ([\w-]+)", description.partition("Possible values:")[2], re.MULTILINE)
    yield from (f"value {value}" for value in described + listed("possible values", description))
    yield from (f"variable {name}" for name in re.findall(r"\[env:\s+(\w+)", description))


def listed(label: str, text: str) -> list[str]:
    """Returns the items of notes such as `[possible values: table, json]`, which may span lines."""
    notes = re.findall(rf"\[{label}: ([^\]]+)\]", " ".join(text.split()))
    return [item for note in notes for item in note.split(", ")]
