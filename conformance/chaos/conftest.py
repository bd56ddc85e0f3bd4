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
    """A copy of the example from which the manual's page quotes."""
    source = (FOLDER.parent / "examples/chaos/test_counter.py").read_text()
    page = (FOLDER.parent / "docs/chaos.md").read_text()
    (quoted,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    assert quoted in source
    file = tmp_path / "test_counter.py"
    file.write_text(source)
    return file
