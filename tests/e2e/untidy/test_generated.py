"""Seeded untidy records: a query gives DuckDB's answer or warns, and a followed table equals the query."""

import json
import random
import subprocess

import pytest

from untidy.topics import ask, create, filled, parse_rows, produce, rows, wait_for_rows

# What can be in the place of each field. The first is tidy, and `None` leaves the field out.
FIELDS = {
    "k": ['"c{digit}"', None, "null", '""', '"C{digit}"', '"é\\n{digit}"'],
    "v": [
        "{n}",
        None,
        "null",
        "{n}.25",
        "-{n}.0",
        "{n}e1",
        "9{n}000000000",
        '"{n}"',
        '"n/a"',
        "true",
        "[{n}]",
    ],
    "u": ['{{"age":{n}}}', None, "null", "{{}}", '{{"age":null}}', '{{"age":{n}.5,"x{n}":[]}}', '"{n}"'],
    "Amount": ["{n}", None],
    "amount": [None, "1"],
    "tags": ['["a","b{digit}"]', None, "[]", "[null]", '[1,"x"]', '"a"'],
    "other": [
        None,
        "NaN",
        "-Infinity",
        '"\\ud83d"',
        '{{"a":[{{}}]}}',
        "1{n}" + 40 * "0",
        '"2027-01-0{digit}"',
    ],
}
QUERIES = [
    "select k, count(*), count(v), sum(v)::double, avg(v), min(v)::double from {} group by 1 order by 1",
    "select count(*), max(u.age)::double, count(u.age), count(distinct k) from {} where v > 20",
    'select sum("Amount")::double, sum(len(tags))::double, max(k) from {}',
]
TABLE = """select 'k' || coalesce(k, '-') as key, count(*) as n, sum(v)::double as total,
    max(u.age)::double as age from topics.{} group by 1"""


def generate(rng, count, untidy_share):
    """Each field is either tidy in all records, or has some of its forms."""
    forms = {
        name: [*2 * all_[:1], *rng.sample(all_, 2)] if rng.random() < untidy_share else all_[:1]
        for name, all_ in FIELDS.items()
    }
    lines = []
    for index in range(count):
        chosen = [(name, rng.choice(some) if index else some[0]) for name, some in forms.items()]
        members = [f'"{name}":{form}' for name, form in rng.sample(chosen, len(chosen)) if form is not None]
        members = [one.format(n=rng.randrange(1, 200), digit=rng.randrange(1, 4)) for one in members]
        lines.append(f"{{{','.join(members)}}}")
    return lines


def answer_of_duckdb(query, file):
    """Returns `None` if DuckDB refuses the lines or the query."""
    table = f"read_json('{file}', format='newline_delimited', sample_size=-1, map_inference_threshold=-1)"
    command = ["duckdb", "-no-init", "-jsonlines", "-c", query.format(table)]
    done = subprocess.run(command, capture_output=True, text=True)
    return None if done.returncode else parse_rows(done.stdout)


def approximately(found):
    return [
        tuple(cell if isinstance(cell, str | None) else pytest.approx(float(cell)) for cell in row)
        for row in found
    ]


def as_floats(found):
    return [tuple(cell if isinstance(cell, str | None) else float(cell) for cell in row) for row in found]


def test_a_query_gives_the_answer_of_duckdb_or_warns(grid, scratch, full):
    seeds = random.sample(range(10**9), 200) if full else range(8)
    compared = 0
    for seed in seeds:
        lines = generate(random.Random(seed), 40, untidy_share=0.5)
        topic, file = filled(grid, lines), scratch / "lines.jsonl"
        # DuckDB refuses half an emoji, even in a field that no query reads.
        file.write_text("\n".join(lines).replace("\\ud83d", "?"))
        for query in QUERIES:
            done = grid.execute("sql", query.format(f"topics.{topic}"), "-ojson")
            expected = answer_of_duckdb(query, file)
            context = f"seed {seed}: {query}\n{done.stderr}"
            assert done.returncode == 0 or expected is None, context
            if expected is not None and "NULL there" not in " ".join(done.stderr.split()):
                compared += 1
                assert as_floats(parse_rows(done.stdout)) == approximately(expected), context
            elif expected is None:
                assert done.stderr, context
        grid.output("topic", "delete", topic, "--reason=test")
    assert compared >= len(seeds) * len(QUERIES) / 2


def test_a_followed_table_equals_the_query_after_each_step_and_after_kills(grid, full):
    seed = random.randrange(10**9) if full else 0
    print(f"seed {seed}")
    rng, topic = random.Random(seed), create(grid, "--retain=forever", partitions=2)
    result, query = create(grid, "--compact", partitions=2), TABLE.format(topic)
    follow = grid.command("sql", "--follow", f"--into={result}", query)
    grid.spawn("follow", follow)
    for step in range(60 if full else 6):
        lines = generate(rng, 10, untidy_share=0.7 if step else 0)
        produce(grid, topic, [(json.dumps(rng.random()), line) for line in lines])
        if step % 3 == 2:
            grid.kill("follow")
            grid.spawn("follow", follow)
        expected, _ = ask(grid, f"{query} order by 1")
        wait_for_rows(
            grid, f"select _key, n, total::double, age::double from topics.{result} order by 1", expected
        )
    assert rows(grid, f"select sum(n) from topics.{result}") == [(10 * (step + 1),)]
