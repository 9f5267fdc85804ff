from __future__ import annotations

import threading

from kvraft.client.lazily import lazily


class Owner:
    def __init__(self) -> None:
        self.made = 0
        self.both_ask = threading.Barrier(2, timeout=10)

    @lazily
    def part(self) -> object:
        """A part."""
        self.made += 1
        return object()


def test_lazy_attribute_is_created_once_on_first_use() -> None:
    owner = Owner()
    assert owner.made == 0
    assert owner.part is owner.part
    assert owner.made == 1
    assert Owner().part is not owner.part


def test_concurrent_threads_get_the_same_lazy_value() -> None:
    owner, got = Owner(), []

    def ask() -> None:
        owner.both_ask.wait()
        got.append(owner.part)

    threads = [threading.Thread(target=ask) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert got[0] is got[1] is owner.part
