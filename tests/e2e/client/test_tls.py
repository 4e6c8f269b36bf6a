"""The client and etcdctl with mutual TLS and certificate authentication, against upstream etcd and Quorate."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from quorate.cli.benchmark.main import run as benchmark
from quorate.client import BlockingClient, Client, EtcdError, PermissionDeniedError, TlsOptions
from tests.support.certificates import Authority, Pair
from tests.support.oracle import LONG_TIMEOUT_FLAGS, QUORATE_ETCDCTL, run, running, upstream_binary
from tests.support.tiers import BOTH_KINDS
from tests.support.tls_members import TlsMember, tls_member

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]
FAST_FLAGS = ["--bcrypt-cost=4", "--heartbeat-interval=10", "--election-timeout=100"]


def issue(folder: Path) -> tuple[Authority, Pair, Pair]:
    """Create a new CA, and replace all certificate files. Return the CA, and the server's and the client's pair."""
    ca = Authority(folder)
    old = ca.issue("old", hosts=[], valid=timedelta(days=-1))
    (folder / "expired.pem").write_bytes(old.key.read_bytes() + old.cert.read_bytes())
    return ca, ca.issue("server", hosts=["127.0.0.1"]), ca.issue("client", "someone", hosts=[])


def options(member: TlsMember) -> TlsOptions:
    return TlsOptions(str(member.authority.cert), str(member.client.cert), str(member.client.key))


@pytest.fixture(scope="module", params=BOTH_KINDS)
def member(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsMember]:
    """A member that requires client certificates."""
    ca, server, client = issue(tmp_path_factory.mktemp("tls"))
    flags = [*server.flags(), f"--trusted-ca-file={ca.cert}", "--client-cert-auth", *FAST_FLAGS]
    with tls_member(request.param, ca, flags, client) as member:
        yield member


def test_asyncio_client_works_over_tls_and_fails_without_certificates(member: TlsMember) -> None:
    async def run() -> None:
        for endpoint in (member.endpoint, f"https://{member.endpoint}"):
            async with Client(endpoint, tls=options(member)) as client:
                await client.put("k", "v" * 1_000_000)
                found = await client.get("k")
                assert found is not None
                assert len(found.value) == 1_000_000
        async with Client(f"https://{member.endpoint}", timeout_s=1) as unauthenticated:
            with pytest.raises(EtcdError, match="certificate"):
                await unauthenticated.get("k")

    asyncio.run(run())


@pytest.mark.parametrize(("file", "reason"), [("", "certificate required"), ("expired.pem", "expired certificate")])
def test_error_states_why_client_certificate_was_rejected(member: TlsMember, file: str, reason: str) -> None:
    ca, pair = str(member.authority.cert), str(member.authority.folder / file) if file else ""
    # In TLS 1.3, the client finishes its handshake before the server checks the client certificate. The client
    # therefore sees the rejection only when it tries to read the server's HTTP/2 preface.
    text = f"error reading server preface: remote error: tls: {reason}"
    with (
        BlockingClient(member.endpoint, tls=TlsOptions(ca, pair, pair), timeout_s=1) as client,
        pytest.raises(EtcdError, match=text),
    ):
        client.get("k")
    flags = [f"--cacert={ca}", *([f"--cert={pair}", f"--key={pair}"] if pair else [])]
    # Retry with longer timeouts, because on a busy machine etcdctl can time out before the TLS handshake ends.
    for limit in ("1s", "5s", "30s"):
        endpoint = f"--endpoints=https://{member.endpoint}"
        done = run(*QUORATE_ETCDCTL, endpoint, *flags, f"--command-timeout={limit}", "get", "k")
        if "timed out" not in done.stderr:
            break
    assert text in done.stderr
    assert done.returncode == 1


def test_etcdctl_tls_flags_behave_like_upstream(member: TlsMember) -> None:
    files = member.etcdctl_tls_flags
    # The indexes of the flag combinations in `forms` with which etcdctl should succeed.
    succeeding = (0, 1, 3)
    forms = (
        [*files, f"--endpoints={member.endpoint}"],
        [*files, f"--endpoints=https://{member.endpoint}"],
        [*files[1:], f"--endpoints=https://{member.endpoint}"],
        [*files[1:], "--insecure-skip-tls-verify", f"--endpoints=https://{member.endpoint}"],
        [files[0], f"--endpoints=https://{member.endpoint}"],
        [*files, f"--endpoints=http://{member.endpoint}"],
        [f"--endpoints={member.endpoint}"],
    )
    tools = ([upstream_binary("etcdctl")], QUORATE_ETCDCTL)
    started = []
    with ThreadPoolExecutor(2 * len(forms)) as pool:
        # With the last three flag combinations, etcdctl just times out whatever the server is. To save time, they are
        # skipped when the server is Quorate.
        for number, flags in enumerate(forms if member.kind == "upstream" else forms[:4]):
            limits = LONG_TIMEOUT_FLAGS if number in succeeding else ["--command-timeout=3s"]
            started.append((flags, [pool.submit(run, *tool, "put", "tls", "v", *limits, *flags) for tool in tools]))
    for flags, futures in started:
        upstream, quorate = (future.result() for future in futures)
        assert (quorate.stdout, quorate.returncode) == (upstream.stdout, upstream.returncode), (
            flags,
            quorate.stderr,
            upstream.stderr,
        )
        assert quorate.stderr.splitlines()[-1:] == upstream.stderr.splitlines()[-1:]


def test_certificate_common_name_authenticates_user_unless_password_is_given(
    member: TlsMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.client.channel.AUTH_DISABLED_CACHE_S", 0)
    with (
        BlockingClient(member.endpoint, tls=options(member)) as client,
        BlockingClient(member.endpoint, tls=options(member), user="root", password="toor") as early,
    ):
        early.get("other")
        client.user_add("root", "toor")
        client.user_grant_role("root", "root")
        client.user_add("someone", no_password=True)
        client.role_add("some")
        client.role_grant("some", "readwrite", "some/", prefix=True)
        client.user_grant_role("someone", "some")
        client.auth_enable()
        # This client connected before authentication was enabled. It must now act as root, whose password it has, and
        # not as the user named in its certificate.
        early.put("other", "x")
    try:
        with BlockingClient(member.endpoint, tls=options(member)) as someone:
            someone.put("some/thing", "x")
            with someone.watch("some/", prefix=True, start_revision=1) as watcher:
                assert watcher.next(10) is not None
            with pytest.raises(PermissionDeniedError):
                someone.put("other", "x")
        with BlockingClient(member.endpoint, tls=options(member), user="root", password="toor") as root:
            root.put("other", "x")
    finally:
        with BlockingClient(member.endpoint, tls=options(member), user="root", password="toor") as root:
            root.auth_disable()


def test_watch_and_lease_survive_ca_and_certificate_rotation(member: TlsMember) -> None:
    async def run() -> None:
        async with Client(member.endpoint, tls=options(member), timeout_s=20) as client:
            lease = await client.lease(30)
            await client.put("leased", "x", lease=lease.id)
            async with client.watch("hot/", prefix=True) as watcher:
                for number in range(2):
                    # Use SIGKILL, because after SIGTERM upstream etcd would wait several seconds for the open watch to
                    # end.
                    await asyncio.to_thread(member.kill)
                    issue(member.authority.folder)
                    await asyncio.to_thread(member.start)
                    while True:
                        try:
                            await client.put(f"hot/{number}", "x")
                        except EtcdError as error:
                            assert error.maybe_applied  # noqa: PT017
                        else:
                            break
                    batch = await watcher.next(20)
                    assert batch is not None
                    assert batch.events[0].kv.key == f"hot/{number}".encode()
            assert not lease.lost
            await lease.revoke()

    asyncio.run(run())


def test_benchmark_command_uses_tls_flags(member: TlsMember, capsys: pytest.CaptureFixture[str]) -> None:
    files = member.etcdctl_tls_flags
    args = ["put", "--total=50", "--clients=5", "--conns=2"]
    assert benchmark([f"--endpoints={member.endpoint}", *files, *args]) == 0
    assert "Error distribution" not in capsys.readouterr().out
    assert benchmark([f"--endpoints=https://{member.endpoint}", *args]) == 1
    assert capsys.readouterr().err.startswith("dial error: ")


@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_client_renews_expired_jwt_tokens(kind: str, tmp_path: Path) -> None:
    private = rsa.generate_private_key(65537, 2048)
    pem, pkcs8, public = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.PublicFormat
    (tmp_path / "key.pem").write_bytes(private.private_bytes(pem, pkcs8, serialization.NoEncryption()))
    (tmp_path / "pub.pem").write_bytes(private.public_key().public_bytes(pem, public.SubjectPublicKeyInfo))
    token = f"--auth-token=jwt,pub-key={tmp_path}/pub.pem,priv-key={tmp_path}/key.pem,sign-method=RS256,ttl=1s"
    with running(kind, flags=[token, *FAST_FLAGS]) as member:
        with BlockingClient(member.endpoint) as client:
            client.user_add("root", "toor")
            client.user_grant_role("root", "root")
            client.auth_enable()

        async def run() -> None:
            async with (
                Client(member.endpoint, user="root", password="toor") as client,
                client.watch("k") as watcher,
            ):
                first = (await client.put("k", "0")).header.revision
                for number in range(1, 8):
                    await asyncio.sleep(0.5)
                    await asyncio.gather(client.put("k", str(number)), client.get("k"))
                seen: list[int] = []
                while len(seen) < 8:
                    batch = await watcher.next(10)
                    assert batch is not None
                    seen += [event.kv.mod_revision for event in batch.events]
                assert seen == list(range(first, first + 8))

        asyncio.run(run())
