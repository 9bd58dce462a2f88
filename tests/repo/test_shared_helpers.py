"""What several folders of tests share is in ``tests/support``, so any test file can be moved or deleted."""

import ast
from functools import cache

from scripts.paths import ROOT


@cache
def list_imports():
    """Return each pair of a module and a module of ``tests`` or ``benchmarks`` that it imports, as tuples of names."""
    paths = [path for folder in ("tests", "benchmarks", "scripts") for path in (ROOT / folder).rglob("*.py")]
    modules = {path.relative_to(ROOT).with_suffix("").parts: path for path in paths}
    imports = []
    for importer, path in modules.items():
        for name in list_imported_names(ast.parse(path.read_bytes())):
            imported = tuple(name.split("."))
            if imported in modules:
                imports.append((importer, imported))
    return imports


def list_imported_names(tree):
    names = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names += [str(node.module), *(f"{node.module}.{alias.name}" for alias in node.names)]
    return names


def test_no_file_imports_from_a_test_file():
    from_test_files = [
        (importer, imported)
        for importer, imported in list_imports()
        if imported[-1].startswith("test_") or imported[-1] == "conftest"
    ]
    assert from_test_files == []


def test_helper_outside_support_is_imported_only_in_its_feature_folder():
    from_other_folders = [
        (importer, imported)
        for importer, imported in list_imports()
        if imported[0] == "tests" and imported[1] != "support" and importer[:3] != imported[:3]
    ]
    assert from_other_folders == []
