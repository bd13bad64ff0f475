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

from crdtkv.errors import ConfigError, InvalidRequest
from crdtkv.transfer.records import Line, Record
from crdtkv.transfer.text_input import TextInput

_DELIMITERS = ",\t;|"
_LINES_BEFORE_HEADER = 20
#: The header ends within so many characters. The search splits them many times, and cells take far more memory.
_HEAD_MAX = 1 << 20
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
    lines = _checked(text.lines(record_max, "put one row per line"), table)
    first = _head(lines)
    if not "".join(first).strip():
        return
    delimiter, above = (_delimiter_of(first, table), 0) if table.columns else _find_header(first, table)
    is_padded = not table.columns and 0 < first[above].count(delimiter) == first[above].count(f"{delimiter} ")
    if is_padded:
        note("the header has a space after each delimiter, so spaces there are dropped in all rows")
    rows = _rows(chain(first[above:], lines), delimiter, table, is_padded, above, record_max)
    if titles := [line.strip() for line in first[:above] if line.strip(f'{delimiter}" \r\n')]:
        note(f"skipped what is above the header in line {above + 1}: {' '.join(titles)!r:.80}")
    header = _names(table.columns or next(rows)[1])
    table = _fitted(table, header)
    repeats, may_repeat = 0, len(header) > 1 or table.dialect is None
    for number, cells in rows:
        if not any(map(str.strip, cells)):
            continue
        if may_repeat and cells[0].lstrip("\ufeff").strip() == header[0] and _names(cells) == header:
            repeats += 1
            continue
        _check_no_header(number, cells, header, table)
        try:
            yield Line(_record_of(cells, header, table), f"line {number}")
        except InvalidRequest as error:
            yield Line(error, f"line {number}")
    if repeats:
        note(f"skipped rows that repeat the header: {repeats:,}")


def _head(lines: Iterator[str]) -> list[str]:
    """Take the lines among which the header must be; only the last one can end beyond `_HEAD_MAX`."""
    head: list[str] = []
    for line in islice(lines, _LINES_BEFORE_HEADER):
        head.append(line)
        if sum(map(len, head)) > _HEAD_MAX:
            break
    return head


def _check_no_header(number: int, cells: list[str], header: list[str], table: Table) -> None:
    """Refuse a row with the header's names in another order; without a dialect, also one with them as its key."""
    if len(header) == 1 or not any(table.keys[0] in cell for cell in cells):
        return
    names = _names(cells)
    row = dict(zip(header, names, strict=False))
    refusal = f"line {number}: looks like the header of another table: import each table by itself"
    if sorted(names) == sorted(header):
        raise ConfigError(refusal)
    if table.dialect is None and all(row.get(key) == key for key in table.keys):
        raise ConfigError(f"{refusal}, or pass --format csv if the line is data")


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


def _rows(
    lines: Iterable[str], delimiter: str, table: Table, is_padded: bool, above: int, record_max: int
) -> Iterator[tuple[int, list[str]]]:
    """Yield each row with the number of its first line.

    Quotes let a row span any number of lines. Each column may be as long as a record, because only one may be imported.
    """
    number, length, delimiters, width = above + 1, 0, 0, len(table.columns)

    def counted(line: str) -> str:
        nonlocal length, delimiters
        length += len(line)
        delimiters += line.count(delimiter)
        if length > record_max * max(width, 1) or delimiters > record_max:  # cells take far more memory than text
            raise csv.Error(f"a row must not exceed {record_max:,} characters per column, or as many delimiters")
        return line

    reader = _reader(map(counted, lines), delimiter, table, is_padded)
    try:
        for cells in reader:
            yield number, [*map(_unescaped, cells)] if table.dialect == "cassandra" else cells
            number, length, delimiters, width = above + reader.line_num + 1, 0, 0, width or len(cells)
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
    if sum(map(len, first)) > _HEAD_MAX:
        first = first[:-1]
    if not first:
        raise ConfigError(f"line 1: a header must not exceed {_HEAD_MAX:,} characters: put one row per line")
    # A row with the keys in another case, and its width. It is a title if a wider row has them exactly.
    alike, alike_width = None, 0
    for above in range(len(first)):
        splits = _splits(first[above:], table)
        for delimiter, cells in splits.items():
            names = _names(cells)
            if all(_columns_for(key, names) for key in table.keys) and sum(map(bool, names)) > alike_width:
                titles = [_splits([line], table).get(delimiter, []) for line in first[:above]]
                if all(sum(map(bool, title)) < max(2, len(cells)) for title in titles):
                    if {*table.keys} <= {*names}:
                        return delimiter, above
                    if alike is None:
                        alike, alike_width = (delimiter, above), sum(map(bool, names))
        seen = max(seen, _names(next(iter(splits.values()), [])), key=len)
    if alike is not None:
        return alike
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


def _columns_for(name: str, header: list[str]) -> list[str]:
    """Return the column of this name, or else those that differ from it only in case."""
    return [name] if name in header else [column for column in header if column.casefold() == name.casefold()]


def _fitted(table: Table, header: list[str]) -> Table:
    """Return a table whose columns are spelled as in the header."""
    for name, count in Counter(header).items():
        if name and count > 1:
            raise ConfigError(f"{count} columns are named {name!r}: rename one")

    def spelled(name: str) -> str:
        found = _columns_for(name, header)
        if not name or len(found) != 1:
            raise ConfigError(f"there is no column {name!r}; the columns are {header!r:.200}")
        return found[0]

    value = None if table.value is None else spelled(table.value)
    return table._replace(keys=tuple(map(spelled, table.keys)), value=value)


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
