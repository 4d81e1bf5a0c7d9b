"""Users copy the checks of the shipped protocols, and runs store them, so no move of a module may break one."""

import ast

import brownout
import pytest
from brownout.util import resources

CHECK_FILES = sorted(file for folder in resources.protocol_folders() for file in folder.glob("check_*.py"))


@pytest.mark.parametrize("file", CHECK_FILES, ids=lambda file: file.stem)
def test_shipped_check_imports_only_public_names(file):
    imported = []
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            imported += [prefix + alias.name for alias in node.names]
    names = {name.removeprefix("brownout.") for name in imported if name.startswith("brownout.")}
    assert names and names <= set(brownout.__all__)
