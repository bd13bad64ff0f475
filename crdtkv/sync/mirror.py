"""`Mirror`: the synchronous form of an object of the asynchronous client, and `mirrored`, which makes its classes.

A method that is a coroutine there returns its result here, an asynchronous iterator is an ordinary one, and an object
of the client is its mirror. Names, arguments, errors and docstrings are those of the asynchronous classes.

A mirror knows how its object was made. A process that was forked makes it again; a session or a watch continues from
its token.
"""

import functools
import inspect
import math
import re
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from contextlib import suppress
from typing import Any, TypeVar

from crdtkv.client.arguments import checked_timeout
from crdtkv.client.big.collection import BigCollection
from crdtkv.client.block_exit import block_exit, holder_of
from crdtkv.client.bucket import Bucket
from crdtkv.client.client import Client
from crdtkv.client.connecting import Connecting
from crdtkv.client.container import Container
from crdtkv.client.core.leasing import Acquire
from crdtkv.client.expiring import Expiring
from crdtkv.client.keys import Keys
from crdtkv.client.lock import Lock
from crdtkv.client.session import Session
from crdtkv.client.watching import Watch
from crdtkv.errors import ClosedError, CrdtkvError, InvalidRequest
from crdtkv.runtime import clock
from crdtkv.sync.client_thread import ClientThread

#: The most items that a scan gets at a time from the thread of the event loop.
ITEMS_AT_A_TIME = 200
#: Classes with a mirror; so have all that are derived from them.
_BASES = (Keys, Container, Expiring, Lock, Watch, BigCollection)

T = TypeVar("T")

_mirrors: dict[type, type["Mirror"]] = {}


class Mirror:
    """The synchronous form of `of`; `again` makes that in another process, from the one before."""

    def __init__(self, thread: ClientThread, of: Any, again: Callable[[Any], Any]) -> None:
        self._thread = thread
        self._of = of
        self._again = again
        self._generation = thread.generation if of is not None else -1

    def _plain(self) -> Any:
        """Return the asynchronous object."""
        if self._generation != self._thread.generation:
            self._of = self._again(self._of)
            self._generation = self._thread.generation
        return self._of

    def __class_getitem__(cls, _: Any) -> type:
        """Return the class itself: parameters of types are for type checkers."""
        return cls


def lazy_client(connecting: Connecting) -> Any:
    """Return a synchronous client that connects on first use."""
    thread = ClientThread(connecting)
    return mirrored(Client)(thread, None, lambda _: thread.connected())


def asynchronous(client: Any) -> Client:
    """Return the client behind a synchronous one, for use within `run_in_loop`; or an asynchronous one itself."""
    plain: Client = _plain(client)
    return plain


def run_in_loop(client: Any, work: Coroutine[Any, Any, T]) -> T:
    """Run work in the event loop of a synchronous client, and wait for it."""
    mirror: Mirror = client
    try:
        mirror._plain()  # reconnects after a fork, which the loop's thread cannot
    except BaseException:
        work.close()
        raise
    return mirror._thread.run(work)


def mirrored(kind: type) -> type[Mirror]:
    """Return the mirror of a class of the asynchronous client."""
    if kind in _mirrors:
        return _mirrors[kind]
    bases = tuple(mirrored(base) for base in kind.__bases__ if issubclass(base, _BASES)) or (Mirror,)
    members = {name: _member(member) for name, member in vars(kind).items() if not name.startswith("_")}
    members |= {"__doc__": _doc(kind), "__module__": "crdtkv.sync", **_OVERRIDES.get(kind, {})}
    members.pop("aclose", None)  # here it is `close`
    made = _mirrors[kind] = type(kind.__name__, bases, members)
    return made


