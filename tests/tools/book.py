"""Builds the manual with mdBook, and checks every link and anchor of the result.

Usage: book.py MDBOOK OUTPUT

Pages link to files outside `docs`, which a reader of the book does not have. So the book is built from a copy
that includes them: Markdown as chapters of an appendix, other files and directory listings as plain text.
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

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
SUMMARY = DOCS / "SUMMARY.md"
# Code comes first, so that what looks like a link inside it is left alone.
CODE_OR_LINK = re.compile(r"^ *```.*?^ *```|\]\((?P<target>[^)\s#:]+)(?=[)\s#])", re.MULTILINE | re.DOTALL)
# Files that mdBook adds. They repeat the chapters' links, or work from any directory.
GENERATED = {"print.html", "404.html"}


def place(source: Path) -> Path:
    """Where a file or directory of the repository lies in the book's sources."""
    path = source.relative_to(DOCS) if source.is_relative_to(DOCS) else "repository" / source.relative_to(ROOT)
    if path.name == "README.md":
        # mdBook renames these pages, but not the links to them.
        return path.with_name("index.md")
    return path if path.suffix in (".md", ".png", ".svg") else path.with_name(f"{path.name}.txt")


def relink(page: Path) -> tuple[str, list[Path]]:
    """A page's text with links that work in the book, and the files that they lead to."""
    linked: list[Path] = []

    def replace(match: re.Match[str]) -> str:
        if match["target"] is None:
            return match[0]
        target = (page.parent / match["target"]).resolve()
        if not target.exists() or not target.is_relative_to(ROOT):
            sys.exit(f"{page.relative_to(ROOT)}: {match['target']} is not in the repository")
        if (target / "README.md").exists():
            target /= "README.md"
        linked.append(target)
        path = Path("toc.html") if target == SUMMARY else place(target)
        return f"]({os.path.relpath(path, place(page).parent)}"

    return CODE_OR_LINK.sub(replace, page.read_text(encoding="utf-8")), linked


def stage(directory: Path) -> None:
    """Copies the table of contents, and everything that can be reached from it."""
    pending, staged = [SUMMARY], set()
    while pending:
        source = pending.pop()
        if source in staged:
            continue
        staged.add(source)
        copy = directory / place(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if source.is_dir():
            names = "".join(f"  {name}\n" for name in sorted(os.listdir(source)))
            copy.write_text(f"{source.relative_to(ROOT)} in Barque's source contains:\n\n{names}", encoding="utf-8")
        elif source.suffix == ".md":
            text, linked = relink(source)
            copy.write_text(text, encoding="utf-8")
            pending += linked
        else:
            shutil.copyfile(source, copy)
    appendix = sorted(source for source in staged if source.suffix == ".md" and not source.is_relative_to(DOCS))
    with (directory / SUMMARY.name).open("a", encoding="utf-8") as summary:
        summary.write("\n# From the repository\n\n")
        summary.writelines(f"- [{source.relative_to(ROOT)}]({place(source)})\n" for source in appendix)
    shutil.copy(DOCS / "book.toml", directory)


class Page(HTMLParser):
    """The anchors and links of a built page."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if value and name == "id")
        self.links.update(value for name, value in attrs if value and name in ("href", "src"))


def dead_links(book: Path) -> list[str]:
    """The links of a built book that lead to no file or anchor in it."""
    pages = {path: Page(path) for path in book.rglob("*.html") if path.name not in GENERATED}
    dead = []
    for path, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme:
                continue
            target = Path(os.path.normpath(path.parent / unquote(url.path))) if url.path else path
            anchors = pages[target].anchors if target in pages else set()
            exists = target.is_relative_to(book) and target.is_file()
            if not exists or (url.fragment and unquote(url.fragment) not in anchors):
                dead.append(f"{path.relative_to(book)}: {link}")
    return sorted(dead)


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    mdbook, book = sys.argv[1], Path(sys.argv[2]).resolve()
    # mdBook empties its output directory.
    if book.exists() and any(book.iterdir()) and not (book / "toc.html").exists():
        sys.exit(f"{book} is neither empty nor a book")
    with tempfile.TemporaryDirectory() as directory:
        stage(Path(directory))
        command = [mdbook, "build", "--dest-dir", str(book), directory]
        environment = os.environ | {"MDBOOK_LOG": "warn"}
        built = subprocess.run(command, env=environment, stderr=subprocess.PIPE, text=True, check=False)
    # A warning means lost text, such as a <placeholder> that was taken for HTML.
    if built.returncode or built.stderr:
        sys.exit(f"mdBook reports:\n{built.stderr}")
    if dead := dead_links(book):
        sys.exit("links that lead nowhere:\n" + "\n".join(dead))
    print(f"the manual is at {book / 'index.html'}")


if __name__ == "__main__":
    main()
