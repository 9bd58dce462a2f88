"""This package contains the sources that read a directory of files (ADR 0057).

Error messages never quote a value from a file, because the value may be a secret (G12).
"""

from producers.sources.files.csv_source import CsvSource
from producers.sources.files.directory import FileSource
from producers.sources.files.json_source import JsonLinesSource, JsonSource
from producers.sources.files.xlsx_source import XlsxSource

__all__ = ["CsvSource", "FileSource", "JsonLinesSource", "JsonSource", "XlsxSource"]
