"""Every public name and parameter of the released client still exists."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from pathlib import Path

import kvorum

_FIXTURES = Path(__file__).parents[3] / "tests/e2e/fixtures"


def public_names() -> Iterator[str]:
    for name in kvorum.__all__:
        yield name
        exported = getattr(kvorum, name)
        if not inspect.isclass(exported):
            continue
        for attribute, member in inspect.getmembers(exported):
            if attribute.startswith("_") and attribute not in ("__init__", "__enter__", "__aenter__"):
                continue
            if inspect.isfunction(member):
                for position, parameter in enumerate(inspect.signature(member).parameters.values()):
                    place = "keyword" if parameter.kind is parameter.KEYWORD_ONLY else position
                    default = "" if parameter.default is parameter.empty else f"={parameter.default!r}"
                    yield f"{name}.{attribute} {place} {parameter.name}{default}"
            elif not hasattr(Exception, attribute):
                yield f"{name}.{attribute}"


def test_released_names_and_parameters_remain() -> None:
    for release in ("b5e232b", "a4e0787"):
        released = set((_FIXTURES / release / "api/python-client.txt").read_text().splitlines())
        assert released
        assert released - set(public_names()) == set()
