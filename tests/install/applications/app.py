"""Greets, and keeps an upload beside its code. It does not start with another secret."""

import os
from collections.abc import Callable
from pathlib import Path

assert os.environ["SECRET"] == 'p$w "5%" \\ é\nsecond line'


def application(_: object, respond: Callable[..., object]) -> list[bytes]:
    Path("uploads/last").write_text("kept")
    respond("200 OK", [])
    return [f"{os.environ['GREETING']}\n".encode()]
