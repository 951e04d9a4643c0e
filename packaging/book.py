"""Keeps the links of the manual's site alive.

The manual links to files outside docs/, such as ARCHITECTURE.md and the chart's values, which mdBook does not publish.
As a preprocessor of mdBook (no arguments), this script adds each linked file to the site as a page below repository/,
and points the links there. It also appends the generated references that scripts/site.sh has written to
target/reference. `book.py check DIR` reports the dead links of a built site.
"""

import json
import posixpath
import re
import sys
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

Chapter = dict[str, Any]

# Code, which is skipped, or the target of an inline link up to its anchor. A colon marks a URL scheme.
CODE_OR_LINK = re.compile(r"^ *```.*?^ *```|`[^`\n]*`|\]\((?P<target>[^)#:\s]+)(?=[#)])", re.MULTILINE | re.DOTALL)


def site_path(file: str) -> str:
    """Returns the path on the site of a file in the repository."""
    if file == "docs/SUMMARY.md":
        # mdBook renders the summary as toc.html.
        return "toc.md"
    if file.startswith("docs/"):
        return file.removeprefix("docs/")
    return f"repository/{file.removesuffix('.md')}.md"


def relink(text: str, file: str, outside: list[str]) -> str:
    """Rewrites the links in `file` for the site, and appends their new targets outside docs/ to `outside`."""

    def replace(match: re.Match[str]) -> str:
        if not match["target"]:
            return match[0]
        target = posixpath.normpath(posixpath.join(posixpath.dirname(file), match["target"]))
        if not target.startswith("docs/") and target not in outside:
            outside.append(target)
        return "](" + posixpath.relpath(site_path(target), posixpath.dirname(site_path(file)) or ".")

    return CODE_OR_LINK.sub(replace, text)


def chapters(items: list[Any]) -> list[Chapter]:
    """Returns the chapters among mdBook's items, at any depth."""
    own = [item["Chapter"] for item in items if isinstance(item, dict) and "Chapter" in item]
    return own + [nested for chapter in own for nested in chapters(chapter["sub_items"])]


def outside_chapter(root: Path, file: str, outside: list[str]) -> Chapter:
    """Returns a chapter that shows a file from outside docs/."""
    if not (root / file).is_file():
        sys.exit(f"the manual links to {file}, which is not a file")
    text = (root / file).read_text(encoding="utf-8")
    if file.endswith(".md"):
        content = relink(text, file, outside)
    else:
        content = f"# {file}\n\n`````{Path(file).suffix.lstrip('.')}\n{text}\n`````\n"
    path = site_path(file)
    return {"name": file, "content": content, "sub_items": [], "path": path, "source_path": path, "parent_names": []}


def preprocess() -> None:
    context, book = json.load(sys.stdin.buffer)
    outside: list[str] = []
    for chapter in chapters(book["items"]):
        if chapter["path"]:
            chapter["content"] = relink(chapter["content"], f"docs/{chapter['path']}", outside)
    pages = {chapter["path"]: chapter for chapter in chapters(book["items"])}
    for section in Path(context["root"], "target/reference").iterdir():
        pages[f"reference/{section.name}"]["content"] += section.read_text(encoding="utf-8")
    # The list grows during the iteration, because these files have links too.
    added = [outside_chapter(Path(context["root"]), file, outside) for file in outside]
    book["items"].append({"PartTitle": "Files in the repository"})
    book["items"] += [{"Chapter": chapter} for chapter in sorted(added, key=lambda chapter: chapter["name"])]
    json.dump(book, sys.stdout)


class Page(HTMLParser):
    """The anchors and link targets of a built page."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and (tag, name) in (("a", "href"), ("img", "src")):
                self.links.append(value)


def check(site: Path) -> None:
    # print.html repeats all pages.
    pages = {path: Page(path) for path in site.rglob("*.html") if path != site / "print.html"}
    dead = []
    for path, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            lacks_anchor = url.fragment and target in pages and unquote(url.fragment) not in pages[target].anchors
            if lacks_anchor or not target.is_file() or not target.is_relative_to(site):
                dead.append(f"{path.relative_to(site)}: {link}")
    if dead or not pages:
        sys.exit("\n".join([f"{len(dead)} dead links on the {len(pages)} pages in {site}", *sorted(dead)]))


if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            preprocess()
        case ["supports", _]:
            pass
        case ["check", directory]:
            check(Path(directory).resolve())
        case _:
            sys.exit(__doc__)
