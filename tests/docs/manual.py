"""Finds the `sh` blocks of the manual."""

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
HEADING_OR_FENCE = re.compile(r"^#+ ([^\n]*)|^ *```([^\n]*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def shell_blocks() -> dict[str, str]:
    """Maps `PAGE#HEADING` to the commands in that section. Pages for contributors are left out."""
    blocks: dict[str, str] = {}
    for path in sorted(DOCS.rglob("*.md")):
        page = path.relative_to(DOCS)
        if page.parts[0] in ("design", "internals"):
            continue
        section = str(page)
        for heading, language, commands in HEADING_OR_FENCE.findall(path.read_text()):
            if heading:
                section = f"{page}#{heading}"
            elif language == "sh":
                blocks[section] = blocks.get(section, "") + commands
    return blocks
