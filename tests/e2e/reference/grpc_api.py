"""docs/reference/grpc.md, from the public .proto files as protoc reads them."""

import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    FileDescriptorSet,
    ServiceDescriptorProto,
)

from reference.markdown import anchor, code, escape, link, page, source_link, table
from reference.sources import constants, require, require_same
from support.tools import ROOT

PROTOS = ["afdg/v1/*.proto", "afdg/options.proto", "afdg/admin/v1/*.proto"]
HEADERS = "extension/src/grpc/headers.rs"
# The fields of this package need no comment if their name says enough.
ADMIN = "afdg.admin.v1"
METADATA = {
    "afdg-key": "The agent's key, if the request has no key field.",
    "afdg-idempotency-key": "Repeating a request with the same key has no second effect.",
    "afdg-mode": "`send` sends the message without waiting for its turn.",
    "afdg-delay": "The delay of a send, such as `5s`. The units are `ms`, `s`, `m`, `h` and `d`.",
    "afdg-max-staleness": "For read-only methods: any replica may respond whose data is at most this old.",
    "afdg-cursor": "For streaming methods: the cursor of the last message that the client has. Takes "
    "precedence over the request's field.",
    "afdg-meta-": "Prefix of the metadata that handlers can read.",
    "afdg-message-id": "In the response: the id under which the message took effect.",
}
INTRODUCTION = """
Every extension serves these services, and the own service of each agent type. \
[Calling agents](../clients/calling.md) shows how to use them, and [Errors](errors.md) lists the reasons of \
failures. In the administration API, `actor` says who makes a change and `reason` says why, for the audit log.
"""

# The position of an element in its file, as in `SourceCodeInfo.Location.path`.
Location = tuple[int, ...]


def generate() -> str:
    files = compile_protos()
    expressions = [constant.expression for constant in constants(HEADERS).values()]
    names = {name for expression in expressions for name in re.findall(r'"([^"]*)"', expression)}
    require_same([name for name in names if re.fullmatch(r"afdg-.+", name)], METADATA, __file__)
    services = [
        (link(name), code(*(method.name for method in service.method)))
        for file in files
        for service in file.service
        for name in [f"{file.package}.{service.name}"]
    ]
    return page(
        "gRPC API",
        f"the comments of the .proto files in {source_link('proto/afdg')}",
        INTRODUCTION,
        table(["service", "methods"], services),
        "## Metadata",
        "A request to an agent's own service passes its options as gRPC metadata.",
        table(["name", "meaning"], [(code(name), meaning) for name, meaning in METADATA.items()]),
        *(block for file in files for block in File(file).blocks()),
    )


def compile_protos() -> list[FileDescriptorProto]:
    root = ROOT / "proto"
    names = [path.relative_to(root).as_posix() for pattern in PROTOS for path in sorted(root.glob(pattern))]
    with tempfile.TemporaryDirectory() as folder:
        output = Path(folder, "descriptors")
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_source_info", f"-o{output}"]
        subprocess.run([*protoc, *names], cwd=root, check=True)
        files = FileDescriptorSet.FromString(output.read_bytes()).file
    return sorted(files, key=lambda file: names.index(file.name))


def type_link(name: str) -> str:
    """Formats a full name with a leading dot."""
    if not name.startswith(".afdg."):
        return code(name[1:])
    return f"[{name.rpartition('.')[2]}](#{anchor(name)})"


