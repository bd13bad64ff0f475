"""How a mistake is planted: an attribute of the product is replaced for a while."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from inspect import isfunction, signature
from typing import Any

Bug = Callable[[], Any]


@contextmanager
def replaced(owner: Any, name: str, wrong: Any) -> Iterator[None]:
    """Replace an attribute for a while, also one that is inherited."""
    assert hasattr(owner, name), f"{owner} has no attribute {name!r}"
    right = owner.__dict__.get(name)
    if isfunction(right) and isfunction(wrong):
        signature(wrong).bind(*range(right.__code__.co_argcount))  # raises TypeError if the parameters have changed
    setattr(owner, name, wrong)
    try:
        yield
    finally:
        if right is None:
            delattr(owner, name)
        else:
            setattr(owner, name, right)


@contextmanager
def together(*replacements: AbstractContextManager[None]) -> Iterator[None]:
    """Make several replacements of `replaced` for the same while."""
    with ExitStack() as stack:
        for replacement in replacements:
            stack.enter_context(replacement)
        yield
