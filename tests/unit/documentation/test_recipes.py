"""The recipes pass mypy, and in a partition they do what the manual says."""

import ast
import asyncio
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

import crdtkv
from tests.services.code_blocks import blocks_of

PAGE = Path(__file__).parents[3] / "docs/recipes.md"
pytestmark = pytest.mark.crdtkv(nodes=1, buckets={"locks": {"conditional_datacenter": "eu"}})


def definitions(page=PAGE):
    """Return the functions and classes of a page, without running its examples."""
    tree = ast.parse("\n".join(block.text for block in blocks_of(page) if block.language == "python"))
    kinds = ast.Import, ast.ImportFrom, ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef
    tree.body, names = [node for node in tree.body if isinstance(node, kinds)], {"SECRET": b"secret"}
    exec(compile(tree, page, "exec"), names)
    return SimpleNamespace(**names)


recipes = definitions()


@pytest.mark.long
def test_the_recipes_pass_mypy(tmp_path):
    """The program has the line numbers of the page. The run shares mypy's cache with the other type checks."""
    pytest.importorskip("mypy", reason="mypy is not installed: make .venv/.for-dev")
    lines = ["async def recipes() -> None:"]
    for block in blocks_of(PAGE):
        if block.language == "python":
            lines += [""] * (block.line - len(lines)) + block.text.splitlines()
    (tmp_path / "recipes.py").write_text("\n    ".join(lines))
    command = [sys.executable, "-m", "mypy", "--strict", tmp_path / "recipes.py"]
    checked = subprocess.run(command, cwd=PAGE.parents[1], capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr


@pytest.fixture
async def sides(crdtkv_cluster):
    """The clients of two data centers that are cut off from each other, and a function that ends the partition."""
    async with crdtkv.connect(crdtkv_cluster.url("eu")) as eu, crdtkv.connect(crdtkv_cluster.url("us")) as us:
        crdtkv_cluster.cut("eu", "us")
        yield eu, us, lambda: (crdtkv_cluster.heal(), crdtkv_cluster.settle())


@pytest.fixture
async def impatient(crdtkv_cluster):
    """A client in `us` for calls that fail."""
    async with crdtkv.connect(crdtkv_cluster.url("us"), timeout=1) as us:
        yield us


async def test_an_address_gets_one_owner(sides, impatient):
    eu, us, heal = sides
    assert await recipes.sign_up(eu, "ada", "a@example.com")
    with pytest.raises(crdtkv.CrdtkvError):
        await recipes.sign_up(impatient, "eve", "a@example.com")
    heal()
    assert [await recipes.sign_up(us, user, "A@example.com") for user in ("eve", "ada")] == [False, True]
    assert await us.get("user:eve") is None
    assert ["example" in key async for key in eu.bucket("locks").range_keys()] == [False]


async def test_feeds_merge_in_the_order_of_time(sides):
    eu, us, heal = sides
    for event, kv in enumerate((eu, us, eu)):
        await recipes.post(kv, "ada", event)
    assert [await recipes.latest(kv, "ada") for kv in (eu, us)] == [[2, 0], [1]]
    heal()
    assert await recipes.latest(eu, "ada") == await recipes.latest(us, "ada") == [2, 1, 0]


async def test_workers_share_the_jobs_and_repeat_one_that_failed_a_minute_later(sides, impatient, monkeypatch):
    eu, _, _ = sides
    jobs, done = eu.bucket("locks"), asyncio.Queue()
    for job in range(5):
        await recipes.enqueue(jobs, job)
    with pytest.raises(crdtkv.CrdtkvError):
        await recipes.enqueue(impatient.bucket("locks"), 5)
    await asyncio.gather(*(recipes.drain(jobs, lambda job: done.put(12 // job)) for _ in range(3)))
    await recipes.drain(jobs, done.put)
    assert sorted(done.get_nowait() for _ in range(done.qsize())) == [3, 4, 6, 12]
    later = SimpleNamespace(time_ns=lambda: time.time_ns() + 60 * 10**9)
    monkeypatch.setitem(recipes.drain.__globals__, "time", later)
    await recipes.drain(jobs, done.put)
    assert [done.get_nowait() for _ in range(done.qsize())] == [0]


async def test_old_code_merges_siblings_without_losing_a_new_field(sides):
    eu, us, heal = sides
    old = us.bucket("default", of=crdtkv.model(recipes.OldProfile))
    new = eu.bucket("default", of=crdtkv.model(recipes.NewProfile))
    await new.put("profile", recipes.NewProfile(name="Ada", theme="dark"))
    await old.put("profile", recipes.OldProfile(name="Lovelace"))
    heal()
    await old.update("profile", lambda one: one, resolve=lambda both: max(both, key=lambda one: one.name))
    assert (await us.entry("profile")).siblings == [{"name": "Lovelace", "theme": "dark"}]
