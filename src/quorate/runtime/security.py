"""Sets up a member's TLS: checks or generates certificates at startup, and creates a `TlsGate` for each TLS listener.

The messages and their order are those of etcd's server/embed/etcd.go (configurePeerListeners,
configureClientListeners). All files are checked before the data directory is loaded. etcd detects a bad certificate for
the client port only when it is ready to serve.
"""

from typing import TYPE_CHECKING, Final

from quorate.base.start_error import StartError
from quorate.base.urls import Url
from quorate.interfaces import Disk, Log
from quorate.runtime.loop import UvLoop
from quorate.runtime.settings import MemberSettings
from quorate.runtime.tls.ciphers import check_http2, check_names
from quorate.runtime.tls.info import TlsInfo
from quorate.runtime.tls.serve import ON_CLIENTS, ON_PEERS, TlsGate
from quorate.tls import TlsError

if TYPE_CHECKING:
    from quorate.runtime.tls.contexts import ClientContext, ServerContext

_EMBED: Final = "embed/etcd.go"
_CONFIG: Final = "embed/config.go"


def _named(headline: str, problem: object) -> StartError:
    """Return a StartError whose fatal log line has the message `headline`."""
    error = StartError(str(problem))
    error.headline = headline
    return error


class Security:
    """The TLS of one member."""

    def __init__(self, settings: MemberSettings, loop: UvLoop, disk: Disk, log: Log) -> None:
        self._settings = settings
        self._loop = loop
        self._disk = disk
        self._log = log
        self._dialing: ClientContext | None = None
        self._peers: ServerContext | None = None
        self._clients: ServerContext | None = None

    # The TLS libraries are imported on first use, so that a member without TLS saves their memory and start-up time.

    def dialing(self) -> ClientContext:
        """Return the context for connections to other members, after `prepare_peers`. Raises StartError or TlsError."""
        from quorate.runtime.tls.contexts import ClientContext

        if self._dialing is None:
            self._dialing = ClientContext(self._settings.peer_tls, self._log)
        return self._dialing

    def _serving(self, info: TlsInfo) -> ServerContext:
        from quorate.runtime.tls.contexts import ServerContext

        return ServerContext(info, self._log)

    def prepare_peers(self) -> None:
        """Check the peer TLS settings, generate an automatic certificate if needed, and warn. Raises StartError."""
        settings, log = self._settings, self._log
        check_names(settings.peer_tls.cipher_suites)
        if settings.peer_auto_tls:
            settings.peer_tls = self._self_signed("peer", settings.peer_tls, settings.listen_peer_urls)
        info = settings.peer_tls
        if not info.empty:
            log.info(_EMBED, "starting with peer TLS", tls_info=info.describe(), cipher_suites=info.cipher_suites)
        for url in settings.listen_peer_urls:
            if url.scheme == "http" and not info.empty:
                text = "scheme is HTTP while key and cert files are present; ignoring key and cert files"
                log.warn(_EMBED, text, peer_url=url.text)
            if url.scheme == "http" and info.client_cert_auth:
                text = "scheme is HTTP while --peer-client-cert-auth is enabled; ignoring client cert auth for this URL"
                log.warn(_EMBED, text, peer_url=url.text)
        try:
            for url in settings.listen_peer_urls:
                if url.is_secure and info.empty:
                    raise StartError(f"cannot listen on TLS for {url.host}: KeyFile and CertFile are not presented")
                if url.is_secure and self._peers is None:
                    self._peers = self._serving(info)
        except (TlsError, StartError) as error:
            problem = str(error)
            log.error(_EMBED, "creating peer listener failed", error=problem)  # noqa: TRY400
            raise StartError(problem) from None
        try:
            if not info.empty or info.trusted_ca_file:
                self.dialing()
        except TlsError as error:
            raise StartError(str(error)) from None

    def peers_of_domain(self, domain: str, members: dict[str, list[str]]) -> None:
        """With SRV discovery and no CA file, require peer certificates to name the domain, as etcd does."""
        info = self._settings.peer_tls
        secure = any(url.startswith("https://") for urls in members.values() for url in urls)
        if secure and not info.trusted_ca_file:
            info.server_name = domain

    def prepare_clients(self) -> None:
        """Like `prepare_peers`, for the client and metrics listeners. Raises StartError."""
        settings, log = self._settings, self._log
        check_names(settings.client_tls.cipher_suites)
        urls = [*settings.listen_client_urls, *settings.listen_client_http_urls]
        if settings.auto_tls:
            settings.client_tls = self._self_signed("client", settings.client_tls, urls)
        info = settings.client_tls
        for url in urls:
            if not url.is_secure:
                if not info.empty:
                    text = "scheme is http or unix while key and cert files are present; ignoring key and cert files"
                    log.warn(_EMBED, text, client_url=url.text)
                if info.client_cert_auth:
                    text = "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for "
                    log.warn(_EMBED, f"{text}this URL", client_url=url.text)
            elif info.empty:
                text = "TLS key/cert (--cert-file, --key-file) must be provided for client url"
                raise StartError(f"{text} {url.text} with HTTPS scheme")
        if any(url.is_secure for url in settings.listen_metrics_urls) and info.empty:
            raise StartError("client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url")
        if any(url.is_secure for url in (*urls, *settings.listen_metrics_urls)):
            try:
                check_http2(info.cipher_suites, info.min_version)
                self._clients = self._serving(info)
            except (TlsError, StartError) as error:
                if any(url.is_secure for url in urls):
                    raise _named("listener failed", error) from None
                raise StartError(str(error)) from None

    def _self_signed(self, what: str, given: TlsInfo, urls: list[Url]) -> TlsInfo:
        """Return settings with a self-signed certificate, or `given` if it already has a certificate."""
        if not given.empty:
            self._log.warn(_CONFIG, f"ignoring {what} auto TLS since certs given")
            return given
        from quorate.runtime.tls.selfcert import self_signed

        settings = self._settings
        directory = f"{settings.server.data_dir}/fixtures/{what}"
        try:
            made = self_signed(self._disk, self._log, directory, urls, settings.self_signed_validity_years)
        except StartError as error:
            raise _named(f"failed to get {what} self-signed certs", error) from None
        # As in etcd, only these TLS settings still apply with a self-signed certificate.
        made.cipher_suites = given.cipher_suites
        made.min_version, made.max_version = given.min_version, given.max_version
        if given.client_cert_auth or given.trusted_ca_file:
            self._log.warn(_CONFIG, f"{what} certificates are not verified with auto TLS")
        return made

    def log_clients(self) -> None:
        """Log the TLS settings of the client listeners."""
        info = self._settings.client_tls
        if not info.empty:
            fields = {"tls-info": info.describe(), "cipher-suites": info.cipher_suites}
            self._log.info(_EMBED, "starting with client TLS", **fields)

    # Gates. Each method returns None for a URL without TLS.

    def gate_for_clients(self, url: Url, allow_plaintext: bool) -> TlsGate | None:
        """Return the gate of a client listener. `allow_plaintext` is for a port with both an http and an https URL."""
        return self._gate(url, self._clients, ON_CLIENTS, check_address=False, allow_plaintext=allow_plaintext)

    def gate_for_metrics(self, url: Url) -> TlsGate | None:
        """Return the gate of a metrics listener."""
        return self._gate(url, self._clients, ON_CLIENTS, not self._settings.client_tls.skip_client_san_verify)

    def gate_for_peers(self, url: Url) -> TlsGate | None:
        """Return the gate of a peer listener."""
        return self._gate(url, self._peers, ON_PEERS, not self._settings.peer_tls.skip_client_san_verify)

    def _gate(
        self, url: Url, context: ServerContext | None, rejected: str, check_address: bool, allow_plaintext: bool = False
    ) -> TlsGate | None:
        if not url.is_secure:
            return None
        assert context is not None, url
        return TlsGate(self._loop, context, self._log, rejected, check_address, allow_plaintext)
