"""`quorate member replace` and `quorate maintain`.

Reading order: `commands` (the declarations), `common` (the session, errors and signals), `replace`, `maintain`.
"""
