"""Writing the file of `quorate export`, and reading YAML and JSON maps, with and without libyaml."""

import json
import random

import pytest
import yaml

from quorate.ops.keys import export, map_writer
from quorate.ops.keys.export import ExportError, read_export
from quorate.ops.keys.map_writer import END_MARKER
from tests.e2e.backup.exports import HEADER, WORDS, random_bytes

VALUES = {
    b"/a/1": b"one\n two\n\n",
    b"/a/2": "é: 😀".encode(),
    b"/a/3": b"\xff" * 70,
    b"/a/4": b"x\r\n y",
    b"/a/5": b"z",
}


@pytest.fixture(autouse=True, params=["libyaml", "python"])
def _parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "python":
        monkeypatch.delattr(yaml, "CBaseLoader", raising=False)


def written(values: dict[bytes, bytes], prefix: bytes = b"/a/") -> str:
    entries = [map_writer.entry(key, values[key]) for key in sorted(values)]
    return map_writer.header(prefix, True) + "".join(entries) + map_writer.ending(bool(values))


def read(text: str) -> dict[str, str]:
    return {key.decode(): value.decode() for key, value in read_export(text.encode()).values.items()}


@pytest.mark.tier("ci")
def test_export_import_and_export_give_the_same_file_for_any_bytes() -> None:
    rng = random.Random(1)
    for _ in range(400):
        values = {random_bytes(rng) or b"k": random_bytes(rng) for _ in range(rng.randrange(8))}
        text = written(values, prefix := random_bytes(rng))
        found = read_export(text.encode())
        assert (found.values, found.exported) == (values, (prefix, True))
        assert written(found.values, found.exported.key) == text
        assert " \n" not in text.replace("\t", " ")  # an editor would strip it
        typed = [
            [each if isinstance(each, bytes) else each.encode() for each in pair]
            for pair in yaml.safe_load(text).items()
        ]
        assert dict(typed) == values


def test_values_survive_an_editor_that_strips_trailing_whitespace() -> None:
    values = {b"/a/1": b"one \ntwo\n", b"/a/2": b"one\t\ntwo", b"/a/3": b"one\ntwo "}
    saved = "".join(line.rstrip() + "\n" for line in written(values).splitlines())
    assert read_export(saved.encode()).values == values


def test_file_keeps_its_bytes_in_later_releases() -> None:
    values = {**VALUES, b"/a/6": b"\tx\ny", b"/a/7": b"", b"/a/8": b"010", b"/a/9": b"http://db:80/", b"/a/\xff": b"No"}
    assert written(values).splitlines() == [
        '# quorate export: prefix "/a/"',
        *("/a/1: |+", "  one", "   two", ""),
        '/a/2: "é: 😀"',
        *("/a/3: !!binary |", "  " + "/" * 76, "  " + "/" * 17 + "w=="),
        *('/a/4: "x\\r\\n\\', '  \\ y"'),
        "/a/5: z",
        *("/a/6: |2-", "  \tx", "  y"),
        *('/a/7: ""', '/a/8: "010"', "/a/9: http://db:80/", '!!binary L2Ev/w==: "No"'),
        "# end of quorate export",
    ]


def test_json_value_is_written_in_single_quotes() -> None:
    assert map_writer.entry(b"a", rb"""{"uri":"\/it's"}""") == r"""a: '{"uri":"\/it''s"}'""" + "\n"


def test_key_may_follow_the_end_marker() -> None:
    assert read(written({b"/a/1": b"x\n\n"}) + "/a/2: added\n") == {"/a/1": "x\n\n", "/a/2": "added"}
    assert read(f"# a note\n{written({})}/a/2: added\n") == {"/a/2": "added"}


def test_comment_and_conflict_markers_are_accepted_where_they_are_no_mistake() -> None:
    text = 'a: # a note\nb: "" #00ff00\nc:\n#d: 1\ne: x # y\nf: |\n  =======\n'
    assert read(text) == {"a": "", "b": "", "c": "", "e": "x", "f": "=======\n"}


