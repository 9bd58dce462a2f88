"""MkDocs hooks: copy linked files into the site, and keep the developers' pages out of its search."""

import os
import re
from functools import partial
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

_PARENT_LINK = re.compile(r"(?<=\]\()\.\./[^)#\s]+")
_UNSEARCHED = ("development/", "CONTRIBUTING.md")
"""Their titles have the words that users search for, and would outrank the guides."""


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Leave the developers' pages out of the search, and rank the symptoms above other matches."""
    if page.file.src_uri.startswith(_UNSEARCHED):
        page.meta["search"] = {"exclude": True}
    elif page.file.src_uri == "how-to/troubleshooting.md":
        page.meta["search"] = {"boost": 2}
    return markdown


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Copy linked files from outside ``docs/`` into the site, so that links work both there and in a checkout."""
    docs = Path(config.docs_dir).resolve()

    def copy_target(directory: Path, link: re.Match[str]) -> str:
        target = (directory / link[0]).resolve()
        if target.is_relative_to(docs) or not target.is_file():
            return link[0]  # MkDocs reports it if it is broken.
        uri = f"files/{target.relative_to(docs.parent)}.txt"
        if files.get_file_from_path(uri) is None:
            files.append(File.generated(config, uri, abs_src_path=str(target)))
        return os.path.relpath(docs / uri, directory)

    for page in files.documentation_pages():
        page.content_string = _PARENT_LINK.sub(partial(copy_target, (docs / page.src_uri).parent), page.content_string)
    return files
