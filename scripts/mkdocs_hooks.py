"""Copy linked files from outside ``docs/`` into the site, so that links work both there and in a checkout."""

from __future__ import annotations

import os
import re
from functools import partial
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

_PARENT_LINK = re.compile(r"(?<=\]\()\.\./[^)#\s]+")


def on_files(files: Files, config: MkDocsConfig) -> Files:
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
