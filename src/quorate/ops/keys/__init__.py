"""Inspect the keyspace, as a client of Quorate or upstream etcd.

Reading order: `space` (usage by prefix), `writes` (current write rates by prefix), `history` (the revisions of a key),
`changes` (the revisions under a prefix), `times` (revisions to and from wall-clock times), `rendering` (values for
display) with `linediff`, then `kubernetes` and `kubectl` (decoding of Kubernetes objects). `redact` masks
secrets, which `secret_text` locates in text, and `masked_values` formats the result. `audit` searches the
members' audit logs. `paging` reads large ranges, and `writer` puts keys back for `quorate undo` and the console.
`export` reads the files of `quorate import`; `map_writer` and `map_reader` have the format of `quorate export`,
and `yaml_traps` finds what YAML would misread.
"""
