#!/usr/bin/env python3
"""Builds the manual as pages with a search, and checks their links. Needs mdbook.

Usage: manual.py FOLDER [URL]

The pages are the README and all that it leads to. Their order is that of the README's section "Documentation".
With the URL of a release, the pages install from URL/install.sh, and link to the playground in FOLDER/../playground.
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
additional-css = ["wrap.css"]
[output.html.print]
enable = false
"""
STYLE = "pre > code.wrap { white-space: pre-wrap; overflow-wrap: anywhere; }\n"
# Characters that fit into a block of code.
COLUMNS = 80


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


def for_release(page: Path, text: str, url: str) -> str:
    """Drops the parts between <!-- checkout --> and <!-- /checkout -->, and shows the text of each <!-- release: TEXT -->."""
    text = re.sub(r"<!-- checkout -->.*?<!-- /checkout -->\n", "", text, flags=re.DOTALL)
    text = re.sub(r"<!-- release: (.*?) -->", r"\1", text, flags=re.DOTALL)
    if page.name.endswith("tutorial.md"):
        text = text.replace("sh packages/install.sh", "curl -fsSL $SITE/install.sh | sh -s --")
    if page == README:
        text = text.replace("sh packages/install.sh", "curl -fsSL $SITE/install.sh | sh -s -- \\\n   ")
        start = "**[Try it in the playground](../playground/index.html)** · **[Install it](#install-it)**"
        text = text.replace("\n## ", f"\n{start}\n\n## ", 1)
    return text.replace("$SITE", url)


def wrap_commands(text: str) -> str:
    """Marks the blocks that have a long command. Other blocks scroll, which keeps the columns of their tables."""

    def mark(block: re.Match[str]) -> str:
        commands = re.findall(r"^ *(?:\S*[$#]) .*", block[1], re.MULTILINE)
        return f"```console,wrap\n{block[1]}```" if any(len(line) > COLUMNS for line in commands) else block[0]

    return re.sub(r"```console\n(.*?)```", mark, text, flags=re.DOTALL)


def build(out: Path, url: str | None) -> None:
    text, files = summary()
    with tempfile.TemporaryDirectory() as work:
        book = Path(work)
        for file in files:
            (book / "src" / file).parent.mkdir(parents=True, exist_ok=True)
            if not (SOURCE / file).is_file():
                sys.exit(f"a page links to {file}, which is no file")
            if file.suffix == ".md":
                page = (SOURCE / file).read_text()
                (book / "src" / file).write_text(wrap_commands(for_release(file, page, url) if url else page))
            else:
                shutil.copy(SOURCE / file, book / "src" / file)
        (book / "wrap.css").write_text(STYLE)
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
    if len(sys.argv) not in (2, 3) or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    out = Path(sys.argv[1]).resolve()
    build(out, sys.argv[2].rstrip("/") if len(sys.argv) == 3 else None)
    if dead := dead_links(out):
        sys.exit("dead links:\n" + "\n".join(dead))


if __name__ == "__main__":
    main()
