"""Copying values and uploads into the directory of an attempt."""

import asyncio
import threading
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from agent.jobspec.file_params import FileValue
from agent.worker.start.attempt_folder import AttemptFolder
from agent.worker.start.value_delivery import deliver_uploads
from tests.api.harness import in_loop


class SlowFolder(AttemptFolder):
    """A folder whose new file is returned only when the test allows it."""

    def __init__(self, directory):
        super().__init__(directory)
        self.opened, self.may_return = threading.Event(), threading.Event()

    def new_upload(self, path):
        self.file = super().new_upload(path)
        self.opened.set()
        self.may_return.wait()
        return self.file


@in_loop
async def test_cancelling_a_delivery_closes_the_file_that_is_being_opened(tmp_path):
    (tmp_path / "in").mkdir()
    folder = SlowFolder(tmp_path)
    files = {"sheet": FileValue("0" * 32, "a.csv", 3)}
    delivery = asyncio.create_task(deliver_uploads(files, folder, SimpleNamespace(find=AsyncMock())))
    await asyncio.to_thread(folder.opened.wait)

    delivery.cancel()
    asyncio.get_running_loop().call_soon(folder.may_return.set)
    with pytest.raises(asyncio.CancelledError):
        await delivery

    assert folder.file.closed
