"""The metrics about volumes and certificate files follow changes on disk."""

import os
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

from quorate.base.urls import parse_urls
from quorate.runtime.file_metrics import FileMetrics
from quorate.runtime.settings import MemberSettings
from quorate.runtime.tls.info import TlsInfo
from quorate.server.shared.config import ServerConfig
from quorate.tls.validity import Validity
from tests.support.certificates import Authority
from tests.support.fakes.loop import FakeLoop


class Measured:
    """The metrics of a member, on a loop whose timer the test runs."""

    def __init__(self, settings: MemberSettings) -> None:
        self._timers: list[Callable[[], None]] = []
        loop = SimpleNamespace(
            later=lambda _, call: self._timers.append(call),
            work=lambda job, done: done(job(), None),
            supervisor=FakeLoop().supervisor,
        )
        self._metrics = FileMetrics(settings, loop)  # type: ignore[arg-type]
        self._metrics.start()

    def refreshed(self, name: str) -> dict[str, float]:
        self._timers.pop()()
        return {dict(labels).popitem()[1]: value for each, labels, value in self._metrics.samples if each == name}


def test_wal_volume_is_reported_only_if_it_is_separate(tmp_path: Path) -> None:
    (tmp_path / "member/snap").mkdir(parents=True)
    wal = tmp_path / "member/wal"
    wal.symlink_to(tmp_path)
    measured = Measured(MemberSettings(server=ServerConfig(data_dir=str(tmp_path))))
    assert list(measured.refreshed("quorate_volume_free_bytes")) == ["data"]
    wal.unlink()
    wal.symlink_to("/dev")  # another file system
    assert list(measured.refreshed("quorate_volume_free_bytes")) == ["data", "wal"]


def test_renewed_certificate_is_reported_and_a_retired_ca_or_a_pipe_is_not(tmp_path: Path) -> None:
    current, retired = Authority(tmp_path, "current"), Authority(tmp_path, "retired", valid=timedelta(minutes=-1))
    (tmp_path / "cas").write_bytes(retired.cert.read_bytes() + current.cert.read_bytes())
    os.mkfifo(tmp_path / "pipe")
    peer = current.issue("peer", "etcd")
    tls = TlsInfo(str(peer.cert), client_cert_file=f"{tmp_path}/pipe", trusted_ca_file=f"{tmp_path}/cas")
    urls = parse_urls(["https://127.0.0.1:2380"])
    measured = Measured(
        MemberSettings(server=ServerConfig(data_dir=str(tmp_path)), peer_tls=tls, listen_peer_urls=urls)
    )
    renewed = Validity.of_file(str(current.issue("peer", "renewed", valid=timedelta(days=90)).cert))
    assert renewed is not None
    assert measured.refreshed("quorate_certificate_not_after_timestamp_seconds") == {
        "peer": renewed.end.timestamp(),
        "peer-ca": current.certificate.not_valid_after_utc.timestamp(),
    }
