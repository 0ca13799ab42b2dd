"""An mdBook preprocessor that moves pages from the repository's root, such as SECURITY.md, into the book.

SUMMARY.md lists such a page as `../SECURITY.md`, which mdBook would write outside its output directory. This gives the
page a path inside the book, and adjusts the links from and to it.
"""

import json
import posixpath
import re
import sys
from collections.abc import Iterator
from typing import Any

# The path of an inline link or image, without its fragment. URLs do not match, because they contain a colon.
LINK = re.compile(r"(?<=\]\()[^\s:#)]+(?=[#)])")


def chapters(items: list[Any]) -> Iterator[dict[str, Any]]:
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def relink(content: str, page: str, moved: dict[str, str]) -> str:
    """Rewrites the links of `page`. `moved` maps old paths to new ones. All paths are relative to docs/."""
    old_directory = posixpath.dirname(page)
    new_directory = posixpath.dirname(moved.get(page, page))

    def replace(link: re.Match[str]) -> str:
        in_repository = posixpath.normpath(posixpath.join("/docs", old_directory, link[0]))
        target = posixpath.relpath(in_repository, "/docs")
        return posixpath.relpath(f"/docs/{moved.get(target, target)}", f"/docs/{new_directory}")

    return LINK.sub(replace, content)


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return
    _context, book = json.load(sys.stdin)
    pages = list(chapters(book["items"]))
    paths = [page["path"] for page in pages]
    moved = {path: f"project/{posixpath.basename(path)}" for path in paths if path.startswith("../")}
    for page in pages:
        page["content"] = relink(page["content"], page["path"], moved)
        page["path"] = moved.get(page["path"], page["path"])
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
