"""Mutations that bring back fixed bugs of the JSON gateway and of the other HTTP endpoints."""

from typing import Final

from tests.mutation.fault import Suite, one_edit

GATEWAY: Final = (
    one_edit(
        "gateway-applies-abandoned-write",
        "A waiting JSON write is proposed after its client has disconnected, and can overwrite a newer value.",
        Suite(
            "tests/compat/gateway/test_call.py"
            "::test_write_that_has_waited_is_dropped_if_its_client_has_closed_the_connection"
        ),
        "gateway/call.py",
        " or (self._eof and self._shared.clock() - self._created_ns > HALF_CLOSE_GRACE_NS)",
        "",
    ),
    one_edit(
        "gateway-leaks-watchers",
        "A JSON stream that ends because of an oversized request leaves its watchers behind.",
        Suite(
            "tests/compat/gateway/test_request_bodies.py::test_service_is_notified_when_oversized_request_ends_stream"
        ),
        "gateway/handler.py",
        "self._call.abort(error)",
        "self._call.fail(error)",
    ),
    one_edit(
        "websocket-loses-certificate",
        "The audit log lacks the certificate name of a client that writes through a WebSocket.",
        Suite("tests/unit/audit/test_records.py::test_websocket_request_keeps_the_certificate_name"),
        "gateway/websocket.py",
        "        self.common_name = outer.common_name\n",
        "",
    ),
)

HTTP: Final = (
    one_edit(
        "debug-vars-serve-secrets",
        "/debug/vars serves the passwords on the command line to unauthenticated clients.",
        Suite("tests/compat/http/test_debug.py::test_command_line_is_served_without_secrets[/debug/vars]"),
        "http/debug.py",
        "without_secrets(command)",
        "list(command)",
    ),
    one_edit(
        "anyone-sets-log-level",
        "Any client can change the log level although authentication is enabled.",
        Suite("tests/compat/http/test_debug.py::test_only_root_changes_log_level_when_auth_is_enabled"),
        "http/debug.py",
        "if refused is not None:",
        "if False:",
    ),
)
