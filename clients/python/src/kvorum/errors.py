"""What can go wrong, and whether it may have happened."""

from __future__ import annotations

from typing import ClassVar, Literal

Executed = Literal["no", "unknown"]
"""Whether a failed request may have taken effect."""


class KvorumError(Exception):
    """Why a request failed. Its subclasses say what the caller can do."""

    executed: ClassVar[Executed] = "no"
    """``"no"``: nothing happened and nothing will. ``"unknown"``: read before you decide."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        """The stable code, the same in every protocol, such as ``"TIMEOUT"``."""
        self.message = message

    def __str__(self) -> str:
        return f"{self.message} ({self.code})"


class InvalidRequest(KvorumError):
    """The request itself is wrong and was not executed; sending it again will not help."""


class Compacted(InvalidRequest):
    """The history no longer reaches back to a watch's cursor or version: start over with `initial_state`."""


class Unavailable(KvorumError):
    """The request was not executed and never will be: it may be sent again."""


class OutcomeUnknown(KvorumError):
    """The request may have been executed, or may yet be: read before you decide."""

    executed: ClassVar[Executed] = "unknown"