def _member(member: Any) -> Any:
    """Return the mirror of a method or a property."""
    if isinstance(member, property):
        get: Any = member.fget
        return property(functools.wraps(get)(lambda self: _see(self, get)))
    if not inspect.isfunction(member):
        return member
    if inspect.iscoroutinefunction(member):

        def call(self: Mirror, *args: Any, **options: Any) -> Any:
            return _awaited(self, member, args, options)

    else:

        def call(self: Mirror, *args: Any, **options: Any) -> Any:
            return _made(self, member, args, options)

    functools.update_wrapper(call, member)
    call.__doc__ = _doc(member)
    return call


def _awaited(mirror: Mirror, method: Callable[..., Any], args: tuple[Any, ...], options: dict[str, Any]) -> Any:
    """Call a coroutine method. If this process has to connect first, that counts against the call's timeout."""
    thread, given = mirror._thread, options.get("timeout")
    timeout_s = None if given is None else checked_timeout(given, thread.timeout_s)
    if timeout_s is not None and timeout_s != given:
        options["timeout"] = timeout_s  # a deprecated value, which has been reported in the caller's thread
    if mirror._generation != thread.generation:
        began_at = clock.monotonic_s()
        thread.connected(timeout_s)
        if given is not None or "timeout" in (method.__kwdefaults__ or ()):
            options["timeout"] = max(0.001, (timeout_s or thread.timeout_s) - (clock.monotonic_s() - began_at))
    return thread.run(method(mirror._plain(), *map(_plain, args), **options), timeout_s)


def _see(mirror: Mirror, look: Callable[..., T], *args: Any) -> T:
    """Call a method or property that may read what the event loop changes."""
    plain = mirror._plain()
    return mirror._thread.call(lambda: look(plain, *args))


def _made(mirror: Mirror, method: Callable[..., Any], args: tuple[Any, ...], options: dict[str, Any]) -> Any:
    """Call a method that is no coroutine; return a mirror of what it makes."""

    def again(before: Any) -> Any:
        bound = inspect.signature(method).bind(mirror._plain(), *args, **options)
        if isinstance(before, (Session, Watch)):
            bound.arguments["token"] = before.token
        return method(*bound.args, **bound.kwargs)

    made = method(mirror._plain(), *args, **options)
    if isinstance(made, AsyncGenerator):
        return _items(mirror._thread, mirror._thread.generation, made, options.get("timeout"))
    return mirrored(type(made))(mirror._thread, made, again) if isinstance(made, _BASES) else made


def _items(thread: ClientThread, generation: int, found: AsyncGenerator[T, None], timeout: Any) -> Iterator[T]:
    """Iterate over an asynchronous iterator that was made in this generation of its thread.

    The event loop closes an unfinished one when it is garbage collected.

    Raises:
        InvalidRequest: the process was forked since.
    """

    async def some() -> tuple[list[T], CrdtkvError | None]:
        items: list[T] = []
        try:
            async for item in found:
                items.append(item)
                if len(items) == ITEMS_AT_A_TIME:
                    break
        except CrdtkvError as error:
            return items, error  # those before it are good
        return items, None

    timeout_s = timeout if isinstance(timeout, (int, float)) and timeout > 0 else None  # the scan checks it
    while True:
        if thread.generation != generation:
            raise InvalidRequest("a scan cannot continue in a forked process: begin it again")
        items, error = thread.run(some(), timeout_s)
        yield from items
        if error is not None:
            raise error
        if len(items) < ITEMS_AT_A_TIME:
            return


def _plain(argument: Any) -> Any:
    return argument._plain() if isinstance(argument, Mirror) else argument


def _doc(member: Any) -> str | None:
    """Return a docstring, with its examples in synchronous form."""
    return re.sub(r"\b(async|await) ", "", member.__doc__) if member.__doc__ else None


