"""Runs a policy plugin so that its policies cannot lapse during a test: lasting_policy.py SOCKET WEIGHTS PROGRAM"""

import functools
import runpy
import sys

from google.protobuf.duration_pb2 import Duration
from mezzo.plugin.v1 import policy_plugin_pb2 as api

message = api.AllocationPolicy
api.AllocationPolicy = functools.partial(message, valid_for=Duration(seconds=3600))
# The generated server looks its encoder up here.
api.AllocationPolicy.SerializeToString = message.SerializeToString
runpy.run_path(sys.argv.pop(), run_name="__main__")
