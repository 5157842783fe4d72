"""Passes on the greeting of the URL that it is given."""

import os
from collections.abc import Callable
from urllib.request import urlopen


def application(_: object, respond: Callable[..., object]) -> list[bytes]:
    with urlopen(os.environ["GREETING_URL"], timeout=30) as response:
        respond("200 OK", [])
        return [response.read()]
