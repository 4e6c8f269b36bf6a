"""The section of docs/reference/limits.md on `quorate import` and its file. tools/gen_limits_doc.py writes the page."""

from __future__ import annotations


def import_section(size_limit: str) -> str:
    """Return the section as Markdown."""
    return f"""\
### quorate import

The file is a YAML or JSON map of keys to values, or the output of `etcdctl get -w json`, whose `count` need not match.
It can be UTF-8 or UTF-16. `quorate export` writes such a map, sorted by the bytes of the keys:

```yaml
# quorate export: prefix "/app/"
/app/icon: !!binary iVBORw0KGgo=
/app/motd: |
  Two lines, each with
  a line break at its end.
/app/name: shop
/app/version: "1.10"
# end of quorate export
```

- **Each scalar is the text that was typed,** with or without quotes: `no`, `010`, `1.10`, `~`, and JSON's `true` and
  `null`. `KEY:` alone has an empty value. YAML's syntax still applies, so quote text that contains ` #` or `: `, or
  begins with punctuation such as `&`, `*`, `!` or `{{`. An alias may repeat a scalar.
- **Export quotes what other YAML readers could misread.** One line that contains `"`, such as JSON, is in single
  quotes. It writes several lines as a block scalar (`|`), or in double
  quotes if they have trailing spaces, or control characters such as a carriage return.
  Keys and values that are not UTF-8, or have a zero
  byte, are base64 after `!!binary`. An export without keys has the map `{{}}`.
- **The header and the end marker show that an export is complete.** A file needs both, or neither. Keys may follow
  the marker.
- **A JSON object counts as etcdctl's output** if `header` is an object, if `kvs` is a list, an object, a boolean or
  null, or if it has no other fields than `header`, `kvs`, `count` and `more`. Write such a map as YAML.

| A file is refused if | What to do |
|---|---|
| It has only one of the header and the end marker | Export again, because keys may be missing, and the last value may be cut. If `yq` has deleted the marker, add it again. |
| It has the markers of a merge conflict | Resolve the conflict. |
| An empty value is followed by `#` and text, as in `KEY: #00ff00` | Quote the value. For a comment, put a space after `#`. |
| It has a nested map or list, or a tag other than `!!binary` and `!!str` | Write each key in full, as in `/app/db/url: VALUE`. To store the text, quote it, or write it as a block scalar. |
| It has a key twice (in etcdctl's output, with different values) | Remove one entry. |
| It has several exports or documents, one after another | Import each separately. |
| It exceeds {size_limit}, also after aliases are expanded | Export smaller prefixes, or use a mirror. |
| It was cut short by `etcdctl get --limit` | Export again, or add `--allow-partial`. |
| No key has a value, as with `etcdctl get --keys-only` | Export again. If all values really are empty, add `--allow-empty-values`. |

`--delete-missing` also refuses a file that `--limit` has cut short, even with `--allow-partial`, and a file that has no
key under `--source-prefix`. If the file has a header, `--source-prefix` must begin with the prefix that it names. If
`--source-prefix` ends with a slash, so must `--dest-prefix`.

- The command needs about 40 MiB of memory, plus six times the file's size, plus about 300 bytes for each key.
- Keys are written in key order, up to 128 in a transaction, and get new revisions and versions. Deletions are written
  last. A transaction holds each key twice, so a value that barely fits `--max-request-bytes` may be skipped.
- The command refuses keys and values that exceed the free quota, and warns if they come close. Both checks need
  permission to read the member's status, and etcd 3.6 or later."""  # noqa: E501