class _InThisThread:
    """A bucket for `update` and `modify`: the caller's function runs in the caller's thread, and may use the client."""

    def __init__(self, bucket: Any) -> None:
        self._bucket = bucket
        self._type_tag = bucket._plain()._type_tag

    async def entry(self, *args: Any, **options: Any) -> Any:
        return self._bucket.entry(*args, **options)

    async def _put_encoded(self, *args: Any, **options: Any) -> Any:
        return _awaited(self._bucket, Bucket._put_encoded, args, options)

    def _conditional(self, key: str | bytes) -> Any:
        target, thread = self._bucket._plain()._conditional(key), self._bucket._thread
        run = target._run

        async def run_and_wait(call: Any) -> Any:
            return thread.run(run(call), call.timeout_s)

        target._run = run_and_wait
        return target


def _in_this_thread(method: Callable[..., Coroutine[Any, Any, Any]]) -> Callable[..., Any]:
    """Return the mirror of a method of `Bucket` that calls a function of its caller."""

    @functools.wraps(method)
    def call(self: Mirror, *args: Any, **options: Any) -> Any:
        try:
            method(_InThisThread(self), *args, **options).send(None)
        except StopIteration as end:
            return end.value
        raise AssertionError("nothing in it waits for the event loop")

    return call


def _acquire(mirror: Mirror, holder: Callable[[], object] | None) -> bool:
    """Take a lock. An interrupt may come after the event loop has finished, so this thread cancels the call."""
    lock: Lock = mirror._plain()
    call = Acquire(lock._lease, holder)
    try:
        return mirror._thread.run(lock._run(call), math.inf)
    except BaseException:
        lock._host.cancel_soon(call)
        raise


def _release(mirror: Mirror, method: Callable[..., Coroutine[Any, Any, T]], *args: Any) -> T:
    """Call a method that frees a lock. An interrupt may come before the event loop has begun it."""
    lock: Lock = mirror._plain()
    acquisition = lock._lease.acquisition
    try:
        return mirror._thread.run(method(lock, *args), math.inf)
    except BaseException:
        if acquisition is not None and acquisition.result:
            lock._host.cancel_soon(acquisition)
        raise


def _enter(self: Mirror) -> Mirror:
    _acquire(self, holder_of(self))
    return self


def _exit(self: Mirror, kind: type[BaseException] | None, *raised: object) -> None:
    """Leave the block of a lock. As in the event loop, a closed client matters only if the lease is left behind."""
    try:
        _release(self, Lock.__aexit__, kind, *raised)
    except CrdtkvError:
        acquisition = self._of._lease.acquisition
        if kind is None and (acquisition is None or acquisition.claim.writes or not acquisition.claim.is_intact):
            raise


def _close_watch(self: Mirror) -> None:
    with suppress(ClosedError):  # the watch has ended with its client
        self._thread.run(self._plain().aclose())


def _next(self: Mirror) -> Any:
    try:
        return self._thread.run(self._plain().__anext__(), math.inf)
    except StopAsyncIteration:
        raise StopIteration from None


#: What differs from the asynchronous class in more than waiting.
_OVERRIDES: dict[type, dict[str, Any]] = {
    Bucket: {"update": _in_this_thread(Bucket.update), "modify": _in_this_thread(Bucket.modify)},
    Lock: {
        "acquire": functools.wraps(Lock.acquire)(lambda self: _acquire(self, None)),
        "renew": functools.wraps(Lock.renew)(lambda self: self._thread.run(self._plain().renew(), math.inf)),
        "release": functools.wraps(Lock.release)(lambda self: _release(self, Lock.release)),
        "__enter__": _enter,
        "__exit__": block_exit(_exit),
    },
    Client: {
        "close": functools.wraps(Client.close)(lambda self: self._thread.close()),
        "__enter__": lambda self: self,
        "__exit__": lambda self, *_: self.close(),
    },
    Session: {"take": functools.wraps(Session.take)(lambda self, token: _see(self, Session.take, token))},
    Watch: {
        "close": functools.wraps(Watch.aclose)(_close_watch),
        "__enter__": lambda self: self,
        "__exit__": lambda self, *_: self.close(),
        "__iter__": lambda self: self,
        "__next__": _next,
    },
}
