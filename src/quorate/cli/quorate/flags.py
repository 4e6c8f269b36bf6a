"""The global flags of `quorate`: all of etcdctl's. Help shows only the main ones, with shorter descriptions."""

from quorate.cli.etcdctl.flags import GLOBAL_FLAGS as ETCDCTL_FLAGS
from quorate.cli.framework.flags import Flag

FLAGS_NOTE = (
    'All connection flags of etcdctl work, before or after the command; "quorate ctl options" lists them. You can also '
    "set them as ETCDCTL_* variables, such as ETCDCTL_ENDPOINTS."
)
_MAIN_FLAGS = {
    "endpoints": "client URLs of the members, separated by commas",
    "cacert": "CA file for verifying the members' certificates",
    "cert": "client certificate file",
    "key": "client key file",
    "user": "NAME or NAME:PASSWORD; prompts for a missing password",
    "write-out": "output format: simple or json",
}


def _global_flags() -> list[Flag]:
    flags = {flag.name: flag for flag in ETCDCTL_FLAGS}
    flags["write-out"] = flags["write-out"].replace(completions=lambda: ("simple", "json"))
    main = [flags.pop(name).replace(usage=usage) for name, usage in _MAIN_FLAGS.items()]
    return main + [flag.replace(hidden=True) for flag in flags.values()]


GLOBAL_FLAGS = _global_flags()
