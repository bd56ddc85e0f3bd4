import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from chaos.dev import Dev
from harness.suites import FOLDER


@pytest.fixture(scope="module")
def shared_dev() -> Iterator[Dev]:
    with Dev() as dev:
        yield dev


@pytest.fixture
def dev(shared_dev: Dev) -> Iterator[Dev]:
    yield shared_dev
    shared_dev.reset()


@pytest.fixture
def example(tmp_path: Path) -> Path:
    """A file with the Python blocks of the manual's page."""
    page = (FOLDER.parent / "docs/chaos.md").read_text()
    file = tmp_path / "test_counter.py"
    file.write_text("\n".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL)))
    return file
