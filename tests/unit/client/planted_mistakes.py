"""Typical mistakes, each with the error that mypy must report; one that it misses is an unused `ignore`."""

from dataclasses import dataclass

import crdtkv
import crdtkv.sync


@dataclass
class User:
    name: str


def renamed(user: User) -> User:
    return User(user.name.title())


async def with_the_asynchronous_client(kv: crdtkv.Client) -> None:
    users = kv.bucket("users", of=crdtkv.model(User))
    print((await users.get("a")).name)  # type: ignore[union-attr]
    print((await users.get("a", "nobody")).name)  # type: ignore[union-attr]
    print((await users.get("a", User("b"))).nmae)  # type: ignore[attr-defined]
    print((await users.lww().get("a")).name)  # type: ignore[union-attr]
    print((await kv.get("a"))["name"])  # type: ignore[index]
    print((await kv.register("a", of=crdtkv.TEXT).get()).upper())  # type: ignore[union-attr]
    print((await users.entry("a")).value.name)  # type: ignore[union-attr]
    print((await users.put_if_absent("a", User("b"))).entry.value.name)  # type: ignore[union-attr]
    if (found := (await users.get_many(["a"]))["a"]) is not None:
        print(found.name)  # type: ignore[union-attr]
    await users.put("a", 3)  # type: ignore[arg-type]
    await users.put_many({"a": "Ada"})  # type: ignore[dict-item]
    await users.put("a", User("b"), ttl="60")  # type: ignore[arg-type]
    await users.update("a", renamed)  # type: ignore[arg-type]
    await users.modify("a", renamed)  # type: ignore[arg-type]
    await users.modify("a", lambda user: user.nmae, default=User("b"))  # type: ignore[attr-defined]
    users.delete("a")  # type: ignore[unused-coroutine]
    await kv.set("tags", of=crdtkv.TEXT).add(1)  # type: ignore[arg-type]
    await kv.gset("tags").remove("a")  # type: ignore[attr-defined]
    await kv.counter("views").increment(0.5)  # type: ignore[arg-type]
    print(await kv.board("players").score("ada") + 1)  # type: ignore[operator]
    await kv.create_bucket("users", ttl=60)  # type: ignore[call-arg]
    await kv.alter_bucket("users", datacenters="eu")  # type: ignore[arg-type]
    async for change in users.watch():
        print(change.key)  # type: ignore[union-attr]
        if change is not crdtkv.CAUGHT_UP:
            print(change.value.name)  # type: ignore[union-attr]


def with_the_synchronous_client(kv: crdtkv.sync.Client) -> None:
    users = kv.bucket("users", of=crdtkv.model(User))
    print(users.get("a").name)  # type: ignore[union-attr]
    print(users.get("a", "nobody").name)  # type: ignore[union-attr]
    print(users.get("a", User("b")).nmae)  # type: ignore[attr-defined]
    print(kv.get("a")["name"])  # type: ignore[index]
    print(kv.register("a", of=crdtkv.TEXT).get().upper())  # type: ignore[union-attr]
    print(users.entry("a").value.name)  # type: ignore[union-attr]
    if (found := users.get_many(["a"])["a"]) is not None:
        print(found.name)  # type: ignore[union-attr]
    users.put("a", 3)  # type: ignore[arg-type]
    users.modify("a", renamed)  # type: ignore[arg-type]
    kv.create_bucket("users", ttl=60)  # type: ignore[call-arg]
