"""The users of the hub and their partners.

Only they chat, in the proportions of a whole cluster. The hub then has a real leader's mix of local and
crossing messages, and as few for each other cell, while all of those together do only as much work as the
hub. Groups are the exception: they are spread over all cells, so the hub owns too few. The realistic load
therefore runs in all cells (`spread`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from itertools import count
from random import Random

from bench.peers.system import NODES

TEAM_SIZE = 10
"""As in the generator."""


def cell_id(cells: int) -> int:
    """Returns the hub's cell. Cell 0 has further duties."""
    return min(1, cells - 1)


def sizes(cells: int) -> list[int]:
    """Returns the number of nodes in each cell. The others' followers would not affect the hub."""
    return [NODES if each == cell_id(cells) else 1 for each in range(cells)]


def spread(cells: int, users: int, cell_of: Callable[[str], int], prefix: str) -> list[str]:
    """Returns the IDs of so many `users` for each cell, in random order. The generator names the groups after
    the first users, whose IDs give each cell an equal share of those too."""
    random, left, found, groups = Random(1), [users] * cells, list[str](), cells * users // TEAM_SIZE
    while (number := len(found)) < cells * users:
        name = f"{prefix}{number}-{random.getrandbits(32):08x}"
        if cell_of(f"team-{name}") == number % cells if number < groups else left[cell_of(name)] > 0:
            left[cell_of(name)] -= 1
            found.append(name)
    return found


def ring(cells: int, users: int, crossing: float, cell_of: Callable[[str], int], prefix: str) -> list[str]:
    """Returns user IDs, of which each writes to the next. So many `users` are in the hub. A share `crossing`
    of them writes to a user of another cell, who writes back into the hub."""
    random, unused, numbers, found = Random(1), defaultdict[int, list[str]](list), count(), list[str]()
    hub = cell_id(cells)

    def user_in(cell: int) -> str:
        while not unused[cell]:
            name = f"{prefix}{next(numbers)}-{random.getrandbits(32):08x}"
            unused[cell_of(name)].append(name)
        return unused[cell].pop()

    for number in range(users):
        found.append(user_in(hub))
        if int((number + 1) * crossing) > int(number * crossing):
            found.append(user_in(random.choice([each for each in range(cells) if each != hub])))
    return found
