"""Reads CSV and TSV as spreadsheets and Cassandra's `COPY TO` write them. Every cell stays text.

The header is the first row that has the key columns, and the delimiter is the one that makes it so. Only titles may
precede it. A row that does not fit the header is refused alone. Broken quoting ends the import, because it is then
unknown where the later rows begin.

cqlsh escapes twice: it writes backslashes and control characters as Python does, and then escapes backslashes and
quotes for CSV. Before Python 3.10, its second step left backslashes alone, which cannot be undone reliably.
"""

import csv
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Any, Literal, NamedTuple

from crdtkv.backup.records import Line, Record
from crdtkv.backup.text_input import TextInput
from crdtkv.errors import ConfigError, InvalidRequest

_DELIMITERS = ",\t;|"
_LINES_BEFORE_HEADER = 20
_CSV_ESCAPE = re.compile(r'\\[\\"]')
_TEXT_ESCAPE = re.compile(r"\\(x[0-9a-f]{2}|[\\nrt])")
_ESCAPED = {"\\": "\\", "n": "\n", "r": "\r", "t": "\t"}


class Table(NamedTuple):
    """How rows become records.

    The key is `prefix` and the cells of `keys`, joined by colons. The value is the cell of `value`, or else all cells
    by column. `columns` are those of a file without a header. In the `dialect` "plain", quotes are text.
    Without a dialect, a file must read the same as "csv" and as "cassandra".
    """

    keys: tuple[str, ...]
    value: str | None = None
    type_tag: str = "register"
    prefix: str = ""
    columns: tuple[str, ...] = ()
    delimiter: str | None = None
    dialect: Literal["csv", "cassandra", "plain"] | None = None


def table_lines(text: TextInput, table: Table, record_max: int, note: Callable[[str], None]) -> Iterator[Line]:
    """Yield a record for each row that is not empty.

    Raises:
        ConfigError: the header lacks a column, or the quoting is broken.
    """
    csv.field_size_limit(max(record_max, csv.field_size_limit()))
    lines = _checked(text.lines(), table)
    first = list(islice(lines, _LINES_BEFORE_HEADER))
    if not "".join(first).strip():
        return
    delimiter, above = (_delimiter_of(first, table), 0) if table.columns else _find_header(first, table)
    is_padded = not table.columns and 0 < first[above].count(delimiter) == first[above].count(f"{delimiter} ")
    if is_padded:
        note("the header has a space after each delimiter, so spaces there are dropped in all rows")
    rows = _rows(_reader(chain(first[above:], lines), delimiter, table, is_padded), above, table)
    if titles := [line.strip() for line in first[:above] if line.strip(f'{delimiter}" \r\n')]:
        note(f"skipped what is above the header in line {above + 1}: {' '.join(titles)!r:.80}")
    header = _names(table.columns or next(rows)[1])
    _check_header(header, table)
    repeats = 0
    for number, cells in rows:
        if not any(map(str.strip, cells)):
            continue
        if cells[0].lstrip("\ufeff").strip() == header[0] and _names(cells) == header:
            repeats += 1
            continue
        if _is_another_header(cells, header, table):
            raise ConfigError(f"line {number}: looks like the header of another table: import each table by itself")
        try:
            yield Line(_record_of(cells, header, table), f"line {number}")
        except InvalidRequest as error:
            yield Line(error, f"line {number}")
    if repeats:
        note(f"skipped rows that repeat the header: {repeats:,}")


def _is_another_header(cells: list[str], header: list[str], table: Table) -> bool:
    """Return whether a row has the names of the key columns as its key, or the header's names in another order."""
    if not any(table.keys[0] in cell for cell in cells):
        return False
    names = _names(cells)
    row = dict(zip(header, names, strict=False))
    return len(header) > 1 and (sorted(names) == sorted(header) or all(row.get(key) == key for key in table.keys))


def _checked(lines: Iterable[str], table: Table) -> Iterator[str]:
    """Yield the lines, unless their backslashes show that the dialect may be wrong."""
    for number, line in enumerate(lines, 1):
        if table.dialect is None and _CSV_ESCAPE.search(line):
            raise ConfigError(
                f'line {number}: \\\\ or \\" may be an escape: pass --format cassandra if COPY TO wrote the file, '
                "or --format csv to keep backslashes as they are"
            )
        if table.dialect == "cassandra" and "\\" in _CSV_ESCAPE.sub("", line):
            raise ConfigError(f"line {number}: a backslash is not escaped: export with cqlsh on Python 3.10 or later")
        yield line.removeprefix("\ufeff") if number == 1 else line


