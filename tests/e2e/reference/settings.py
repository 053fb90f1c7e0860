"""docs/reference/settings.md, from the structs of the configuration files and from `afdg config show`.

A field's doc comment describes its setting. Without one, the comment of its environment variable does, so
that a setting of several servers is described once.
"""

import json
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from reference.markdown import code, page, quantity, sentence, source_link, table
from reference.sources import constants, facts, items, read, require, run

VARIABLES = "crates/process/src/environment.rs"
CLUSTER = "crates/types/src/cluster_settings.rs"
SHARED_STRUCTS = {
    "TimingFile": "crates/process/src/timing.rs",
    "TracesFile": "crates/process/src/traces/mod.rs",
}
# The required settings of each role. No server is started with them.
COMMON = {"peer_token": '"token"'}
REQUIRED = {
    "catalog": COMMON | {"id": "1", "data": '"data"', "peers": '{ 1 = "127.0.0.1:7100" }'},
    "region-node": COMMON | {"name": '"node"', "data": '"data"', "catalog": '["127.0.0.1:7100"]'},
    "extension": COMMON | {"catalog": '["127.0.0.1:7100"]'},
}
# Settings that are accepted, but that `config show` omits.
UNUSED = {("region-node", "traces.sample_ratio")}
ONLY_FOR_REBUILDS = {
    "rebuild.nodes": "",
    "rebuild.lost_nodes": "",
    "rebuild.admin": "",
    "rebuild.keep_rules": "false",
}
IRREGULAR_VARIABLES = {"id": "CATALOG_ID"}
SECTIONS = {
    "All servers": ("catalog", "region-node", "extension"),
    "Catalog servers and region nodes": ("catalog", "region-node"),
    "Region nodes and extensions": ("region-node", "extension"),
    "Catalog servers": ("catalog",),
    "Region nodes": ("region-node",),
    "Extensions": ("extension",),
}
INTRODUCTION = """
Each server reads its settings from a TOML file. Environment variables override the file, unless they are \
empty. An unknown key is an error, and an unknown `AFDG_` variable causes a warning in the log. Sizes are \
written in bytes, and times in the unit at the end of the key.

```sh
afdg server region-node --config region-node.toml               # starts a server
afdg config show --role region-node --config region-node.toml   # prints each value and its source
```

[Cluster settings](#cluster-settings) and the [limits of an agent type](limits.md#limits-of-an-agent-type) \
change while the grid runs.
"""
CLUSTER_INTRODUCTION = """
These settings apply to the whole grid. Changes take effect within seconds, without a restart:

```sh
afdg cluster settings
afdg cluster set ids_kept_s=172800 --reason 'callers retry for two days'
```
"""
CLUSTER_NOTES = """
A repeat that comes too late is refused with `ID_EXPIRED`, and a message between agents that can't be \
delivered in time becomes a dead letter. Every replica stores the ids with their replies, so longer times \
need more disk space.
"""
OTHER_VARIABLES = """
Region nodes, extensions and `afdg dev` read OpenTelemetry's variables for \
[traces](../operate/monitoring.md). AFDG's own settings win, and an unusable value causes a warning. \
`OTEL_EXPORTER_OTLP_TRACES_*` overrides `OTEL_EXPORTER_OTLP_*`.

| variable | meaning |
| --- | --- |
| `OTEL_EXPORTER_OTLP_ENDPOINT` | The default of `traces.endpoint`. Without a scheme, it uses TLS unless \
`OTEL_EXPORTER_OTLP_INSECURE=true`. |
| `OTEL_SDK_DISABLED=true`, `OTEL_TRACES_EXPORTER=none` | Ignore that endpoint. So does an HTTP protocol in \
`OTEL_EXPORTER_OTLP_PROTOCOL`. |
| `OTEL_EXPORTER_OTLP_HEADERS` | Credentials for the collector, such as `api-key=secret`. |
| `OTEL_EXPORTER_OTLP_*` | Also `TIMEOUT`, `COMPRESSION`, `CERTIFICATE`, `CLIENT_CERTIFICATE` and \
`CLIENT_KEY`. |
| `OTEL_TRACES_SAMPLER`, `OTEL_TRACES_SAMPLER_ARG` | Used without `traces.sample_ratio`: `always_on`, \
`always_off` or `traceidratio`. The prefix `parentbased_` lets clients decide. |
| `OTEL_SERVICE_NAME` | By default `afdg-extension` or `afdg-region-node`. |
| `OTEL_RESOURCE_ATTRIBUTES` | Further attributes, such as `deployment.environment.name=prod`. |
| `OTEL_BSP_*` | `MAX_QUEUE_SIZE`, `MAX_EXPORT_BATCH_SIZE` and `SCHEDULE_DELAY`. |
| `SSL_CERT_FILE` | The certificate authorities of an `https` endpoint, if they are not the system's. |

Workers for Python and TypeScript have no keys in the file. `AFDG_WORKERS`, `AFDG_WORKER_MEMORY_MIB` and \
`AFDG_WORKER_HANG_MS` stand for [flags](commands.md#afdg-server-region-node), which override them. \
`AFDG_PYTHON` and `AFDG_NODE` select the interpreters.

`AFDG_FAIL_POINTS` and `AFDG_TEST_FORMAT_VERSION` are for [tests](../internals/testing.md) only. \
[Commands](commands.md) lists the variables of the command line.
"""


