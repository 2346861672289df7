"""The files of a story: a model of a disk with hard links, and a real disk that checks the model."""

import os

from agent.store.values import ValueStore
from agent.util.value_file import Held

PAGE = 4096  # all sizes are multiples of it


class ModelDisk:
    """A disk on which a file takes its space until its last name is removed. Names are `FOLDER/NAME`."""

    def __init__(self, size):
        self.size = size
        self._files = {}  # by name: the file's first name, and its size

    @property
    def free(self):
        return self.size - sum(size for _first, size in set(self._files.values()))

    def write(self, name, size):
        self._files[name] = name, size

    def link(self, name, value_id):
        self._files[f"values/{value_id}"] = self._files[name]

    def remove(self, name):
        del self._files[name]

    def shared(self, value_ids):
        others = {file for name, file in self._files.items() if not name.startswith("values/")}
        return {value_id for value_id in value_ids if self._files[f"values/{value_id}"] in others}


class CheckedDisk(ModelDisk):
    """The model, with the same files on an empty file system of the same size. Each answer must be the real one."""

    def __init__(self, root):
        self._root = root
        self._store = ValueStore(root / "values")
        super().__init__(self._store.disk()[1])

    @property
    def free(self):
        assert self._store.disk()[0] == super().free
        return super().free

    def write(self, name, size):
        super().write(name, size)
        (self._root / name).parent.mkdir(exist_ok=True)
        with (self._root / name).open("wb") as file:
            if size:
                os.posix_fallocate(file.fileno(), 0, size)

    def link(self, name, value_id):
        super().link(name, value_id)
        held = Held(value_id, "shop", "team", "job", "run", 0, 0, self._files[name][1])
        assert self._store.link(held, lambda: (self._root / name).open("rb"))

    def remove(self, name):
        super().remove(name)
        (self._root / name).unlink()

    def shared(self, value_ids):
        assert self._store.shared(value_ids) == super().shared(value_ids)
        return super().shared(value_ids)
