"""Estimates pi on all nodes of a Ray cluster: `sh with-ray.sh python estimate_pi.py`."""

import os
import random

import ray
from ray.util.scheduling_strategies import PlacementGroupSchedulingStrategy

NODES = int(os.environ["MEZZO_GANG_SIZE"])
POINTS = 1_000_000


@ray.remote
def count_hits(seed):
    """Returns this node's rank, and the number of random points within the unit circle."""
    draw = random.Random(seed).random
    hits = sum(draw() ** 2 + draw() ** 2 < 1 for _ in range(POINTS))
    return int(os.environ["MEZZO_GANG_RANK"]), hits


def main():
    ray.init()

    # The group is ready when all nodes have joined the head.
    group = ray.util.placement_group([{"CPU": 1}] * NODES, strategy="STRICT_SPREAD")
    ray.get(group.ready())

    tasks = []
    for index in range(NODES):
        strategy = PlacementGroupSchedulingStrategy(group, placement_group_bundle_index=index)
        tasks.append(count_hits.options(scheduling_strategy=strategy).remote(index))

    ranks, hits = zip(*sorted(ray.get(tasks)))
    print(f"pi is about {4 * sum(hits) / (NODES * POINTS):.2f}, say the ranks {ranks}")


if __name__ == "__main__":
    main()
