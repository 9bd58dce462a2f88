"""Random documents, applied one after the other."""

from contextlib import suppress
from random import Random

import pytest

from producers.documents.model import DocumentRefusedError
from tests.support.harness.documents import DocumentLab, upsert
from tests.support.plans.random_documents import draw_operation


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_document_is_either_refused_or_applied_completely(lab: DocumentLab, seed: int) -> None:
    random, applied = Random(seed), 0
    ports = upsert("Port", p={"host": "a", "serial": "1"}, q={"host": "b"})
    await lab.run(upsert("Site", "s", "t"), upsert("Host", a={"serial": "1", "site": "s"}, b={"uplink": "#p"}), ports)
    for _ in range(12):
        document = [draw_operation(random, number) for number in range(random.randint(1, 4))]
        with suppress(DocumentRefusedError):
            await lab.run(*document, source=random.choice(["git", "git", "git", "other"]))
            applied += 1
    assert applied
