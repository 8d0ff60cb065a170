#!/usr/bin/env python3
"""Usage: scripts/inventory.py TARGET DIRECTORY

Writes a release's SBOM (kvorum.cdx.json) with cargo-cyclonedx and its licence texts
(THIRD-PARTY.txt) with cargo-about, and adds Lua and the admin UI's libraries to both.
Installs the two tools if they are missing. SOURCE_DATE_EPOCH makes the output reproducible.
"""

import base64
import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
MANIFEST = "--manifest-path crates/kvorum/Cargo.toml"
# Debug builds are quicker to install; only the licence matcher needs optimising.
TOOLS = [
    "cargo-cyclonedx@0.5.10",
    "cargo-about@0.9.3 --features cli --config profile.dev.package.spdx.opt-level=3",
]
LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice)[^.]*(\.txt|\.md)?", re.IGNORECASE)
STANDARD_LICENCE = re.compile(r"licen[cs]e-(mit|apache)(\.txt|\.md)?", re.IGNORECASE)
HEADER = """\
kvorum contains the libraries below. Each licence text is followed by the libraries it covers. The
binary also contains Rust's standard library (MIT OR Apache-2.0) and, if statically linked, the GNU
C Library (LGPL-2.1-or-later). To use another version of that, build kvorum from source.
"""


def cargo(arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments.split()], cwd=ROOT, encoding="utf-8")


def linked_crates(target: str) -> set[str]:
    """The crates in the binary. Both tools also list macros and unused optional dependencies."""
    tree = cargo(
        f"tree --locked {MANIFEST} --target {target} -e normal,no-proc-macro --prefix none"
    )
    return {f"{name} {version}" for name, version in re.findall(r"(?m)^(\S+) v(\S+)", tree)}


def label(package: dict[str, Any]) -> str:
    return f"{package['name']} {package['version']}"


def ui_components() -> list[dict[str, Any]]:
    """The UI's libraries, from its lock file: a release build has no npm."""
    components = []
    lock = json.loads((ROOT / "ui/package-lock.json").read_bytes())
    for path, package in lock["packages"].items():
        if not path or package.get("dev"):
            continue
        name = path.removeprefix("node_modules/")
        purl = f"pkg:npm/{name.replace('@', '%40')}@{package['version']}"
        digest = base64.b64decode(package["integrity"].removeprefix("sha512-"), validate=True)
        components.append(
            {
                "type": "library",
                "bom-ref": purl,
                "purl": purl,
                "name": name,
                "version": package["version"],
                "licenses": [{"expression": package["license"]}],
                "hashes": [{"alg": "SHA-512", "content": digest.hex()}],
            }
        )
    return components


def lua() -> tuple[dict[str, Any], str]:
    """The Lua interpreter and its licence. Both tools miss it, as a build script compiles it."""
    packages = json.loads(cargo("metadata --locked --format-version 1"))["packages"]
    manifest = next(one["manifest_path"] for one in packages if one["name"] == "lua-src")
    header = next(Path(manifest).parent.glob("lua-5.1.*/lua.h"))
    version = header.parent.name.removeprefix("lua-")
    comment = header.read_text("utf-8").rpartition("/****")[2].partition("****/")[0]
    purl = f"pkg:generic/lua@{version}"
    component = {"type": "library", "bom-ref": purl, "purl": purl, "name": "lua", "version": version}
    text = re.sub(r"(?m)^\*+ ?", "", comment).strip()
    return {**component, "licenses": [{"expression": "MIT"}]}, text


def sbom(target: str, linked: set[str]) -> str:
    options = "--format json --spec-version 1.5 --describe binaries --no-build-deps"
    try:
        cargo(f"cyclonedx -q {MANIFEST} --target {target} {options}")
        text = (ROOT / "crates/kvorum/kvorum_bin.cdx.json").read_text("utf-8")
    finally:
        # It writes a file beside the manifest of every binary in the workspace.
        for path in [*ROOT.glob("crates/*/*_bin.cdx.json"), *ROOT.glob("xtask/*_bin.cdx.json")]:
            path.unlink()
    # The output must not depend on the location of the checkout.
    bom = json.loads(text.replace(ROOT.as_uri(), "file://."))
    binary, bundled = bom["metadata"]["component"], [*ui_components(), lua()[0]]
    bom["components"] = [one for one in bom["components"] if label(one) in linked] + bundled
    refs = {one["bom-ref"] for one in [binary, *bom["components"]]}
    edges = {one["ref"]: set(one.get("dependsOn", [])) & refs for one in bom["dependencies"]}
    edges[binary["bom-ref"]].update(one["bom-ref"] for one in bundled)
    bom["dependencies"] = [
        {"ref": ref, "dependsOn": sorted(edges.get(ref, []))} for ref in sorted(refs)
    ]
    return json.dumps(bom, indent=2) + "\n"


def licences(target: str, linked: set[str]) -> str:
    options = "--config scripts/about.toml --frozen --fail --format json"
    report = json.loads(cargo(f"about generate {MANIFEST} --target {target} {options}"))
    users: dict[str, set[str]] = defaultdict(set)
    for licence in report["licenses"]:
        for crate in (use["crate"] for use in licence["used_by"] if label(use["crate"]) in linked):
            users[licence["text"].strip()].add(label(crate))
            # cargo-about omits notices and the licences of vendored C libraries. It replaces a file
            # that it does not recognise with the standard text, which has no copyright line.
            directory = Path(crate["manifest_path"]).parent
            for path in directory.rglob("*"):
                covered = licence["source_path"] and path.parent == directory
                if covered and STANDARD_LICENCE.fullmatch(path.name):
                    continue
                if LICENCE_FILE.fullmatch(path.name) and path.is_file():
                    users[path.read_text("utf-8", "replace").strip()].add(label(crate))
    for component in ui_components():
        path = ROOT / "ui/licences" / component["name"] / "LICENSE"
        users[path.read_text("utf-8").strip()].add(label(component))
    component, text = lua()
    users[text].add(label(component))
    return HEADER + "".join(
        f"\n{'-' * 80}\n\n{text}\n\n" + "".join(f"  {name}\n" for name in sorted(users[text]))
        for text in sorted(users)
    )


def main(target: str, directory: str) -> None:
    installed = cargo("install --list")
    for tool in TOOLS:
        if tool.split()[0].replace("@", " v") + ":" not in installed:
            cargo(f"install --quiet --locked --debug --config profile.dev.debug=0 {tool}")
    # cargo-about runs offline, so that it reads licences only from the crates themselves.
    cargo("fetch --quiet --locked")
    linked = linked_crates(target)
    Path(directory, "kvorum.cdx.json").write_text(sbom(target, linked), "utf-8")
    Path(directory, "THIRD-PARTY.txt").write_text(licences(target, linked), "utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
