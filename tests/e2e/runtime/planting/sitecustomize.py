"""Plants bugs in a member and in its child processes. Python imports this module if its folder is in PYTHONPATH.

$PLANTED maps a process's main module to names such as "http.collect:_disk". If the working directory has the file
NAME.fail, the next call of that function deletes the file and raises. A call that returns deletes the file NAME.pass.
"""

import importlib
import json
import os
import sys
from functools import reduce
from types import FunctionType

from quorate.base import bugs


def consume(path):
    try:
        os.unlink(path)
    except FileNotFoundError:
        return False
    return True


def plant(name):
    module, _, path = name.partition(":")
    *owners, attribute = path.split(".")
    owner = reduce(getattr, owners, importlib.import_module(f"quorate.{module}"))
    original = getattr(owner, attribute, bytes)  # the heap is trimmed by a call of this built-in

    def planted_bug(*args, **keywords):
        if consume(f"{name}.fail"):
            raise ZeroDivisionError(f"planted in {name}")
        result = original(*args, **keywords)
        consume(f"{name}.pass")
        return result

    scope = {**globals(), "__name__": f"quorate.{module}"}  # the module in the traceback decides what is fatal
    setattr(owner, attribute, FunctionType(planted_bug.__code__, scope, closure=planted_bug.__closure__))


bugs.PERIOD_NS = 0  # log every bug
if "quorate.cli.etcd" in sys.orig_argv:
    from quorate.http import saturation
    from quorate.runtime import file_metrics

    saturation.SAMPLE_NS = file_metrics.INTERVAL_NS = 1_000_000_000
for main, names in json.loads(os.environ["PLANTED"]).items():
    for each in names if main in sys.orig_argv else ():
        plant(each)
