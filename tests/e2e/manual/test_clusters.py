"""A new project runs on three nodes as the manual says: with its Compose file, and as plain processes."""

import pytest
import yaml
from connect_cases.commands import run

from manual.compose import Compose, read_model
from manual.reader import ENDINGS, Reader, Step
from support import manual
from support.manifests import region_node_container

PAYMENT = "docs/guides/payment.md"
LOCAL_RULE, WEBHOOK_RULE = manual.commands(PAYMENT)[:2]
IMPORTS = {"python": "import payment", "typescript": 'export * from "./payment.js";'}
each_language = pytest.mark.parametrize("language", list(IMPORTS))


def new_project(afdg, scratch, language):
    """Returns a project that also hosts the payment. It uses the checkout's SDK instead of its packages."""
    version = run(afdg, "--version").split()[1]
    packages = scratch / "packages"
    packages.mkdir()
    for cpu, node_cpu in [("x86_64", "x64"), ("aarch64", "arm64")]:
        (packages / f"afdg-{version}-py3-none-manylinux_2_28_{cpu}.whl").touch()
        (packages / f"afdg-linux-{node_cpu}-{version}.tgz").touch()
    (packages / f"afdg-{version}.tgz").touch()
    run(afdg, "new", f"--{language}", scratch / "shop", "--packages", packages)
    reader = Reader(afdg, scratch / "shop", language)
    assert f"`{IMPORTS[language]}`" in (manual.ROOT / PAYMENT).read_text()
    with (reader.folder / f"cart{ENDINGS[language]}").open("a") as file:
        print(IMPORTS[language], file=file)
    reader.take(Step("afdg proto cart.py", "..."))
    reader.take(Step("export PROVIDER_URL=http://127.0.0.1:8100 WEBHOOK_SECRET=test", ""))
    reader.take(Step("python3 provider.py &", ""))
    return reader


def start_payment(reader):
    reader.take(Step("""afdg send payment.v1.Order/17 Pay '{"cents":990}' --idempotency-key pay""", "..."))
    reader.take(Step("afdg call payment.v1.Order/17 Get", '{"state": "waiting", ...'))


def finish_payment(reader, rules):
    for rule in rules:
        reader.take(Step(rule.text, "..."))
    # The extension applies a rule within seconds, and the provider repeats its webhook.
    reader.take(
        Step("curl -sf --retry 15 --retry-delay 1 --retry-all-errors -X POST 127.0.0.1:8100/pay/17", "")
    )
    reader.take(Step("afdg attach payment.v1.Order/17 Pay --idempotency-key pay", '{"state": "paid", ...'))


@pytest.mark.release
@each_language
def test_the_compose_file(afdg, scratch, language):
    reader = new_project(afdg, scratch, language)
    # As an editor on Windows saves it, without a last line end.
    (reader.folder / ".env").write_text(
        "\ufeffPROVIDER_URL=http://127.0.0.1:8100\r\n\r\nWEBHOOK_SECRET='test'"
    )
    with pytest.raises(Exception, match="in the file .env, as README.md shows"):
        read_model(reader.folder)
    compose = Compose(reader.folder, reader.host, reader.path)
    for line in manual.commands("docs/operate/compose.md"):
        for command in line.text.split(" && "):
            if command.startswith("docker compose kill"):
                start_payment(reader)
            if command.startswith("docker compose "):
                compose.run(command.removeprefix("docker compose "))
            else:
                reader.take(Step(command, "..."))
            if command.startswith("docker compose kill"):
                # The catalog does not miss the node yet.
                reader.take(Step("! afdg status --wait --timeout 4s", "..."))
    compose.run("up --wait")
    reader.take(
        Step("afdg call shop.v1.Cart/alice Get", '{"items": [{"product": "pad", ..."pen", "units": "2"}]}')
    )
    reader.take(Step("! AFDG_TOKEN= afdg call shop.v1.Cart/alice Get", "...you are 'anonymous'..."))
    finish_payment(reader, [WEBHOOK_RULE])
    reader.take(Step("curl -sf -o /dev/null 127.0.0.1:7480", ""))
    reader.take(
        Step(
            "curl -s -o /dev/null -w %{http_code} -H 'Host: example.com' 127.0.0.1:7470/openapi.json", "4..."
        )
    )


def test_the_compose_file_of_a_project_in_rust(afdg, scratch):
    run(afdg, "new", scratch / "shop", "--path", manual.ROOT)
    (scratch / "shop/.env").write_text("AFDG_PEER_TOKEN=test\n" + run(afdg, "token", "admin", "--env"))
    services = read_model(scratch / "shop")["services"]
    assert services["node-1"]["build"]["additional_contexts"] == {"afdg": str(manual.ROOT)}
    assert f" AS {services['extension']['build']['target']}\n" in (scratch / "shop/Dockerfile").read_text()


@pytest.mark.release
@each_language
def test_three_nodes_on_one_machine(afdg, scratch, language):
    reader = new_project(afdg, scratch, language)
    script = "".join(manual.blocks("docs/operate/machines.md", "bash"))
    reader.take(Step(f"{{ {script} }} > cluster.log 2>&1", ""))
    start_payment(reader)
    finish_payment(reader, [LOCAL_RULE, WEBHOOK_RULE])


def test_the_values_for_secrets_keep_the_charts_variables(helm):
    [values] = manual.blocks("docs/agents/settings.md", "yaml")
    container = region_node_container(yaml.safe_load(values))
    assert {"AFDG_NAME", "FREE_FROM_CENTS"} <= {variable["name"] for variable in container["env"]}
    assert container["envFrom"] == [{"secretRef": {"name": "shop"}}]