class File:
    """Formats the definitions of one file."""

    def __init__(self, file: FileDescriptorProto) -> None:
        self._file = file
        self._comments = {
            tuple(location.path): (location.leading_comments + location.trailing_comments).strip()
            for location in file.source_code_info.location
        }

    def blocks(self) -> Iterator[str]:
        file = self._file
        yield f"## {file.name}"
        yield self._comment((file.PACKAGE_FIELD_NUMBER,))
        for index, service in enumerate(file.service):
            yield from self._service(service, (file.SERVICE_FIELD_NUMBER, index))
        if file.extension:
            rows = [
                (
                    code(f"({file.package}.{option.name})"),
                    option.extendee.rpartition(".")[2].removesuffix("Options").lower(),
                    self._type(option, {}),
                    self._cell((file.EXTENSION_FIELD_NUMBER, index), option.name),
                )
                for index, option in enumerate(file.extension)
            ]
            yield table(["option", "of a", "type", "meaning"], rows)
        for index, message in enumerate(file.message_type):
            yield from self._message(file.package, message, (file.MESSAGE_TYPE_FIELD_NUMBER, index))
        for index, enum in enumerate(file.enum_type):
            yield from self._enum(file.package, enum, (file.ENUM_TYPE_FIELD_NUMBER, index))

    def _service(self, service: ServiceDescriptorProto, at: Location) -> Iterator[str]:
        yield f"### {self._file.package}.{service.name}"
        yield self._comment(at, service.name)
        rows = [
            (
                code(method.name),
                "stream of " * method.client_streaming + type_link(method.input_type),
                "stream of " * method.server_streaming + type_link(method.output_type),
                self._cell((*at, service.METHOD_FIELD_NUMBER, index), method.name),
            )
            for index, method in enumerate(service.method)
        ]
        yield table(["method", "request", "response", "meaning"], rows)

    def _message(self, scope: str, message: DescriptorProto, at: Location) -> Iterator[str]:
        name = f"{scope}.{message.name}"
        yield f"#### {name}"
        # The comment of a method describes its request and its response.
        yield self._comment(at, "" if name.endswith(("Request", "Response")) else name)
        maps = {f".{name}.{inner.name}": inner for inner in message.nested_type if inner.options.map_entry}
        rows = [
            (
                code(field.name),
                str(field.number),
                self._type(field, maps),
                self._cell(
                    (*at, message.FIELD_FIELD_NUMBER, index),
                    "" if self._file.package == ADMIN else f"{name}.{field.name}",
                ),
            )
            for index, field in enumerate(message.field)
        ]
        yield table(["field", "number", "type", "meaning"], rows) if rows else "No fields."
        for index in range(len(message.oneof_decl)):
            members = [
                one for one in message.field if one.HasField("oneof_index") and one.oneof_index == index
            ]
            if not members[0].proto3_optional:
                comment = self._comment((*at, message.ONEOF_DECL_FIELD_NUMBER, index))
                names = code(*(member.name for member in members))
                yield f"The oneof `{message.oneof_decl[index].name}` has at most one of {names}. {comment}"
        for index, inner in enumerate(message.nested_type):
            if not inner.options.map_entry:
                yield from self._message(name, inner, (*at, message.NESTED_TYPE_FIELD_NUMBER, index))
        for index, enum in enumerate(message.enum_type):
            yield from self._enum(name, enum, (*at, message.ENUM_TYPE_FIELD_NUMBER, index))

    def _enum(self, scope: str, enum: EnumDescriptorProto, at: Location) -> Iterator[str]:
        yield f"#### {scope}.{enum.name}"
        yield self._comment(at)
        rows = [
            (
                code(value.name),
                str(value.number),
                self._cell((*at, enum.VALUE_FIELD_NUMBER, index), value.name if value.number else ""),
            )
            for index, value in enumerate(enum.value)
        ]
        yield table(["value", "number", "meaning"], rows)

    def _type(self, field: FieldDescriptorProto, maps: dict[str, DescriptorProto]) -> str:
        if field.type_name in maps:
            key, value = (self._type(part, {}) for part in maps[field.type_name].field)
            return f"map from {key} to {value}"
        scalar = FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
        label = "repeated " * (field.label == field.LABEL_REPEATED) + "optional " * field.proto3_optional
        return label + (type_link(field.type_name) if field.type_name else scalar)

    def _comment(self, at: Location, required_for: str = "") -> str:
        """Returns the paragraphs of a comment. It must exist if `required_for` names the element."""
        text = self._comments.get(at, "")
        require(text or not required_for, f"{self._file.name}: {required_for} has no comment")
        return "\n\n".join(escape(" ".join(part.split())) for part in re.split(r"\n\s*\n", text))

    def _cell(self, at: Location, required_for: str) -> str:
        return self._comment(at, required_for).replace("\n\n", "<br><br>")
