"""Sums the numbers below 100,000 by their remainder modulo 4, and prints the sums and the number of agents that worked.

The second run pauses in its reduce stage until the file in argv[1] exists.
"""

import os
import sys
import threading
import time
from operator import add

from pyspark import SparkContext

gate = sys.argv[1]


def wait_for(path):
    while not os.path.exists(path):
        time.sleep(0.1)


def pause(pairs):
    open(gate + ".reached", "w").close()
    wait_for(gate)
    return pairs


def announce_pause():
    wait_for(gate + ".reached")
    print("paused", flush=True)


def print_sums(reduce_stage):
    pairs = spark.range(100_000, numSlices=4).map(lambda n: (n % 4, n))
    sums = pairs.reduceByKey(add).mapPartitions(reduce_stage).collect()
    print([total for _, total in sorted(sums)], flush=True)


def print_agent_count():
    # Spark lists the driver as an executor too.
    while len(spark._jsc.sc().statusTracker().getExecutorInfos()) != 3:
        time.sleep(0.1)
    # A barrier stage runs its tasks at the same time, so it needs both executors.
    agents = spark.range(2, numSlices=2).barrier().mapPartitions(lambda _: [os.environ["MESOS_AGENT_ENDPOINT"]])
    print(len(set(agents.collect())), "agents", flush=True)


with SparkContext(appName="shuffle") as spark:
    print_agent_count()
    print_sums(iter)
    threading.Thread(target=announce_pause, daemon=True).start()
    print_sums(pause)
    print_agent_count()
