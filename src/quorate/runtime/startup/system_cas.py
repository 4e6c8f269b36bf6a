"""Finds a TLS listener that would authenticate its callers by the system's CAs, which certify anybody."""

from quorate.runtime.settings import MemberSettings


def system_cas_problem(settings: MemberSettings) -> str:
    """Return why the member must not start, or "". With auto TLS, a listener verifies nothing."""
    clients = [*settings.listen_client_urls, *settings.listen_client_http_urls, *settings.listen_metrics_urls]
    for side, prefix, info, urls in (
        ("client", "--", settings.client_tls, clients),
        ("peer", "--peer-", settings.peer_tls, settings.listen_peer_urls),
    ):
        secure = [url.text for url in urls if url.is_secure]
        if secure and info.client_cert_auth and not info.trusted_ca_file and not info.empty:
            from quorate.tls.pem import system_bundle

            return (
                f"{prefix}client-cert-auth is set without {prefix}trusted-ca-file, so {secure[0]} would accept a "
                f"{side} certificate from any CA that the system trusts; set {prefix}trusted-ca-file to the CA of your "
                f"{side}s. To trust the system's CAs on purpose, set {prefix}trusted-ca-file={system_bundle()}"
            )
    return ""
