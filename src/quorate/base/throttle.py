"""Limits how often a repeated message is logged."""


class Throttle:
    """Allows the same text again after `repeat_ns`, and another text after `changed_ns`.

    The first message waits from `since_ns` as if one without a text had been logged then. By default it does not wait.
    """

    def __init__(self, repeat_ns: int, changed_ns: int = 0, since_ns: int = -(1 << 62)) -> None:
        self._repeat_ns = repeat_ns
        self._changed_ns = changed_ns
        self._logged_ns = since_ns
        self._text = ""

    def allows(self, now_ns: int, text: str = "") -> bool:
        """Return whether to log the message now. If so, it counts as logged."""
        if now_ns - self._logged_ns < (self._repeat_ns if text == self._text else self._changed_ns):
            return False
        self._logged_ns, self._text = now_ns, text
        return True
