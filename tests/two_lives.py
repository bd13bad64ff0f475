"""Writes for the tests of keys that expire as a whole and are used again."""

from crdtkv.encoding.cbor import encode_value

#: By type, and then a qualifier: an operation that writes a number. A larger number shows in a merge with a smaller.
WRITES = {
    **dict.fromkeys(("register", "lww"), lambda number: ("put", encode_value(number))),
    **dict.fromkeys(("set", "rwset", "gset", "hll"), lambda number: ("add", encode_value(number))),
    **dict.fromkeys(("flag", "dwflag"), lambda _: ("enable",)),
    "counter": lambda number: ("increment", number),
    "maxreg": lambda number: ("set", number),
    "minreg": lambda number: ("set", -number),
    "board": lambda number: ("increment", encode_value("ada"), number),
    "map": lambda number: ("update", ["lww", b"%d" % number], "put", encode_value(number)),
    "set, big": lambda number: ("add", *[encode_value(f"{number}: {member}") for member in range(1000)]),
}


def type_of(kind):
    return kind.partition(",")[0]