TRAPS = [
    *[(text, "# begins a comment") for text in ("1px #SECRET", "x\t#1", "press #", "#", "## x", "#SECRET\n  x")],
    *[(text, "# begins a comment") for text in ("\n  #SECRET", "\n  #!SECRET\n  x", "!!str x #SECRET")],
    *[(text, "& begins an anchor") for text in ("&SECRET", "&SECRET x", "&x 1\nc: &x 2\nd: *x", "1\n&SECRET c: 1")],
    *[(text, "begins a block") for text in ("|", ">", ">5", "|-", "> # SECRET", "|\n\n# SECRET")],
    *[(text, "joins the lines") for text in ("SECRET\n  x", "\n  a=SECRET\n  b=2", "w" * 80 + "\n\n  SECRET")],
    *[(text, "U+2028") for text in ('"x \u2028 SECRET"', "x # y\u2028c: SECRET", "x\u2028SECRET", "|\n  x\u2028  y")],
    ('"SECRET\x85"', "U+0085"),
    *[(text, "joins the lines") for text in ("'SECRET\n  x'", '"SECRET\n  x"')],
    ("|\n    x\n  #!SECRET", "indented less than its block"),
    ("SECRET\u2029", "U+2029"),
    ("1\n\ufeffc: SECRET", "byte order mark"),
    ("! SECRET", "! begins a tag"),
]


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(("value", "error"), TRAPS, ids=lambda text: ascii(text[-20:]))
def test_value_that_yaml_would_cut_or_change_is_refused(value: str, error: str, newline: str) -> None:
    with pytest.raises(ExportError, match=r"^line [234]: ") as raised:
        read(f"a: é\nb: {value}\nz: 1\n".replace("\n", newline))
    assert (error in str(raised.value), "SECRET" in str(raised.value)) == (True, False)


@pytest.mark.parametrize("value", ["1px solid #fff", "&text", ">", "press #", "! x"])
def test_quotes_that_the_error_advises_keep_the_text(value: str) -> None:
    with pytest.raises(ExportError, match="as in KEY: 'TEXT'"):
        read(f"a: {value}")
    assert read(f"a: '{value}'") == {"a": value}


@pytest.mark.parametrize(
    ("text", "value"),
    [
        *[(text, "x") for text in ("x  # y", "x ## y", "'x' #y", "x\n#y", "x\n  #y", "# y\n  x", "!!binary eA== #y")],
        *[(text, "x") for text in ("|- #y\n  x", "&y 'x'", "&y\n  x\nb: *y", "x # \u2028", "!!str\n  x")],
        ("a#b&c|d>e", "a#b&c|d>e"),
        ("|+\n", "\n"),
        (">-\n  x\n  y", "x y"),
        ('"x\u2028y"', "x\u2028y"),
    ],
)
def test_value_that_has_only_one_meaning_is_accepted(text: str, value: str) -> None:
    assert read(f"a: {text}\n")["a"] == value


def test_file_that_another_program_has_wrapped_is_accepted() -> None:
    rng = random.Random(1)
    values = {"k" * length: " ".join("w" * rng.randrange(1, 30) for _ in range(30)) for length in range(1, 140)}
    for flow in (False, True):
        assert read(yaml.safe_dump(values, default_flow_style=flow)) == values


def test_scalar_is_the_text_that_was_typed() -> None:
    words = WORDS[:-2]
    assert read("".join(f"{word}: {word}\n" for word in words)) == {word: word for word in words}
    assert read("a:\nb: &x !!str 1\nc: *x\nd: |\n  last") == {"a": "", "b": "1", "c": "1", "d": "last\n"}
    assert read("{a: 010}") == {"a": "010"}
    assert read(f'a: "x\n\n{END_MARKER}\n\n"\n') == {"a": f"x\n{END_MARKER}\n"}


def test_json_map_keeps_its_numbers_and_what_yaml_would_misread() -> None:
    assert read('{"a":1.10,\n\t"b":\ttrue,"c":null,"d":-1E3}') == {"a": "1.10", "b": "true", "c": "null", "d": "-1E3"}
    values = {"k" * 2000: "😀", "{[": 'a\x85\x7f"/\u2028 }'}
    assert read(json.dumps(values, indent="\t")) == read(json.dumps(values, ensure_ascii=False)) == values


