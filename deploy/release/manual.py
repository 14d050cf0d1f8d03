#!/usr/bin/env python3
"""Builds the manual as pages with a search, and checks their links. Needs mdbook.

Usage: manual.py FOLDER

The pages are the README and all that it leads to. Their order is that of the README's section "Documentation".
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

SOURCE = Path(__file__).resolve().parents[2]
README = Path("README.md")
BOOK = """
[book]
title = "gossipd"
[build]
use-default-preprocessors = false
[output.html]
no-section-label = true
smart-punctuation = false
[output.html.print]
enable = false
"""


def links(page: Path, text: str) -> list[Path]:
    """The files of the repository that a text of this page links to."""
    prose = "".join(text.split("```")[::2])
    targets = (urlsplit(link) for link in re.findall(r"\]\(([^)\s]+)\)", prose))
    return [Path(os.path.normpath(page.parent / target.path)) for target in targets if target.path and not target.scheme]


def title(page: Path) -> str:
    return (SOURCE / page).read_text().partition("\n")[0].lstrip("# ").partition(":")[0]


def summary() -> tuple[str, list[Path]]:
    """mdbook's list of pages, and all files that the pages need."""
    files, lines = [README], ["[Overview](README.md)"]

    def add(found: list[Path]) -> None:
        for file in dict.fromkeys(found):
            if file not in files:
                files.append(file)
                lines.extend([f"- [{title(file)}]({file})"] if file.suffix == ".md" else [])

    index = (SOURCE / README).read_text().partition("\n## Documentation\n")[2]
    for heading, table in re.findall(r"^\| (\w+) \| \|\n((?:\|.*\n)+)", index, re.MULTILINE):
        lines.append(f"\n# {heading.capitalize()}\n")
        add(links(README, table))
    # The list grows in this loop.
    for page in files:
        add(links(page, (SOURCE / page).read_text()) if page.suffix == ".md" else [])
    return "\n".join(lines) + "\n", files


def build(out: Path) -> None:
    text, files = summary()
    with tempfile.TemporaryDirectory() as work:
        book = Path(work)
        for file in files:
            (book / "src" / file).parent.mkdir(parents=True, exist_ok=True)
            if not (SOURCE / file).is_file():
                sys.exit(f"a page links to {file}, which is no file")
            shutil.copy(SOURCE / file, book / "src" / file)
        (book / "src/SUMMARY.md").write_text(text)
        (book / "book.toml").write_text(BOOK)
        subprocess.run(["mdbook", "build", book], check=True, env={**os.environ, "MDBOOK_LOG": "warn"})
        shutil.copytree(book / "book", out, dirs_exist_ok=True)


class Page(HTMLParser):
    def __init__(self, file: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.links: list[tuple[str, str]] = []
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.ids.update(value or "" for name, value in attrs if name == "id")
        self.links += [(tag, value or "") for name, value in attrs if name in ("href", "src")]


def dead_links(out: Path) -> list[str]:
    """Also each file that a page would load from another address."""
    pages = {file: Page(file) for file in out.rglob("*.html")}
    dead = []
    for file, page in pages.items():
        for tag, link in page.links if file.name != "404.html" else []:
            url = urlsplit(link)
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            if url.scheme or url.netloc:
                is_sound = tag == "a"
            else:
                is_sound = target.exists() and (not url.fragment or target in pages and unquote(url.fragment) in pages[target].ids)
            dead += [] if is_sound else [f"{file.relative_to(out)}: {link}"]
    return dead


def main() -> None:
    if len(sys.argv) != 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    out = Path(sys.argv[1]).resolve()
    build(out)
    if dead := dead_links(out):
        sys.exit("dead links:\n" + "\n".join(dead))


if __name__ == "__main__":
    main()
