"""Queries that run once."""

import csv
import json
import subprocess
from decimal import Decimal

import pytest

from untidy.topics import ask, create, filled, produce, rows

WIDE = {f"group{group}": {f"leaf{leaf}": leaf for leaf in range(20)} for group in range(20)}
FLAT = {f"leaf{leaf}": "text" for leaf in range(400)}
# The values, what is selected from them, the answer, and a part of the warning.
CASES = {
    "other case": ([*5 * ['{"Amount":10}'], '{"amount":1}'], 'sum("Amount")', 50, "amount_2"),
    "other case first": (['{"Amount":10}', *5 * ['{"amount":1}']], "sum(amount)", 5, "Amount_2"),
    "nested case": (['{"u":{"ID":7}}', '{"u":{"id":1}}'], 'sum(u."ID")', 7, "u.id_2"),
    "not a number": (['{"cents":10}', '{"cents":20,"ratio":NaN}'], "sum(cents)", 30, ""),
    "infinity": (['{"cents":10,"r":[-Infinity]}', '{"cents":20,"r":[1e999]}'], "sum(cents)", 30, ""),
    "half an emoji": (['{"cents":10}', r'{"cents":20,"text":"a\ud83d"}'], "sum(cents)", 30, ""),
    "cut bytes": (['{"cents":10}', b'{"cents":20,"text":"\xf0\x9f"}'], "sum(cents)", 30, ""),
    "framing": (['{"cents":10}', b'\0\0\0\0\x07{"cents":20}'], "sum(cents)", 30, ""),
    "saved file": (['\ufeff{"cents":10}\r\n', ' {"cents":20}\n'], "sum(cents)", 30, ""),
    "cut value": (
        ['{"cents":10}', '{"cents":20', '{"cents":'],
        "sum(cents)",
        10,
        "2 records that the query can't use in full, first at offset 1 of partition 0",
    ),
    "unknown framing": (['{"cents":10}', b"\0\0\0\0\x07\x28"], "sum(cents)", 10, "--schema-registry"),
    "text": (['{"cents":10}', "cents=20", "[20]"], "sum(cents)", 10, "2 records"),
    "null and absent": (['{"cents":30}', '{"cents":null}', "{}"], "avg(cents)", 30, ""),
    "quoted number": (['{"v":9}', '{"v":"100"}'], "max(v)", 100, "in quotes"),
    "only quoted numbers": (['{"v":"9"}', '{"v":"100"}'], "sum(v)", 109, "in quotes"),
    "word among numbers": (['{"v":9}', '{"v":"n/a"}', '{"v":100}'], "max(v)", 100, "offset 1 of"),
    "many leaves": ([json.dumps({"u": WIDE | {"age": age}}) for age in [9, 100]], "max(u.age)", 100, ""),
    "many names": ([json.dumps({"u": FLAT | {"age": age}}) for age in [9, 100]], "max(u.age)", 100, ""),
    "many columns": ([json.dumps(FLAT | {"age": age}) for age in [9, 100]], "max(age)", 100, ""),
}


@pytest.mark.parametrize("case", CASES)
def test_an_answer_is_right_or_has_a_warning(grid, case):
    values, selected, answer, warning = CASES[case]
    found, warnings = ask(grid, f"select {selected} from topics.{filled(grid, values)}")
    assert found == [(answer,)]
    assert warning in warnings if warning else not warnings


def test_no_record_changes_declared_columns(grid):
    topic = create(grid)
    declared = f"--columns={topic}(id varchar, cents bigint, price decimal(9,2), u struct(at timestamp))"
    query = f"select id, cents, price, u.at, _headers['source'] from topics.{topic} order by _offset"
    assert ask(grid, query, declared) == ([], "")
    first = '{"id":7,"cents":"5","price":1.5,"u":{"at":"2027-01-31T09:00:00+01:00"},"other":1}'
    produce(grid, topic, [{"value": first, "headers": [("source", "till")]}, '{"id":"a","cents":2.5}'])
    found, warnings = ask(grid, query, declared)
    assert found == [("7", 5, Decimal("1.50"), "2027-01-31 08:00:00", "till"), ("a", None, None, None, None)]
    assert "1 record" in warnings and "offset 1 of partition 0: cents is no BIGINT" in warnings
    grid.fails("sql", f"select other from topics.{topic}", declared, saying="other")
    grid.fails("sql", query, "--columns=misspelt(a int)", saying="does not read that topic")


def test_a_spreadsheet_evaluates_no_cell(grid):
    texts = ["=1+1", "+cmd|x", "-2+3", "@SUM(A1)", "\t=1", "plain"]
    topic = filled(grid, [json.dumps({"=text": text, "n": -1}) for text in texts])
    output = grid.output("sql", f'select "=text", n from topics.{topic} order by _offset', "-ocsv")
    cells = [f"'{text}" for text in texts[:-1]] + ["plain"]
    assert list(csv.reader(output.splitlines())) == [["'=text", "n"], *([cell, "-1"] for cell in cells)]
    assert rows(grid, f'select min("=text") from topics.{topic} where _offset = 0') == [("=1+1",)]


def test_an_export_of_odd_json_is_valid_and_keeps_the_bytes(grid, scratch):
    values = [r'{"text":"a\ud83d"}', r'{"\udc00":1}', '{"ratio":NaN}']
    topic = filled(grid, values)
    grid.output("topic", "export", topic, "--to", scratch)
    (scratch / "read.json").write_text(grid.output("topic", "read", topic, "-ojson"))
    for file in [scratch / "read.json", *scratch.glob(f"{topic}-*/*/*.jsonl")]:
        command = ["duckdb", "-json", "-c", f"select value from read_json('{file}')"]
        assert [row["value"] for row in json.loads(subprocess.check_output(command))] == values