def test_map_may_have_the_field_names_of_etcdctl() -> None:
    values = {"header": "h", "kvs": "k", "count": "3"}
    assert read("header: h\nkvs: k\ncount: 3\n") == values
    assert read('{"header":"h","kvs":"k","count":3,"a":"b"}') == {**values, "a": "b"}
    assert read('{"kvs":[{"key":"YQ==","value":"Yg=="}],"note":"x"}') == {"a": "b"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("end", ["", " \n\n\n", "\n# a note\n"])
def test_export_is_the_same_after_an_editor_has_saved_it(encoding: str, newline: str, end: str) -> None:
    found = read_export((written(VALUES).rstrip() + end).replace("\n", newline).encode(encoding))
    assert (found.values, found.exported) == (VALUES, (b"/a/", True))


def test_export_that_is_cut_anywhere_is_refused() -> None:
    data = written({**VALUES, b"/a/0": f"x\n{END_MARKER}\n".encode()}).rstrip().encode()
    for length in range(1, len(data)):
        with pytest.raises(ExportError, match="cut short"):
            read_export(data[:length])


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("a: SECRET\r\nb: 2\r\n'a': SECRET\r\n", "line 3: the key 'a' is already on line 1"),
        ('{"a":"SECRET",\n"a":1}', "line 2: the key 'a' is already on line 1"),
        ("a: é😀é😀é😀\nb:\n  c: SECRET\n", "line 3: a nested map"),
        ("a: " + "[" * 100_000, "line 1: a nested map"),
        ('{"a":1,\n"b":["SECRET"]}', "line 2: a nested map"),
        ('{"a":' * 100_000, "nested too deeply"),
        ("a: 1\n---\nb: 2\n", "line 2: a second YAML document"),
        ("a: 1\nb: !SECRET x\n", "line 2: ! begins a tag"),
        ("a: !SECRET!x y\n", "line 1: invalid YAML"),
        ("{a: 1,SECRET}", "line 1: an entry between braces"),
        ("```yaml\na: SECRET\n```\n", "line 1: ``` is a code fence"),
        ('// SECRET\n{"a": 1}', "line 1: JSON and YAML have no // comments"),
        ("a: 1\nb:\xa0SECRET\n", "line 2: a no-break space follows the colon"),
        ("!!set {a}", "line 1: the map has an unknown tag"),
        ("a: *SECRET\n", "line 1: * begins an alias"),
        ("a: !!binary SECRET!\n", "line 1: the text after !!binary is not base64"),
        ("a: 1\nb: SECRET: x\n", "line 2: invalid YAML"),
        ('a: 1\nb: "SECRET\nc: 1\n', "line 2: invalid YAML"),
        ("a: 1\nSECRET\nc: 1\n", "line 2: invalid YAML"),
        ('a: "\\UFFFFFFFF"\n', "line 1: invalid YAML"),
        ("a: 1\nb: SECRET\x1b\n", "line 2: YAML forbids control characters"),
        ('{"a":"\\ud83d"}', "line 1: an escape is a surrogate"),
        ('"": SECRET', "line 1: the key is empty"),
        ("- SECRET\n", "line 1: expected a map"),
        ("a=SECRET\n", "or a YAML or JSON map"),
        ('{"count":3}', "--count-only"),
        ('"ClusterID" : 1\n"Key" : "a"\n', "invalid JSON"),
        ("Error: context deadline exceeded\n", "invalid JSON"),
        ("app:\n  db: SECRET\n", "as in /app/db/url: VALUE"),
        ("é: 1\nb: #SECRET\n", "line 2: # begins a comment"),
        ("a: !!str  #SECRET\n", "line 1: # begins a comment"),
        ("<<<<<<< HEAD\na: SECRET\n=======\n>>>>>>> other\n", "line 1: the file has a merge conflict"),
        ('a: "x\r\n=======\r\n  SECRET"\r\n', "line 2: the file has a merge conflict"),
        ('{\n<<<<<<< HEAD\n"a": "SECRET"\n', "line 2: the file has a merge conflict"),
        (f"{HEADER}a: 1\n{END_MARKER}\n" * 2, "line 4: a second export"),
        (f"a: 1\n{END_MARKER}\n", "line 2: the export ends here, but lacks its first line"),
        (f"# quorate export: prefix /a\na: 1\n{END_MARKER}\n", "line 1: the header is invalid"),
    ],
    ids=lambda text: ascii(text[-20:]),
)
def test_error_names_its_line_and_quotes_no_value(text: str, error: str) -> None:
    with pytest.raises(ExportError) as raised:
        read(text)
    assert error in str(raised.value)
    assert "SECRET" not in str(raised.value)


def test_size_limit_holds_after_aliases_are_expanded() -> None:
    text = f"a: &x {'v' * (export.BYTES_MAX // 1000)}\n" + "".join(f"k{number}: *x\n" for number in range(1000))
    with pytest.raises(ExportError, match=r"line 1000: .* aliases expanded, are larger than the limit"):
        read(text)


@pytest.mark.parametrize("style", ["'", '"', "|"])
def test_lines_as_pyyaml_writes_them_are_accepted(style: str) -> None:
    value = "one\n\n#two\n" + "word " * 40 + "end\n"
    assert read(yaml.dump({"a": value}, default_style=style) + "#b: 1\n") == read(json.dumps({"a": value}))
