"""The console that `etcd --listen-console-url` runs beside its member: see `quorate.runtime.console`."""

from __future__ import annotations

import json
import os
import sys
import threading
from contextlib import suppress
from urllib.parse import urlsplit

from quorate.client import TlsOptions
from quorate.ops.probe.access import Access


def main() -> None:
    """Serve the console until stdin ends."""
    told = json.loads(sys.stdin.readline())
    path = told["address_file"]
    threading.Thread(target=end_with_stdin, args=[path], daemon=True).start()
    url = urlsplit(told["listen"])
    endpoints = told["endpoints"]
    tls = None
    if endpoints[0].startswith("https"):
        tls = TlsOptions(told["ca"], told["client_cert"], told["client_key"])
    try:
        from quorate.console.serve import Site, listen, serve

        site = Site(listen(url.hostname or "", url.port or 0), url.hostname or "")
    except ImportError as error:
        sys.exit(f"the console does not start: {error}; it needs `pip install starlette uvicorn`")
    except OSError as error:
        sys.exit(f"the console does not start: listen {url.netloc}: {error.strerror or error}")
    if url.scheme == "https":
        site.cert_file, site.key_file = told["cert"], told["key"]
    site.command = f"etcdctl --endpoints={','.join(told['advertised'])}"
    serve(Access(endpoints, tls), site, lambda address: announce(address, path))


def announce(address: str, path: str) -> None:
    """Keep an address in a file that nobody else can read, "" for none; who has started the member by hand sees it."""
    with suppress(OSError):
        os.unlink(path)
    if address:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(f"{address}\n")
        if sys.stdout.isatty():
            print(f"console: {address}", flush=True)


def end_with_stdin(path: str) -> None:
    """Leave when the member has gone."""
    sys.stdin.read()
    announce("", path)
    os._exit(0)


if __name__ == "__main__":
    main()
