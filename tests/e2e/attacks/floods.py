"""Floods of HTTP/2 frames."""

from quorate.wire import frames
from tests.e2e.attacks.rig import (
    RawConnection,
)
from tests.support.wire import split_frames

FLOODS = {
    "PING": frames.frame(frames.PING, 0, 0, bytes(8)),
    "SETTINGS": frames.settings_frame([]),
    "SETTINGS of many": frames.settings_frame([(99, 1)] * 64),
    "PRIORITY": frames.frame(frames.PRIORITY, 0, 3, bytes(5)),
    "WINDOW_UPDATE": frames.window_update(0, 1),
    "RST_STREAM": frames.frame(frames.RST_STREAM, 0, 1, bytes(4)),
    "empty DATA": frames.frame(frames.DATA, 0, 1, b""),
    "unknown": frames.frame(99, 0, 0, b"x" * 100),
    "CONTINUATION": frames.frame(frames.CONTINUATION, 0, 3, b""),
    "header table sizes": None,
}


def flood(client: RawConnection, piece: bytes, count: int) -> None:
    """Send `piece` about `count` times, or until the server closes the connection."""
    batch = piece * max(1, 65536 // len(piece))
    sent = 0
    while sent < count and client.send(batch):
        sent += max(1, 65536 // len(piece))


def whole_frames(seen: bytes) -> list[tuple[int, int, int, bytes]]:
    """Parse the frames in `seen`, ignoring an incomplete frame at the end."""
    at = 0
    while len(seen) - at >= 9 and len(seen) - at >= 9 + int.from_bytes(seen[at : at + 3], "big"):
        at += 9 + int.from_bytes(seen[at : at + 3], "big")
    return split_frames(seen[:at])