@dataclass(frozen=True)
class Setting:
    key: str
    variable: str
    meaning: str


def generate(afdg: Path) -> str:
    defaults: dict[Setting, dict[str, str]] = {}
    for role in REQUIRED:
        for setting, default in of_role(afdg, role):
            defaults.setdefault(setting, {})[role] = default
    for setting, by_role in defaults.items():
        require(tuple(by_role) in SECTIONS.values(), f"{__file__} has no section for `{setting.key}`")
    documented = {setting.variable for setting in defaults}
    text = OTHER_VARIABLES + " ".join(setting.meaning for setting in defaults)
    for name, constant in constants(VARIABLES).items():
        variable = f"AFDG_{name}"
        if constant.expression == f'"{variable}"':
            require(variable in documented or code(variable) in text, f"no setting describes {variable}")

    blocks = [INTRODUCTION]
    for title, roles in SECTIONS.items():
        rows = [row(setting, by_role) for setting, by_role in defaults.items() if tuple(by_role) == roles]
        blocks += [f"## {title}", table(["key", "variable", "default", "meaning"], rows)]
    cluster = [
        (code(one.name), number(one.name, one.default), f"{one.min:,} to {one.max:,}", sentence(one.meaning))
        for one in facts(CLUSTER)
    ]
    return page(
        "Settings",
        "the doc comments of the servers' settings, from `afdg config show`, and from "
        f"{source_link(CLUSTER)}",
        *blocks,
        "## Cluster settings",
        CLUSTER_INTRODUCTION,
        table(["setting", "default", "range", "meaning"], cluster),
        CLUSTER_NOTES,
        "## Other variables",
        OTHER_VARIABLES,
    )


def of_role(afdg: Path, role: str) -> Iterator[tuple[Setting, str]]:
    """Yields the settings of a kind of server, each with its default."""
    file, variables = f"{role}/src/process/settings.rs", constants(VARIABLES)
    # The default of `listen` is valid only together with these two settings.
    extra = {"plaintext": "true"} | ({"advertise": '"127.0.0.1:7300"'} if role == "region-node" else {})
    values = show(afdg, role, REQUIRED[role] | extra)
    on_loopback = show(afdg, role, REQUIRED[role] | {"listen": '"127.0.0.1:7000"'})
    values = ONLY_FOR_REBUILDS | on_loopback | {"listen": values["listen"]}
    described = dict(fields(file, "File", ""))
    require(on_loopback.keys() <= described.keys(), f"{file} lacks settings of {afdg}: build it again")
    for key, doc in described.items():
        if (role, key) in UNUSED:
            continue
        require(key in values, f"`afdg config show` omits `{key}` of {file}: build the program again")
        name = IRREGULAR_VARIABLES.get(key, key.upper().replace(".", "_"))
        variable = variables.get(name)
        doc = doc or (variable.doc if variable else "")
        require(doc, f"{file}: `{key}` has no doc comment")
        default = "required" if key in REQUIRED[role] else shown(key, values[key], doc)
        yield Setting(key, f"AFDG_{name}" if variable else "", doc), default


def fields(file: str, struct: str, prefix: str) -> Iterator[tuple[str, str]]:
    """Yields the keys of a struct and of its tables, each with its doc comment."""
    for doc, name, kind in items(file, f"struct {struct}", r"(\w+): (.+),"):
        inner = kind.removeprefix("Option<").removesuffix(">")
        if inner in SHARED_STRUCTS or f"struct {inner} " in read(file):
            yield from fields(SHARED_STRUCTS.get(inner, file), inner, f"{prefix}{name}.")
        else:
            yield prefix + name, doc


def show(afdg: Path, role: str, settings: dict[str, str]) -> dict[str, str]:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "file.toml").write_text("".join(f"{key} = {value}\n" for key, value in settings.items()))
        done = run(afdg, ["config", "show", "--role", role, "--config=file.toml", "-ojson"], Path(folder))
    require(done.returncode == 0, f"REQUIRED in {__file__} does not configure the {role}: {done.stderr}")
    return {setting["name"]: setting["value"] for setting in json.loads(done.stdout)}


def shown(key: str, value: str, doc: str) -> str:
    if value in ("", "(none)"):
        return "derived" if "By default" in doc else "none"
    if value.startswith("("):
        return value.strip("()")
    return number(key, int(value)) if value.isdigit() else code(value)


def number(key: str, value: int) -> str:
    readable = quantity(key, value)
    return code(str(value)) + ("" if readable.split()[0] == f"{value:,}" else f" ({readable})")


def row(setting: Setting, defaults: dict[str, str]) -> tuple[str, ...]:
    values = set(defaults.values())
    each = ", ".join(f"{default} ({role.replace('-', ' ')})" for role, default in defaults.items())
    variable = setting.variable and code(setting.variable)
    return code(setting.key), variable, values.pop() if len(values) == 1 else each, setting.meaning
