"""CSV and TSV: every cell arrives as the text that was written, or its row is named."""

import csv
import gzip
import io
from contextlib import closing
from typing import Any

import pytest

from crdtkv.errors import ConfigError
from crdtkv.transfer.record_file import FileFormat, RecordFile
from crdtkv.transfer.table_input import Table, table_lines
from crdtkv.transfer.text_input import decoded

ROWS = [
    {"id": "007", "name": 'Zoë "Z"; a,b|c\td', "note": "two\r\nlines\n"},
    {"id": "1e3", "name": " TRUE ", "note": ""},
]


def read(content: str | bytes, *keys: str, encoding: str | None = None, **options: Any) -> tuple[list[Any], list[str]]:
    """Return the key and value of each row, or its failure as text; and the notes."""
    stream = io.BufferedReader(io.BytesIO(content.encode() if isinstance(content, str) else content))
    form = FileFormat(Table(keys or ("id",), **options), encoding)
    with closing(RecordFile(stream, "rows", form=form)) as file:
        file.survey()
        rows = [
            (one["key"], one.get("value", one.get("fields"))) if isinstance(one, dict) else f"{place}: {one}"
            for one, place in file.lines()
        ]
        return rows, file.notes


@pytest.mark.parametrize("delimiter", [",", ";", "\t", "|"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_cells_stay_the_text_that_a_spreadsheet_wrote(delimiter: str, encoding: str) -> None:
    text = io.StringIO()
    csv.writer(text, delimiter=delimiter).writerows([[*ROWS[0]], *(row.values() for row in ROWS)])
    content = text.getvalue().encode(encoding)
    assert read(content) == read(gzip.compress(content)) == ([(row["id"], row) for row in ROWS], [])


def test_another_encoding_must_be_named() -> None:
    content = "id,name\r1,Zoë\r".encode("cp1252")
    with pytest.raises(ConfigError, match=r"line 2: not UTF-8.*--encoding"):
        read(content)
    with pytest.raises(ConfigError, match="unknown encoding"):
        read(content, encoding="hex")
    assert read(content, encoding="cp1252", value="name") == ([("1", "Zoë")], [])


def test_titles_empty_rows_and_empty_columns_are_no_data() -> None:
    rows, notes = read("Customers;;\n\n id ;name;\n1;Ada;\n;;\nid;name;\n2;Bo\n")
    assert rows == [("1", {"id": "1", "name": "Ada"}), ("2", {"id": "2", "name": "Bo"})]
    assert notes == [
        "skipped what is above the header in line 3: 'Customers;;'",
        "skipped rows that repeat the header: 1",
    ]


def test_spaces_after_delimiters_are_dropped_only_if_the_header_has_them() -> None:
    assert read('id, name\n1, "a, b"\n', value="name")[0] == [("1", "a, b")]
    assert read("id,name\n1, a\n", value="name")[0] == [("1", " a")]


def test_options_shape_the_key_and_the_value() -> None:
    assert read("a,1,x\n", "k", "n", columns=("k", "n", "v"), value="v", prefix="t:")[0] == [("t:a:1", "x")]
    assert read("id\n1\n", type_tag="map")[0] == [("1", [{"field": "id", "value": "1"}])]


def test_each_row_that_does_not_fit_is_named_by_its_line() -> None:
    rows, _ = read('id,,name\n1,,"a\nb"\n2\n3,,a,b\n,,a\n4,x,a\n1,,last\n')
    assert rows == [
        "line 2: a later row has the same key, 1, and is imported instead (--key can be repeated)",
        "line 4: the row must have 3 cells, not 1",
        "line 5: the row must have 3 cells, not 4",
        "line 6: the key column 'id' is empty",
        "line 7: column 2 has a value, but no name in the header",
        ("1", {"id": "1", "name": "last"}),
    ]


#: What cqlsh 6.2 writes on Python 3.11.
COPIED = rb"""id,text
1,say \"hi\"
2,"a,b\\nc\\x00\\xa0"
3,C:\\\\new
"""


def test_the_escapes_of_cassandra_are_undone() -> None:
    rows, _ = read(COPIED, value="text", dialect="cassandra")
    assert rows == [("1", 'say "hi"'), ("2", "a,b\nc\0\xa0"), ("3", r"C:\new")]


def test_backslashes_of_plain_csv_stay() -> None:
    assert read("id,path\n1,C:\\new\n", value="path")[0] == [("1", r"C:\new")]
    assert read("id,path\n1,\\\\host\n", value="path", dialect="csv")[0] == [("1", r"\\host")]


@pytest.mark.parametrize(
    ("content", "options", "cause"),
    [
        (COPIED, {}, "line 2: .* pass --format cassandra"),
        ('id,text\n1,"a\\nb"\n', {"dialect": "cassandra"}, "line 2: .* Python 3.10"),
        ("No,name\n1,a\n", {}, r"no header has 'id'; the columns seem to be \['No', 'name'\]"),
        ("ID,Id\n1,a\n", {}, "no column 'id'"),
        ("id,a\nid,b\n", {}, "--format csv if the line is data"),
        ("1,a\n2,id\n3,b\n", {}, "--columns"),
        ("1,a,b\n", {"columns": ("id", "name")}, "how the first row has 2 cells"),
        ("1;2,5\n", {"columns": ("id", "price")}, "--delimiter"),
        ("id,a,a\n", {}, "2 columns are named 'a'"),
        ("id,a\n", {"value": "b"}, "no column 'b'"),
        ('id,a\n1,x\n2,"open\n3,y\n', {}, "line 3: a quoted cell"),
        (b"REDIS0010\xfa\tredis-ver", {}, "redis-server .*crdtkv import redis://"),
        (b"\xd0\xcf\x11\xe0\xa1\xb1", {}, "save the sheet as CSV"),
    ],
)
def test_a_file_that_could_be_misread_is_refused(content: str | bytes, options: dict[str, Any], cause: str) -> None:
    with pytest.raises(ConfigError, match=cause):
        read(content, **options)


@pytest.mark.parametrize("second", ["id,last,first", "last,id,first", "id,city,zip"])
def test_the_header_of_a_second_table_stops_the_import(second: str) -> None:
    with pytest.raises(ConfigError, match="line 3: looks like the header of another table"):
        read(f"id,first,last\n1,Ada,L\n{second}\n2,Turing,Alan\n")


def test_quotes_and_backslashes_are_text_in_the_plain_format() -> None:
    content = 'id\tsize\n"a\t5" \\\\ wide\nb\t"x"\n'
    assert read(content, value="size", dialect="plain") == ([('"a', '5" \\\\ wide'), ("b", '"x"')], [])
    with pytest.raises(ConfigError, match="--format plain"):
        read(content, dialect="csv")


@pytest.mark.parametrize("option", [{"lease_ttl_s": 1.0}, {"may_be_empty": True}])
def test_an_option_for_etcd_is_refused(option: dict[str, Any]) -> None:
    stream, form = io.BufferedReader(io.BytesIO(b"id\n1\n")), FileFormat(Table(("id",)), **option)
    with closing(RecordFile(stream, "rows", form=form)) as file, pytest.raises(ConfigError, match="etcdctl"):
        file.survey()


@pytest.mark.parametrize("header", ["ID,Name", "ID\nid,name", "Export\nId,NAME"])
def test_a_column_may_be_named_in_another_case(header: str) -> None:
    assert read(f"{header}\n1,Ada\n", value="name")[0] == [("1", "Ada")]


@pytest.mark.parametrize("content", ["id,name\nde,a\nid,b\n", "id\nde\nid\n", "ID\nde\nid\n"])
def test_with_a_format_a_key_may_equal_its_column(content: str) -> None:
    assert [key for key, _ in read(content, dialect="csv")[0]] == ["de", "id"]


@pytest.mark.parametrize(
    ("start", "cell", "record_max", "what"),
    [(b"id,", b"ab,", 1000, "line"), (b"id,", b"ab,", 8 << 20, "header"), (b"id\n", b'"\n",', 1000, "row")],
)
def test_an_oversized_row_is_refused_before_it_is_split(start: bytes, cell: bytes, record_max: int, what: str) -> None:
    stream = io.BufferedReader(io.BytesIO(start + cell * 400_000))
    file = RecordFile(stream, "rows", record_max, form=FileFormat(Table(("id",))))
    with closing(file), pytest.raises(ConfigError, match=f"a {what} must not exceed"):
        file.survey()


def test_columns_that_are_not_imported_may_make_a_row_longer_than_a_record() -> None:
    long = b'"' + b"some text\n" * 90 + b'"'
    stream = io.BufferedReader(io.BytesIO(b"id,name,html,text\n" + b"1,Ada,%b,%b\n" % (long, long) * 3))
    with decoded(stream) as text:
        lines = [*table_lines(text, Table(("id",), "name"), 1000, print)]
    assert [line[0]["value"] for line in lines] == ["Ada"] * 3