def _reader(lines: Iterable[str], delimiter: str, table: Table, is_padded: bool = False) -> Any:
    escape = "\\" if table.dialect == "cassandra" else None
    quote = None if table.dialect == "plain" else '"'
    return csv.reader(
        lines, delimiter=delimiter, quotechar=quote, escapechar=escape, skipinitialspace=is_padded, strict=True
    )


def _rows(reader: Any, above: int, table: Table) -> Iterator[tuple[int, list[str]]]:
    """Yield each row with the number of its first line."""
    number = above + 1
    try:
        for cells in reader:
            yield number, [*map(_unescaped, cells)] if table.dialect == "cassandra" else cells
            number = above + reader.line_num + 1
    except csv.Error as error:
        raise ConfigError(
            f"line {number}: a quoted cell is malformed, not closed or too long ({error}); if the file does not "
            "quote its cells, pass --format plain"
        ) from None


def _unescaped(cell: str) -> str:
    return _TEXT_ESCAPE.sub(lambda found: _ESCAPED.get(found[1]) or chr(int(found[1][1:], 16)), cell)


def _splits(lines: list[str], table: Table) -> dict[str, list[str]]:
    """Return the first row of some lines for each possible delimiter, the one with the most cells first."""
    rows: dict[str, list[str]] = {}
    for delimiter in table.delimiter or _DELIMITERS:
        try:
            rows[delimiter] = next(_reader(lines, delimiter, table), [])
        except csv.Error:
            continue
    return dict(sorted(rows.items(), key=lambda pair: -len(pair[1])))


def _find_header(first: list[str], table: Table) -> tuple[str, int]:
    """Return the delimiter, and the number of lines above the header."""
    seen: list[str] = []
    for above in range(len(first)):
        splits = _splits(first[above:], table)
        for delimiter, cells in splits.items():
            if {*table.keys} <= {*_names(cells)}:
                titles = [_splits([line], table).get(delimiter, []) for line in first[:above]]
                if all(sum(map(bool, title)) < max(2, len(cells)) for title in titles):
                    return delimiter, above
        seen = max(seen, _names(next(iter(splits.values()), [])), key=len)
    raise ConfigError(
        f"no header has {' and '.join(map(repr, table.keys))}; the columns seem to be {seen!r:.200}: "
        "check --key and --delimiter, or name the columns of a file without a header with --columns"
    )


def _delimiter_of(first: list[str], table: Table) -> str:
    splits = _splits([line for line in first if line.strip()], table)
    fitting = [delimiter for delimiter, cells in splits.items() if len(cells) == len(table.columns)]
    if not table.delimiter and (not fitting or len(fitting) > 1 < len(table.columns)):
        raise ConfigError(
            f"cannot tell how the first row has {len(table.columns)} cells: check --columns or --delimiter"
        )
    return table.delimiter or fitting[0]


def _names(cells: Iterable[str]) -> list[str]:
    return [cell.lstrip("\ufeff").strip() for cell in cells]


def _check_header(header: list[str], table: Table) -> None:
    for name, count in Counter(header).items():
        if name and count > 1:
            raise ConfigError(f"{count} columns are named {name!r}: rename one")
    for name in (*table.keys, *([] if table.value is None else [table.value])):
        if not name or name not in header:
            raise ConfigError(f"there is no column {name!r}; the columns are {header!r:.200}")


def _record_of(cells: list[str], header: list[str], table: Table) -> Record:
    if any(cells[len(header) :]) or any(header[len(cells) :]):
        raise InvalidRequest(f"the row must have {len(header)} cells, not {len(cells)}")
    row = dict(zip(header, cells, strict=False))
    if row.pop("", None) is not None and table.value is None:
        for number, (name, cell) in enumerate(zip(header, cells, strict=False), 1):
            if cell and not name:
                raise InvalidRequest(f"column {number} has a value, but no name in the header")
    for name in table.keys:
        if not row[name]:
            raise InvalidRequest(f"the key column {name!r} is empty")
    record = {"key": table.prefix + ":".join([row[name] for name in table.keys]), "type": table.type_tag}
    if table.type_tag == "map":
        return {**record, "fields": [{"field": name, "value": cell} for name, cell in row.items()]}
    return {**record, "value": row if table.value is None else row[table.value]}
