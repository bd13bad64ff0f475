"""`crdtkv top`: what it shows, and what keys do."""

from rich.console import Console, ConsoleDimensions

from crdtkv.cli.observe.keyboard import keys_in
from crdtkv.cli.observe.top_screen import Column, Screen
from tests.unit.admin.snapshots import all_parsed, status


def watching(sort: Column = Column.NODE) -> Screen:
    screen = Screen(sort, takes_keys=True)
    screen.see(all_parsed({"eu": {"eu-1": None, "eu-2": status(2), "eu-3": status(2)}}))
    screen.see(all_parsed({"eu": {"eu-1": None, "eu-2": status(3, get=10, slow_put=5), "eu-3": status(3, get=2000)}}))
    return screen


def lines_of(screen: Screen, *keys: str, size: ConsoleDimensions | None = None) -> list[str]:
    for key in keys:
        screen.press(key)
    console = Console(width=size.width if size else 120)
    with console.capture() as captured:
        console.print(screen.picture(size))
    return captured.get().splitlines()


def order_in(lines: list[str]) -> list[str]:
    return [line.split()[1] for line in lines if line.startswith("eu ")]


def test_the_busiest_node_comes_first_and_a_silent_one_last() -> None:
    lines = lines_of(watching(Column.READS))
    assert "2 of 3 nodes answer  2,010 reads/s" in lines[0]
    assert order_in(lines) == ["eu-3", "eu-2", "eu-1"]
    assert any(line.startswith("eu-1 of eu is down") for line in lines)


def test_a_key_changes_the_order() -> None:
    screen = watching()
    assert [order_in(lines_of(screen, key))[0] for key in "rwlxn"] == ["eu-3", "eu-2", "eu-2", "eu-2", "eu-1"]


def test_the_selected_node_opens_also_after_the_order_has_changed() -> None:
    screen = watching()
    lines = lines_of(screen, "up", "down", "r", "enter")
    assert "Node eu-2 in eu" in lines
    assert [line.split()[:3] for line in lines if line.startswith(("get", "put"))] == [
        ["get", "ONE", "10"],
        ["put", "slow", "5"],
    ]
    assert lines_of(screen, "down", "down")[-2:] == ["Node eu-1 in eu", "no answer"]
    assert len(order_in(lines_of(screen, "escape"))) == 3


def test_keys_before_the_first_answer_and_a_node_that_leaves_do_no_harm() -> None:
    assert lines_of(Screen(Column.NODE), "down", "enter", "r") == ["Asking the nodes..."]
    screen = watching()
    screen.press("enter")
    screen.see(all_parsed({"eu": {"eu-2": status(4)}}))
    assert order_in(lines_of(screen)) == ["eu-2"]


def test_a_small_terminal_scrolls_to_the_selection_and_cuts_no_figure() -> None:
    lines = lines_of(watching(), "down", "down", size=ConsoleDimensions(80, 9))
    assert order_in(lines) == ["eu-2", "eu-3"]
    assert "…" not in "".join(lines)


def test_escape_sequences_are_single_keys() -> None:
    assert keys_in(b"\x1b[B\x1bOAq\r\x1b[15~\x1b") == ["down", "up", "q", "enter", "\x1b[15~", "escape"]
